"""State transfer: a large sync answer is pulled from one peer, in parts, with a checksum, and can be resumed.

A joining or returning replica asks all linked peers for what it lacks. An answer below `OFFER_BYTES_MIN` is sent at
once; a larger one is only offered. The replica takes the first offer, ignores the others, and asks nobody else while
parts arrive. Each request is sized to take only a moment (`PACE`), so heartbeats never queue long behind it.

The offering peer keeps the exact bytes for `KEEP_S` and offers them again if the same replica asks again, as it does on
its next link. Replicas with equal state give byte-identical answers, so any of them can continue where another stopped.
If parts stall or the peer is slow, the replica asks everyone and pulls a second answer beside the first, so nothing is
lost when all links are slow. When the answer is complete it asks for what was written meanwhile.

The answer is applied atomically. Compaction copies a log's live entries into another log before truncating it, so both
must arrive together (`compaction`). Raft's InstallSnapshot does the same (Ongaro and Ousterhout, 2014, section 7), with
the offset as its only state. A late answer is harmless: it fits what the replica had when it asked, and the replica has
lost nothing since.

Not promised: that parts survive a restart of either process. One answer has at most `MESSAGE_BYTES_MAX`.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable
from dataclasses import dataclass, field

from actonce.core.errors import MessageInvalid
from actonce.core.settings import Settings
from actonce.core.world import World
from actonce.mesh.session import CHUNK_BYTES, PeerSession, decode_large
from actonce.mesh.wire.base import DIGEST_BYTES
from actonce.mesh.wire.messages import Edit, Message, Push, encode
from actonce.mesh.wire.transfer_messages import Offer, Part, Take, TransferMessage
from actonce.storage.ledger import Ledger
from actonce_crdt import StateVectorInvalid, parse_state_vector

OFFER_BYTES_MIN = 256 * 1024
"""Below this a round trip costs more than the same bytes from several peers."""

KEEP_S = 30.0
"""How long what was offered is kept, since it was asked for last: a link that broke is back by then, or its peer is
gone."""

STALLS = 3.0
"""Times `ask_again_s` without a part, and other peers are asked."""

PACE = 0.1
"""Part of a contact window that one request may take: some round trips, and less than the window by far."""

FIRST_BYTES = 64 * 1024
LEAST_BYTES = 16 * 1024
MOST_BYTES = 4 * 1024 * 1024
"""Of one request. A peer that sends less than the first in that time is slow."""

PART_BYTES = CHUNK_BYTES - 64
"""With what says where it belongs, a part fits into a frame."""

FASTER = 4
"""Times what the last request was."""


OVER_MAX = 16
"""Answers that we remember to have or not to need: more than those of all peers at one time."""


@dataclass(slots=True)
class _Kept:
    """An answer offered to one process."""

    digest: bytes
    data: bytes
    until: float
    taken: bool = False


@dataclass(slots=True)
class _Coming:
    """An incoming transfer."""

    session: PeerSession
    digest: bytes
    size: int
    heard: float
    """When something of it came last."""
    count: int
    """Bytes of the request under way."""
    data: bytearray = field(default_factory=bytearray)
    until: int = 0
    """Where that ends."""
    asked_at: float = 0.0


class StateTransfer:
    """The outgoing and incoming large answers on all links of one kind."""

    def __init__(
        self,
        world: World,
        settings: Settings,
        ledger: Ledger,
        *,
        send: Callable[[PeerSession, Message], bool],
        refuse: Callable[[PeerSession, str], None],
        arrived: Callable[[PeerSession, Message], None],
        tell_operator: Callable[[str], None],
    ) -> None:
        """
        Args:
            send: send on a link that is live; whether that went well.
            refuse: drop the link, for this reason.
            arrived: called with a large message that is whole.
        """
        self._world = world
        self._ledger = ledger
        self._stall_s = settings.ask_again_s * STALLS
        self._pace_s = settings.contact_window_s * PACE
        self.send = send
        self.refuse = refuse
        self._arrived = arrived
        self._tell_operator = tell_operator
        self._kept: dict[tuple[int, type[Message]], _Kept] = {}
        """By the client id of who asked: another process of its name remembers no part of it."""
        self._coming: dict[bytes, _Coming] = {}
        self._over: dict[bytes, None] = {}
        """Checksums of what came last, and of what was given up for that. Newest last."""

    # Outgoing transfers

    def asked(self, session: PeerSession, state_vector: bytes) -> None:
        """A peer asks for all that a replica with this state vector lacks."""
        try:
            theirs = parse_state_vector(state_vector)
        except StateVectorInvalid as error:
            self.refuse(session, str(error))
            return
        if not self.repeats(session, Push):
            self._ledger.difference(theirs, lambda difference: self.give(session, Push(difference)))

    def repeats(self, session: PeerSession, kind: type[Push | Edit]) -> bool:
        """Whether the answer to an earlier question is on its way still, or is offered once more."""
        if session.backlog:
            return True
        kept = self._kept.get((session.metadata.client, kind))
        if kept is None or not kept.taken:
            return False  # it had another offer: what it lacks now is less
        kept.until = self._world.now() + KEEP_S
        self.send(session, Offer(kept.digest, len(kept.data)))
        return True

    def give(self, session: PeerSession, message: Push | Edit) -> None:
        """Send an answer at once, or offer it if it is large.

        An earlier offer stands unless much less is missing now: on a slow link the next request arrives before the
        `Take` for the first answer.
        """
        size = sum(map(len, _bytes_of(message)))
        key = (session.metadata.client, type(message))
        if size < OFFER_BYTES_MIN:
            self.send(session, message)
            return
        kept = self._kept.get(key)
        if kept is None or size < len(kept.data) / 2:
            kept = self._keep(key, encode(message))
        kept.until = self._world.now() + KEEP_S
        self.send(session, Offer(kept.digest, len(kept.data)))

    def _keep(self, key: tuple[int, type[Message]], data: bytes) -> _Kept:
        kept = self._kept[key] = _Kept(_checksum(data), data, self._world.now() + KEEP_S)
        self._world.call_later(KEEP_S, lambda: self._let_go(key, kept))
        return kept

    def _let_go(self, key: tuple[int, type[Message]], kept: _Kept) -> None:
        if self._kept.get(key) is not kept:
            return
        left = kept.until - self._world.now()
        if left > 0:
            self._world.call_later(left, lambda: self._let_go(key, kept))
        else:
            del self._kept[key]

    def _send_parts(self, session: PeerSession, wanted: Take) -> None:
        for key, kept in list(self._kept.items()):
            if key[0] != session.metadata.client or kept.digest != wanted.digest:
                continue
            if not wanted.count:
                del self._kept[key]
                continue
            kept.until = self._world.now() + KEEP_S
            kept.taken = True
            end = min(wanted.offset + wanted.count, len(kept.data))
            for at in range(wanted.offset, end, PART_BYTES):
                session.send(Part(kept.digest, at, kept.data[at : min(at + PART_BYTES, end)]))

    # Incoming transfers

    @property
    def busy(self) -> bool:
        """Whether parts are coming in at a good pace: then nobody is asked."""
        since = self._world.now() - self._stall_s  # a request that takes longer is no good pace, whatever comes of it
        fast = (one for one in self._coming.values() if one.count >= FIRST_BYTES and one.asked_at > since)
        return any(map(self._goes_on, fast))

    def _goes_on(self, coming: _Coming) -> bool:
        return self._world.now() - coming.heard < self._stall_s and coming.session.is_live(coming.session)

    def take(self, session: PeerSession, message: TransferMessage) -> None:
        """A peer offers, takes or sends."""
        match message:
            case Offer(digest, size):
                self._offered(session, digest, size)
            case Take():
                self._send_parts(session, message)
            case Part(digest, offset, data):
                self._part(session, digest, offset, data)

    def _offered(self, session: PeerSession, digest: bytes, size: int) -> None:
        coming = self._coming.get(digest)
        now = self._world.now()
        if digest in self._over:
            del self._over[digest]
            self.send(session, Take(digest, 0, 0))  # it did not hear that we have it, or the like of it
            return
        if self.busy or (coming is not None and coming.session is session and self._goes_on(coming)):
            return
        if coming is not None:
            session.counts["state_transfers_resumed"] += 1
            self._tell_operator(f"resuming at {len(coming.data):,} of {size:,} bytes from {session.name}")
            coming.session = session
            coming.heard = now
        else:
            session.counts["state_transfers"] += 1
            self._tell_operator(f"fetching {size:,} bytes from {session.name}")
            others = {one.digest: one for one in self._coming.values() if one.session.name != session.name}
            # Who did not keep to what it offered before, must show first that it does: nobody waits for it meanwhile.
            count = FIRST_BYTES if len(others) == len(self._coming) else LEAST_BYTES
            self._coming = others
            coming = self._coming[digest] = _Coming(session, digest, size, now, count)
            self._drop_later(coming, KEEP_S)
        self._request(coming)

    def _drop_later(self, coming: _Coming, wait_s: float) -> None:
        """When nothing of it has come for so long, whoever offered it is gone, or keeps it no more."""

        def check_stalled() -> None:
            if self._coming.get(coming.digest) is coming:
                left_s = coming.heard + KEEP_S - self._world.now()
                if left_s > 0:
                    self._drop_later(coming, left_s)
                else:
                    del self._coming[coming.digest]

        self._world.call_later(wait_s, check_stalled)

    def _request(self, coming: _Coming) -> None:
        coming.asked_at = self._world.now()
        coming.until = min(len(coming.data) + coming.count, coming.size)
        self.send(coming.session, Take(coming.digest, len(coming.data), coming.until - len(coming.data)))

    def _part(self, session: PeerSession, digest: bytes, offset: int, data: bytes) -> None:
        coming = self._coming.get(digest)
        now = self._world.now()
        if coming is None or offset != len(coming.data):
            return  # of an offer that was left for another one
        coming.data += data
        coming.heard = now
        coming.session = session
        if len(coming.data) >= coming.size:
            self._whole(coming)
        elif len(coming.data) >= coming.until:
            pace = self._pace_s / max(now - coming.asked_at, self._pace_s / FASTER)
            coming.count = round(min(max(coming.count * pace, LEAST_BYTES), MOST_BYTES))
            self._request(coming)

    def _whole(self, coming: _Coming) -> None:
        """It is applied, if it is what was offered; whatever else is under way is given up."""
        session = coming.session
        digest = coming.digest
        others = self._coming
        for one in others.values():
            self.send(one.session, Take(one.digest, 0, 0))
        self._coming = {}
        if len(coming.data) > coming.size or _checksum(coming.data) != digest:
            self.refuse(session, f"{len(coming.data)} bytes that are not the {coming.size} bytes that it offered")
            return
        self._over = dict.fromkeys([*self._over, *others][-OVER_MAX:])
        try:
            message = decode_large(bytes(coming.data))
        except MessageInvalid as error:
            self.refuse(session, str(error))
            return
        self._arrived(session, message)


def _bytes_of(message: Push | Edit) -> tuple[bytes, ...]:
    return (message.update,) if isinstance(message, Push) else (message.update, message.text)


def _checksum(data: bytes | bytearray) -> bytes:
    return hashlib.blake2b(data, digest_size=DIGEST_BYTES).digest()
