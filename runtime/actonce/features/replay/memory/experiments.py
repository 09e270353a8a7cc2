"""Finds out by experiment whether a replay's finished operations need old memory. Pure.

In unchanged code, a finished step with other input diverges, and old memory is the only cure. But some operations may
have other input: a step with a key, or one whose prompt a deploy has reworded. Old memory helps those only if memory is
among the causes, and may otherwise sell the last seat twice. So the handler is replayed twice, each time up to its
first new operation:

| Run | Reads | Gives the step, for example |
|---|---|---|
| first | current memory | "Briefly sum up 3 notes" |
| second | old memory | "Briefly sum up 2 notes" |

If the two differ, as they do here, the second run goes on. Otherwise the handler starts again with current memory.
`reads.py` starts the runs.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class MemoryExperiment:
    """What one run of an experiment tells the next. It is not stored, so a failover starts the experiment anew."""

    names: Collection[str] = ()
    """In the second run: the names in memory of which it gets the old versions."""
    first: Mapping[str, object] | None = None
    """In the second run: by their ids, what the first has given to the finished operations whose input may differ."""
    cleared: Collection[str] = ()
    """After the second run: the names whose old versions have made no difference."""
    restarts: int = 0
    """Outside an experiment: how many runs in a row have ended by pinning memory."""
