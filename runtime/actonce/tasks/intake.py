"""The way in for submissions of any size: a large payload becomes a blob before the inbox sees it."""

from __future__ import annotations

from collections.abc import Callable

from actonce.core.errors import ActonceError, raise_if_error
from actonce.core.world import World
from actonce.mesh.blobs.service import Blobs
from actonce.mesh.blobs.uploads import Quorum, UploadTerms
from actonce.tasks.inbox import Inbox, Submitted
from actonce.tasks.readiness import Terms
from actonce_crdt import BlobRef

_SUBMISSION = UploadTerms(quorum=Quorum.ONE_PEER)


class Intake:
    """Takes submissions on the engine thread."""

    def __init__(self, *, world: World, inbox: Inbox, blobs: Blobs) -> None:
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
        """Like `Inbox.submit`. An error that shows only after the payload was stored is passed to `reply`."""
        if len(payload) <= self._blobs.inline_bytes_max:
            self._inbox.submit(kind, payload, key, reply, terms, first_counts=first_counts, source=source)
            return

        def submit(stored: bytes | ActonceError) -> None:
            try:
                self._inbox.submit(
                    kind, raise_if_error(stored), key, reply, terms, first_counts=first_counts, source=source
                )
            except ActonceError as error:
                reply(error)

        def compare(ref: BlobRef) -> None:
            try:
                if self._inbox.is_repeat(kind, key, source=source):
                    submit(ref.encode())
                else:  # the task expired while its payload was being hashed
                    self._blobs.save("the payload", payload, _SUBMISSION, submit)
            except ActonceError as error:
                reply(error)

        # Checked first, so that a repeated or refused submission writes nothing to the disk.
        if self._inbox.is_repeat(kind, key, source=source):
            self._world.blobs.identify(payload, compare)
        else:
            self._blobs.save("the payload", payload, _SUBMISSION, submit)
