"""The way in for submissions of any size: a large payload becomes a blob before the inbox sees it.

A turn is a confirmed command, so whoever writes one gives it a position above every acknowledged one. Under a guard
only one side of a partition runs tasks, so the others refuse them, and the sender tries another replica.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from actonce.core.errors import ActonceError, raise_if_error
from actonce.core.values.refused_payloads import refusal_in
from actonce.core.versions import CONVERSATIONS_VERSION
from actonce.core.world import World
from actonce.mesh.blobs.pieces import CutValue
from actonce.mesh.blobs.service import Blobs
from actonce.mesh.blobs.uploads import Quorum, UploadTerms
from actonce.mesh.condition import STORAGE_STALLED
from actonce.model.agent import Agent
from actonce.storage.archive_rows import NO_CLIENT
from actonce.storage.ledger import Ledger
from actonce.tasks.confirmed import Command, CommandQueue, Confirmations
from actonce.tasks.intake.inbox import Inbox, Submitted
from actonce.tasks.intake.minority import CutOff, Minority
from actonce.tasks.poison.watchdog import Watchdog
from actonce.tasks.readiness import Terms
from actonce_crdt import BlobRef, Task, without_notes

_SUBMISSION = UploadTerms(quorum=Quorum.ONE_PEER)
TURNS_PER_PUMP = 256

Write = Callable[[Callable[[Submitted], None]], None]
Reply = Callable[[Submitted | ActonceError], None]


class Intake:
    """Takes submissions on the engine thread."""

    def __init__(
        self,
        *,
        world: World,
        ledger: Ledger,
        inbox: Inbox,
        blobs: Blobs,
        confirmations: Confirmations,
        watchdog: Watchdog,
        agent: Agent,
        minority: Minority,
    ) -> None:
        self._agent = agent
        self._minority = minority
        self.unconfirmed: list[Callable[[], bool]] = []
        """Stored submissions that wait for a majority. Each replies if it can, and returns whether it has."""
        self._watchdog = watchdog
        self._ledger = ledger
        self._confirmations = confirmations
        self.turns = CommandQueue(confirmations, per_pump=TURNS_PER_PUMP)
        self._world = world
        self._inbox = inbox
        self._blobs = blobs

    def submit(
        self,
        kind: str,
        payload: bytes | CutValue,
        key: str | None,
        reply: Reply,
        terms: Terms | None = None,
        *,
        first_counts: bool = False,
        source: bool = False,
    ) -> None:
        """Like `Inbox.submit`. An error that shows only after the payload was stored is passed to `reply`.

        So is one that shows only when a turn is written.
        """
        if (refusal := self._watchdog.refusal(STORAGE_STALLED)) is not None:
            reply(refusal)
            return
        is_repeat = partial(self._inbox.is_repeat, kind, key, terms, source=source)

        def accept(stored: bytes) -> None:
            write = partial(
                self._inbox.submit, kind, stored, key, terms=terms, first_counts=first_counts, source=source
            )
            if terms is not None and terms.conversation:
                self.turns.add(self._write_turn(write, reply, kind, is_repeat()), reply)  # a refusal does not wait
                if len(self.turns) == 1:
                    self.turns.pump()
            elif (guard := self._guard_of(kind)) == "available" or self._minority.is_forming():
                write(reply)
            elif self._minority.is_cut_off(guard) and not is_repeat():
                reply(CutOff.refusal())
            else:  # a listener would submit a refused item again, which without a key makes a second task
                write(partial(self._await_majority, guard, reply, may_refuse=key is not None or not source))

        if isinstance(payload, bytes) and (refusal_in(payload) is not None or self._blobs.is_inline(payload)):
            accept(payload)
            return

        def submit(stored: bytes | ActonceError) -> None:
            try:
                accept(raise_if_error(stored))
            except ActonceError as error:
                reply(error)

        if isinstance(payload, CutValue):
            if is_repeat():
                submit(payload.ref.encode())
            else:
                self._blobs.store_cut(payload, _SUBMISSION, submit)
            return

        def compare(ref: BlobRef) -> None:
            try:
                if is_repeat():
                    submit(ref.encode())
                else:  # the task expired while its payload was being hashed
                    self._blobs.save("the payload", payload, _SUBMISSION, submit)
            except ActonceError as error:
                reply(error)

        # Checked first, so that a repeated or refused submission writes nothing to the disk.
        if not is_repeat():
            self._blobs.save("the payload", payload, _SUBMISSION, submit)
        elif len(payload) <= self._blobs.inline_bytes_max:
            submit(without_notes(payload))
        else:
            self._world.blobs.identify(payload, compare)

    def _guard_of(self, kind: object) -> str:
        """Return the guard of a kind. It may be any value, since the inbox has not checked it yet."""
        spec = self._agent.tasks.get(kind) if isinstance(kind, str) else None
        return "available" if spec is None else spec.guard

    def _write_turn(self, write: Write, reply: Reply, kind: str, is_repeat: bool) -> Command:
        self._ledger.require_version(CONVERSATIONS_VERSION, "a conversation")
        if not is_repeat and (refusal := self._confirmations.refusal(kind)) is not None:
            raise refusal
        write(lambda submitted: self._acknowledge(submitted, kind, reply))
        yield from ()  # a command of one step

    def _acknowledge(self, submitted: Submitted, kind: str, reply: Reply) -> None:
        """The turn is safe. If it was a repeat, it is another replica's entry that all must have read."""
        if (entry := self._entry_of(submitted.task)) is None:
            reply(submitted)
            return
        confirmations = self._confirmations
        confirmations.when_read_by_all(*entry, lambda: reply(confirmations.refusal(kind) or submitted))

    def _entry_of(self, task: str) -> tuple[int, int] | None:
        """Return the client id and the clock that hold a submission. None if it has ended or is archived."""
        entries = self._ledger.state.entries_of_task(task).items()
        clocks = {client: clock + 1 for (client, clock), record in entries if isinstance(record, Task)}
        clocks.pop(NO_CLIENT, None)
        if not clocks or self._ledger.task(task).done is not None:
            return None
        client = self._ledger.client_id if self._ledger.client_id in clocks else min(clocks)
        return client, clocks[client]

    def _await_majority(self, guard: str, reply: Reply, submitted: Submitted, *, may_refuse: bool) -> None:
        """Acknowledge a stored task once the side that may run it has it. We may have been cut off unawares."""
        minority = self._minority
        entry = self._entry_of(submitted.task)

        def answer() -> bool:
            is_cut_off = minority.is_cut_off(guard)
            if entry is None or (minority.has_majority_read(*entry) if guard == "majority" else not is_cut_off):
                reply(submitted)
            elif is_cut_off and may_refuse:
                reply(CutOff.unconfirmed())
            else:
                return False
            return True

        if not answer():
            self.unconfirmed.append(answer)

    def confirm(self) -> None:
        """Answer the submissions that a majority has read by now, or that it will not read."""
        waiting = self.unconfirmed
        self.unconfirmed = []
        self.unconfirmed += [answer for answer in waiting if not answer()]

    @property
    def waits(self) -> bool:
        """Whether a turn, or the reply to any confirmed command, waits for a peer."""
        return bool(self.turns or self.unconfirmed or self._confirmations.pending_count())

    def pending_count(self) -> int:
        """The number of submissions and commands that wait for their acknowledgement, or for the mesh version."""
        unconfirmed = len(self.turns) + len(self.unconfirmed) + self._confirmations.pending_count()
        return self._inbox.pending_count() + self._blobs.deferred_count + unconfirmed
