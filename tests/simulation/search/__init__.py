"""Searches the whole product for a broken promise, by what services and callers saw, and by whether all work ends.

    python -m tests.simulation.search 1 300 --jobs 2      # a calm trial and ten others for each of 300 programs
    python -m tests.simulation.search 7 1 --show 3        # repeat one trial: its source, faults, log and findings
    python -m tests.simulation.search 7 1 --every         # a cut and a crash at every point
    python -m tests.simulation.search 1 100 --members a   # crashes of a lone replica
    python -m tests.simulation.search 1 100 --incidents   # deadline=, and messages that race in ctx.first
    python -m tests.simulation.search 1 100 --cart        # calls, ctx.first, signals from a handler and attributes
    python -m tests.simulation.search 1 100 --wallet      # writes that a failure keeps, with deploys and retries
    python -m tests.simulation.search 1 100 --pager       # a rate for each key, drawn, played and judged by pagers.py
    python -m tests.simulation.search 1 100 --quirks      # services that invite a wrong guess, as with a 408
    python -m tests.simulation.search 1 100 --slow-disks  # commits of up to 150 ms, and races with ctx.cancel
    python -m tests.simulation.search 1 100 --pair        # two members with a tie-breaker, and its outages

A seed gives a program of three turns, and a setup. Trial 0 has no faults, and lists the *points*: the journal appends
and outside calls of all replicas, and the statements of a chore. Each other trial repeats that run up to one point, and
has its first fault there. So a trial's number may mean another fault once the runtime writes differently.

    Drawn    programs.py, chores.py, carts.py, wallets.py, races.py, incidents.py, setups.py, plans.py
    Played   mesh.py, with agents.py, chore_tasks.py, cart_tasks.py, wallet_tasks.py, services.py, users.py,
             incident_tasks.py, operators.py and faults.py
    Judged   evidence.py, by oracle.py with plain_memory.py, promises.py, items.py, races.py, carts.py and wallets.py;
             or by incidents.py; known.py names known faults
    Run      trials.py, and at less cost for the command, forking.py

Not covered: the framework adapters, changed code, polls, blobs, erasure, expiry, merge functions,
lost disks, roster changes, rewinds, an operator's retry after a caught error, and the number of attempts. Schedules are
compared, but never come due.
"""
