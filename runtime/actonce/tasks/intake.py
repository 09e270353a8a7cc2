"""The way in for submissions of any size: a large payload becomes a blob before the inbox sees it."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from actonce.core.errors import ActonceError, raise_if_error
from actonce.core.values.refused_payloads import refusal_in
from actonce.core.world import World
from actonce.mesh.blobs.service import Blobs
from actonce.mesh.blobs.uploads import Quorum, UploadTerms
from actonce.mesh.condition import STORAGE_STALLED
from actonce.tasks.inbox import Inbox, Submitted
from actonce.tasks.readiness import Terms
from actonce.tasks.turn_intake import TurnIntake
from actonce.tasks.watchdog import Watchdog
from actonce_crdt import BlobRef, without_notes

_SUBMISSION = UploadTerms(quorum=Quorum.ONE_PEER)


class Intake:
    """Takes submissions on the engine thread."""

    def __init__(self, *, world: World, inbox: Inbox, blobs: Blobs, turns: TurnIntake, watchdog: Watchdog) -> None:
        self._watchdog = watchdog
        self._turns = turns
        self._world = world
        self._inbox = inbox
        self._blobs = blobs

    def submit(
        self,
        kind: str,
        payload: bytes,
        key: str | None,
        reply: Callable[[Submitted | ActonceError], None],
        terms: Terms | None = None,
        *,
        first_counts: bool = False,
        source: bool = False,
    ) -> None:
        """Like `Inbox.submit`. An error that shows only after the payload was stored is passed to `reply`.

        So is one that shows only when a turn is written: see `TurnIntake`.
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
                self._turns.submit(write, reply, kind=kind, is_repeat=is_repeat())  # a refusal does not wait
            else:
                write(reply)

        if refusal_in(payload) is not None or self._blobs.is_inline(payload):
            accept(payload)
            return

        def submit(stored: bytes | ActonceError) -> None:
            try:
                accept(raise_if_error(stored))
            except ActonceError as error:
                reply(error)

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

    def pending_count(self) -> int:
        """The number of submissions and commands that wait for their acknowledgement, or for the mesh version."""
        return self._inbox.pending_count() + self._blobs.deferred_count + self._turns.pending_count()
