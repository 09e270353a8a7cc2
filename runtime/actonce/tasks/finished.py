"""`Finished`, the report on one attempt that the handler loop sends back to the engine."""

from __future__ import annotations

from dataclasses import dataclass, field

from actonce.model.outages import Outage
from actonce.model.run import Run


@dataclass(frozen=True, slots=True)
class Finished:
    """How an attempt ended: with a result, or with an error. The other fields say what should happen next."""

    result: bytes | None
    """The handler's result as canonical msgpack, or None if it has none."""
    error: str = ""
    final: bool = False
    """Another attempt could not end differently, so the task fails even if it has retries left."""
    again: bool = False
    """The same attempt starts over at once, and does not count as another."""
    has_diverged: bool = field(default=False, kw_only=True)
    """The replay has made other calls than those that the task's history records."""
    holds: bool = False
    """The handler does not fit the task's history, and the task is to wait for other code."""
    timed_out: bool = False
    outage: Outage | None = field(default=None, kw_only=True)
    """The task waits this outage out, and the attempt does not count against its `retries`."""
    unseen_steps: frozenset[str] = frozenset()
    """Labels of the steps whose recorded messages never reached the handler that succeeded."""
    notice: bytes | None = field(default=None, kw_only=True)
    """The payload of a task that tells a messenger's user of this end."""
    traceback: str = ""
    exception: BaseException | None = field(default=None, kw_only=True, compare=False, repr=False)
    """What the handler has raised. It is only logged."""

    @classmethod
    def failure(cls, reason: str) -> Finished:
        """An end without a result."""
        return cls(None, reason)

    def ends(self, run: Run) -> bool:
        """Whether this is the task's outcome, so that no further attempt follows."""
        if self.again or self.holds or self.outage:
            return False
        return self.result is not None or self.final or run.attempt >= run.last_attempt


NEVER_BEGAN = Finished.failure("it never began")
"""The end of a run that was revoked before its handler was called."""
