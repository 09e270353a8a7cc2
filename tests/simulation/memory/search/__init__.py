"""Searches for a rerun that loses or doubles an item of shared memory, where a calm run does not.

    python -m tests.simulation.memory.search 1 300             # six trials of each of 300 programs
    python -m tests.simulation.memory.search 7 1 --show 3      # one trial: its source, plan and findings

A seed gives a handler that drains or rewrites shared names, with a *point* between any two statements. A trial runs it
twice, and other tasks write at the same points of both runs. Only the second run has faults. Every item is unique, so
the oracle only counts where it ends up: in a post, an effect, a child or a result, or in memory.

    programs.py   generates the handlers           agents.py    declares them, and the tasks that write
    mesh.py       runs one, with its faults        trials.py    draws the plans, and judges

Not covered: partitions, deploys, expiry, merge functions, and the order of items.
"""
