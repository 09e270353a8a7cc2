"""Searches for a guarded task whose actions no single run of its handler explains.

    python -m tests.simulation.history.search 1 300 --trials 17 --jobs 2   # 17 trials of each of 300 programs
    python -m tests.simulation.history.search 7 1 --every                  # a cut and a crash at every point
    python -m tests.simulation.history.search 7 1 --show 3                 # one trial: source, faults and differences
    python -m tests.simulation.history.search 1 100 --voters 1             # crashes of a lone replica
    python -m tests.simulation.history.search 1 100 --on-doubt pause       # services that act and then fail

A seed gives a program of three turns, and a mesh. Trial 0 has no faults, and lists the *points*: the journal appends
and outside calls of all replicas. Each other trial repeats that run up to one point, and has its first fault there.
So a trial's number means another fault once the runtime writes differently. In a test, use `trials.search`.

    programs.py   generates the handlers           agents.py    declares them as an agent
    plans.py      draws a trial's faults           faults.py    injects them
    services.py   the outside world                mesh.py      submits the tasks, and collects what was seen
    evidence.py   what users and services saw      oracle.py    looks for a run that explains it, with plain_memory.py
    trials.py     runs and judges trials           forking.py   runs them at less cost, for the command

With `--on-doubt`, a seed gives another program, from doubt_programs.py, and doubt_services.py plays the outside world.

Not covered: parallel branches, consumed messages, polls, blobs, erasure, roster changes, operators' other commands, and
the number of attempts. Schedules are compared, but never come due.
"""
