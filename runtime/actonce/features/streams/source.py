"""Which replica has the events of a task, judged by the replicated state. Pure."""

from __future__ import annotations

from msgspec import Struct

from actonce_crdt import TaskState


class Source(Struct, frozen=True, gc=False):
    """The replica to ask for a task's events."""

    name: str
    epoch: int
    outcome: int
    """The stamp of the task's outcome, or 0 while it has none."""


def source_of(state: TaskState) -> Source | None:
    """The author of the outcome that counts, or else the claimant. None while nobody has the task, or if nobody had."""
    done = state.done
    if done is not None and not done.how:
        return Source(name=done.author, epoch=done.epoch, outcome=done.stamp)
    # An outcome that no handler decided may be written anywhere. An unloaded task leaves its events where it ran.
    claim = state.claim if state.suspended is not None else state.standing
    if claim is None:
        return None
    return Source(name=claim.claimant[0], epoch=claim.epoch, outcome=done.stamp if done is not None else 0)
