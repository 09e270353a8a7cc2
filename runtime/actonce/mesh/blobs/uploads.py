"""Makes a blob durable here and on peers before an entry refers to it.

The entry is written only afterwards, so it never waits in its log, and nothing but the task that owns the value waits.
Peers pull the bytes (`downloads`); this side offers the blob and counts their answers. See also `pushes`.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from enum import Enum
from functools import partial

from actonce.core.blob_store import BlobStatus, WriteFailed
from actonce.core.errors import ActonceError, ValueUnavailable
from actonce.core.events import Event
from actonce.core.ownership import Member
from actonce.core.settings import Settings
from actonce.core.world import World
from actonce.mesh.membership import Membership
from actonce.mesh.peers import Peer
from actonce.mesh.session import PeerSession
from actonce.mesh.wire.blob_messages import BlobKept, BlobOffer, BlobPart
from actonce.storage.blobs.collector import PIN_S
from actonce_crdt import BlobRef

RENEW_S = PIN_S / 4
"""A peer's pin is renewed after this long, and no longer counted on after twice as long."""
PUSH_DELAY = 0.25
"""The share of the contact window within which a pushed blob must be confirmed."""
REFUSED_AGAIN_S = 5.0
"""The pause before a blob is offered again to a disk that refused it."""


class Quorum(Enum):
    """Which peers must have a blob on disk, besides this replica."""

    ONE_PEER = "one live peer"
    """As for a submission, which fails if the local disk refuses the blob."""
    ALL_MEMBERS = "every member in play"
    """As for the entries of a running task, which waits until the local disk takes the blob."""


def _never() -> bool:
    return False


def _always() -> bool:
    return True


@dataclass(frozen=True, slots=True, kw_only=True)
class UploadTerms:
    """When an upload is complete."""

    quorum: Quorum
    task: str = ""
    """The task that waits for it, for `explain`."""
    may_complete: Callable[[], bool] = _always
    """A further condition, such as that the members in play are a majority."""
    suffice: Callable[[Callable[[Peer], bool]], bool] | None = None
    """Gets a test of whether a peer has the blob, and tells whether those peers are enough in place of `quorum`."""
    is_cancelled: Callable[[], bool] = _never
    holds: bool = False
    """The entry follows in a later turn: keep the pins until it is written, or the upload is cancelled."""


@dataclass(slots=True, eq=False)
class Upload:
    """One value on its way to the disks."""

    ref: BlobRef
    data: bytes
    """Dropped soon after it is on disk, from where peers are served then."""
    terms: UploadTerms
    reply: Callable[[BlobRef | ActonceError], None] | None
    """None once the upload is complete."""
    on_disk: bool = False
    write_at: float = math.inf
    """When to try the local disk again."""
    kept_at: dict[tuple[str, int], float] = field(default_factory=dict)
    """By name and incarnation: when a peer said that it has the blob."""
    refused_by: set[str] = field(default_factory=set)
    offer_at: dict[PeerSession, float] = field(default_factory=dict)


