"""Lets a plain `…Client` log in again, if its restored login would make a lenient task fail for good.

A token and the id of a basket look alike, so a replay restores both, and a task that succeeds with them is unchanged.
If its last attempt is refused as unauthorized, it runs once more without the value. That needs a call whose
arguments hold only one restored first value, since any other would be lost too.
"""

from __future__ import annotations

from collections.abc import Container

from actonce.core.outage_errors import is_unauthorized
from actonce.features.changes.objects import ABSENT, is_client_by_name
from actonce.features.changes.snapshots import Change, Place, Snapshot
from actonce.features.replay.memory.read_notes import tag
from actonce.features.replay.operations import Divergence
from actonce.features.replay.recorded import LOGIN
from actonce.features.replay.records import Pin
from actonce.model.run import Run


class Logins:
    """The first values that one run has restored in clients."""

    def __init__(self, run: Run) -> None:
        self.pins: Container[str] = ()
        self._run = run
        self._restored: dict[Place, Change] = {}
        self._refused: Change | None = None

    def admits(self, before: Snapshot, change: Change) -> bool:
        """Note a recorded change, and return whether to make it."""
        if self._run.spec.is_exact or not _is_first_value(before, change):
            return True
        if self._pin_of(change) in self.pins:
            return False
        self._restored[change.place] = change
        return True

    def note_error(self, before: Snapshot, error: BaseException) -> None:
        """Note the error of a call with these arguments."""
        given = [one for one in self._restored.values() if before.holds(one.target)]
        is_refused = len(given) == 1 and isinstance(given[0].value, str) and is_unauthorized(error)
        self._refused = given[0] if is_refused else None

    def check_failure(self, error: BaseException) -> None:
        """This error would end the task. Raises `Divergence` if it is the refusal of a restored login."""
        if self._refused is not None and is_unauthorized(error):
            pin = (self._pin_of(self._refused), Pin.INPUT)
            raise Divergence("its client's restored login was refused", pin=pin, is_accepted=True)

    def _pin_of(self, change: Change) -> str:
        """Return the subject that leaves a place empty. An operator's retry begins with the restored value again."""
        return f"{LOGIN} {self._run.reopened_epoch} {tag(f'{type(change.target).__name__} {change.key}')}"


def _is_first_value(before: Snapshot, change: Change) -> bool:
    """Whether it fills an empty place in such a client."""
    if change.action != "set":
        return False
    old = before.layers.content(change.target).get(change.key, ABSENT)
    is_empty = old is ABSENT or old is None or (isinstance(old, str) and not old)
    return is_empty and any(is_client_by_name(type(node.value)) for node in before.layers.node(change.target).way())
