"""The latest turns of a conversation that did not succeed, kept under an internal name in its memory."""

from __future__ import annotations

from typing import NamedTuple

from actonce.features.memory.scopes import internal_name
from actonce.features.memory.service import Memory
from actonce.model.failures import Cause, is_success_or_merged
from actonce.model.writes import Put
from actonce.storage.ledger import Ledger
from actonce_crdt import pack_value, place, unpack_value

FAILURES_MAX = 20
ERROR_CHARS_MAX = 300


class Failed(NamedTuple):
    """A task that did not succeed. Its messages stay with the task, and expire with it."""

    task: str
    cause: Cause
    error: str
    is_recent: bool = True
    """No message of the conversation has been answered since."""


class FailureLog:
    """That of one conversation, as it is now."""

    def __init__(self, memory: Memory, conversation: str) -> None:
        self._name = internal_name(conversation, "failures")
        self._stored = memory.store.place_state(place("r", self._name, ""), partial=True)
        rows = (Failed(*row) for write in self._stored.values(0) for row in unpack_value(write.value))
        self.entries = list({row.task: row for row in rows}.values())
        """Oldest first. Concurrent writes each add their own."""

    def standing(self, ledger: Ledger) -> list[Failed]:
        """The entries, without those whose outcome has lost to another, as that of a replica that died unheard."""
        return [one for one in self.entries if not is_success_or_merged(ledger.task(one.task).done)]

    def add(self, failed: Failed) -> list[Put]:
        """The writes for a turn that has failed."""
        others = [one for one in self.entries if one.task != failed.task]
        return self._replace([*others, failed._replace(error=failed.error[:ERROR_CHARS_MAX])])

    def succeed(self, task: str, *, is_answer: bool) -> list[Put]:
        """The writes for a turn that has succeeded: one that answers a message, or else a reminder or a hook."""
        others = [one for one in self.entries if one.task != task]
        return self._replace([one._replace(is_recent=False) for one in others] if is_answer else others)

    def _replace(self, entries: list[Failed]) -> list[Put]:
        if entries == self.entries:
            return []
        value = pack_value([list(one) for one in entries[-FAILURES_MAX:]]) if entries else b""
        return [Put(shape="r", name=self._name, member="", value=value, seen=self._stored.context())]