class Uploads:
    """The uploads of one replica."""

    def __init__(
        self, *, world: World, settings: Settings, membership: Membership, sessions: Mapping[str, PeerSession]
    ) -> None:
        self._world = world
        self._offer_again_s = settings.contact_window_s
        self._membership = membership
        self._sessions = sessions
        self.active: dict[bytes, list[Upload]] = {}
        self.written: Event[[bytes, WriteFailed | None]] = Event()
        """A blob was stored here, or the disk refused it."""

    def start(
        self, ref: BlobRef, data: bytes, terms: UploadTerms, reply: Callable[[BlobRef | ActonceError], None]
    ) -> None:
        """Store and offer a blob. `reply` comes when `terms` are met, and never after they say that it is cancelled."""
        upload = Upload(ref=ref, data=data, terms=terms, reply=reply)
        self.active.setdefault(ref.digest, []).append(upload)
        self._write(upload)
        if terms.quorum is Quorum.ALL_MEMBERS:  # peers have most pieces of a submitted chat already
            self._push(ref, data)
        self._offer(upload)

    def data_of(self, digest: bytes) -> bytes:
        """The bytes of a blob that is being uploaded, or empty."""
        return next((upload.data for upload in self.active.get(digest, ()) if upload.data), b"")

    def waiting(self) -> list[Upload]:
        """The uploads that are not complete."""
        return [upload for uploads in self.active.values() for upload in uploads if upload.reply is not None]

    def lacking(self, upload: Upload) -> list[str]:
        """The peers of the upload's quorum that do not have the blob yet, sorted."""
        return sorted(member.name for member in self._peers(upload) if not self._has(member, upload))

    def kept(self, session: PeerSession, answer: BlobKept) -> None:
        """Take a peer's answer to an offer."""
        now = self._world.now()
        session.blob_pushes.answered(answer.digest, now)
        for upload in list(self.active.get(answer.digest, ())):
            if answer.stored:
                upload.kept_at[session.name, session.metadata.incarnation] = now
                upload.refused_by.discard(session.name)
            else:
                upload.refused_by.add(session.name)
            upload.offer_at[session] = now + (RENEW_S if answer.stored else REFUSED_AGAIN_S)
            self._complete_if_safe(upload)

    def referenced(self, digest: bytes) -> None:
        """An entry refers to this blob now, so complete uploads need not hold it any longer."""
        for upload in [one for one in self.active.get(digest, ()) if one.reply is None]:
            self._remove(upload)

    def renew_soon(self) -> None:
        """Peers may be collecting with a short pin, for an erasure."""
        due = self._world.now() + self._offer_again_s
        for uploads in self.active.values():
            for upload in uploads:
                upload.offer_at = {session: min(at, due) for session, at in upload.offer_at.items()}

    def tick(self) -> None:
        """Repeat offers and failed writes, and follow changes of the view."""
        now = self._world.now()
        for upload in [upload for uploads in self.active.values() for upload in uploads]:
            if upload.terms.is_cancelled():
                self._remove(upload)
                continue
            if upload.on_disk:
                upload.data = b""
            if upload.write_at <= now:
                self._write(upload)
            self._offer(upload)
            self._complete_if_safe(upload)

    def _write(self, upload: Upload) -> None:
        upload.write_at = math.inf
        self._world.blobs.put(upload.ref.digest, [upload.data], partial(self._written, upload))

    def _written(self, upload: Upload, result: BlobStatus | WriteFailed) -> None:
        failure = result if isinstance(result, WriteFailed) else None
        self.written.emit(upload.ref.digest, failure)
        if result is BlobStatus.INTACT:
            upload.on_disk = True
            self._complete_if_safe(upload)
        elif failure is not None and upload.terms.quorum is Quorum.ONE_PEER and upload.reply is not None:
            self._remove(upload)
            reason = f"a value of {upload.ref.size:,} bytes cannot be stored: {failure.reason}"
            upload.reply(ValueUnavailable(f"{reason}; free disk space, or submit it to another replica"))
        else:
            upload.write_at = self._world.now() + REFUSED_AGAIN_S

    def _push(self, ref: BlobRef, data: bytes) -> None:
        due_at = self._world.now() + PUSH_DELAY * self._membership.settings.contact_window_s
        for session in self._sessions.values():
            if session.blob_pushes.begin(ref.digest, len(data), due_at=due_at):
                session.send(BlobPart(ref.digest, len(data), 0, data))

    def _offer(self, upload: Upload) -> None:
        now = self._world.now()
        for session in self._sessions.values():
            if upload.offer_at.get(session, now) <= now:
                upload.offer_at[session] = now + self._offer_again_s
                session.send(BlobOffer(upload.ref.digest, upload.ref.size))

    def _peers(self, upload: Upload) -> frozenset[Member]:
        membership = self._membership
        members = membership.view.members if upload.terms.quorum is Quorum.ONE_PEER else membership.in_play()
        return members - {membership.me}

    def _has(self, member: Member, upload: Upload) -> bool:
        return self._world.now() - upload.kept_at.get((member.name, member.incarnation), -math.inf) < 2 * RENEW_S

    def _is_safe(self, upload: Upload) -> bool:
        """A member whose disk is full is not waited for, as long as another peer has the blob."""
        if not upload.on_disk or self._membership.settled is None or not upload.terms.may_complete():
            return False
        if upload.terms.suffice is not None and upload.terms.suffice(lambda peer: self._has(peer.member, upload)):
            return True
        lacking = self.lacking(upload)
        if lacking and len(lacking) == len(self._peers(upload)):
            return False
        return upload.terms.quorum is Quorum.ONE_PEER or upload.refused_by.issuperset(lacking)

    def _complete_if_safe(self, upload: Upload) -> None:
        reply = upload.reply
        if reply is None or upload.terms.is_cancelled() or not self._is_safe(upload):
            return
        upload.reply = None
        upload.data = b""
        if not upload.terms.holds:
            self._remove(upload)
        reply(upload.ref)

    def _remove(self, upload: Upload) -> None:
        uploads = self.active.get(upload.ref.digest, [])
        if upload in uploads:
            uploads.remove(upload)
            if not uploads:
                del self.active[upload.ref.digest]
