"""Submits turns as confirmed commands, so that whoever writes one gives it a position above every acknowledged one.

Under a guard only one side of a partition runs turns, so the others refuse them.
"""

from __future__ import annotations

from collections.abc import Callable

from actonce.core.errors import ActonceError
from actonce.storage.archive_rows import NO_CLIENT
from actonce.storage.ledger import Ledger
from actonce.tasks.confirmed import Command, CommandQueue, Confirmations
from actonce.tasks.inbox import Submitted
from actonce.tasks.turn_queues import CONVERSATIONS_VERSION
from actonce_crdt import Task

WRITES_PER_PUMP = 256

Write = Callable[[Callable[[Submitted], None]], None]
Reply = Callable[[Submitted | ActonceError], None]


class TurnIntake:
    """The turns of one replica that wait to be written or acknowledged."""

    def __init__(self, *, ledger: Ledger, confirmations: Confirmations) -> None:
        self._ledger = ledger
        self._confirmations = confirmations
        self.queue = CommandQueue(confirmations, per_pump=WRITES_PER_PUMP)

    @property
    def waits(self) -> bool:
        """Whether anything waits for a peer."""
        return self.pending_count() > 0

    def pending_count(self) -> int:
        """The number of unwritten turns, and of all written commands that are not acknowledged."""
        return len(self.queue) + self._confirmations.pending_count()

    def submit(self, write: Write, reply: Reply, *, kind: str, is_repeat: bool) -> None:
        """Call `write`, which submits a turn to the inbox, as soon as that is allowed. Its errors go to `reply`."""
        self.queue.add(self._write(write, reply, kind, is_repeat), reply)
        if len(self.queue) == 1:
            self.queue.pump()

    def _write(self, write: Write, reply: Reply, kind: str, is_repeat: bool) -> Command:
        self._ledger.require_version(CONVERSATIONS_VERSION, "a conversation")
        if not is_repeat and (refusal := self._confirmations.refusal(kind)) is not None:
            raise refusal
        write(lambda submitted: self._acknowledge(submitted, kind, reply))
        yield from ()  # a command of one step

    def _acknowledge(self, submitted: Submitted, kind: str, reply: Reply) -> None:
        """The turn is safe. If it was a repeat, it is another replica's entry that all must have read."""
        entries = self._ledger.state.entries_of_task(submitted.task).items()
        clocks = {client: clock + 1 for (client, clock), record in entries if isinstance(record, Task)}
        clocks.pop(NO_CLIENT, None)
        if not clocks or self._ledger.task(submitted.task).done is not None:
            reply(submitted)
            return
        client = self._ledger.client_id if self._ledger.client_id in clocks else min(clocks)
        confirmations = self._confirmations
        confirmations.when_read_by_all(client, clocks[client], lambda: reply(confirmations.refusal(kind) or submitted))
