"""Anti-entropy for texts: a digest with each heartbeat, then a state vector exchange.

A sync is requested on each new link, and whenever a peer's digest has differed from ours for more than a moment. A
replica without texts sends nothing, so a mesh without texts pays nothing.
"""

from __future__ import annotations

import math
from dataclasses import dataclass

from actonce.core.settings import Settings
from actonce.core.world import World
from actonce.mesh.session import PeerSession
from actonce.mesh.state_transfer import StateTransfer
from actonce.mesh.texts import Texts
from actonce.mesh.wire.messages import Edit, TextAsk, TextDigest
from actonce.storage.ledger import Ledger
from actonce_crdt import EMPTY_UPDATE, StateVectorInvalid, parse_state_vector


@dataclass(slots=True)
class _Peer:
    session: PeerSession
    told: bytes = b""
    """Our digest that it was told."""
    digest: bytes = b""
    """Its own, as it said; empty if it has no texts."""
    differs_since: float = math.inf
    asked_at: float = -math.inf
    is_read: bool = False
    """We have had all its edits at some time on this link."""


class TextSync:
    """Anti-entropy of the texts on all links of one replica."""

    def __init__(
        self,
        world: World,
        settings: Settings,
        ledger: Ledger,
        texts: Texts,
        transfer: StateTransfer,
    ) -> None:
        self._world = world
        self._settings = settings
        self._ledger = ledger
        self.texts = texts
        self._transfer = transfer
        self._peers: dict[str, _Peer] = {}

    def link_up(self, session: PeerSession) -> None:
        """A new link: whatever we lack comes first."""
        self._peers[session.name] = _Peer(session)
        if not self.texts.document.is_empty:
            self.ask(session)
        self.beat(session)

    def link_down(self, session: PeerSession) -> None:
        """This link is gone: nothing of it is kept, for its peer may never come back."""
        if (peer := self._peers.get(session.name)) is not None and peer.session is session:
            del self._peers[session.name]

    def ask(self, session: PeerSession) -> None:
        """Ask for all that we lack, unless we just did."""
        peer = self._peer(session)
        now = self._world.now()
        if now - peer.asked_at >= self._settings.ask_again_s:
            peer.asked_at = now
            session.counts["text asks"] += 1
            session.send(TextAsk(self.texts.document.encoded_state_vector()))

    def beat(self, session: PeerSession) -> None:
        """At each heartbeat, send our digest if it changed, and compare it with the peer's."""
        peer = self._peer(session)
        document = self.texts.document
        if not document.is_empty and peer.told != document.digest and session.send(TextDigest(document.digest)):
            peer.told = document.digest
        if peer.digest in (b"", document.digest):
            peer.is_read = peer.is_read or bool(peer.digest)
            peer.differs_since = math.inf
            return
        peer.differs_since = min(peer.differs_since, self._world.now())
        if self._world.now() - peer.differs_since >= self._settings.ask_again_s:
            peer.told = b""  # it hears ours again, and asks if it is the side that lacks something
            self.ask(session)

    def digest(self, session: PeerSession, theirs: bytes) -> None:
        """Record a peer's digest. A replica without texts asks at once, because it may not act before the answer."""
        peer = self._peer(session)
        peer.digest = theirs
        peer.is_read = peer.is_read or theirs == self.texts.document.digest
        if self.texts.document.is_empty and self.lacks(session):
            self.ask(session)

    def compare(self, session: PeerSession, theirs: bytes) -> None:
        """Make `lacks` true until we have the edits that the peer has now."""
        self._peer(session).is_read = False
        self.digest(session, theirs)

    def read_again(self, session: PeerSession) -> None:
        """Make `lacks` true until our texts equal the peer's, or it has answered a request for them."""
        self._peer(session).is_read = False
        if self.lacks(session):
            self.ask(session)

    def answered(self, session: PeerSession) -> None:
        """The peer's answer to a `TextAsk` was integrated."""
        self._peer(session).is_read = True

    def lacks(self, session: PeerSession) -> bool:
        """Whether the peer may have edits from before this link came up that we have not read."""
        peer = self._peer(session)
        return not peer.is_read and bool(peer.digest) and peer.digest != self.texts.document.digest

    def answer(self, session: PeerSession, state_vector: bytes) -> None:
        """A peer asks."""
        try:
            theirs = parse_state_vector(state_vector)
        except StateVectorInvalid as error:
            self._transfer.refuse(session, str(error))
            return
        if self.texts.document.is_empty or self._transfer.repeats(session, Edit):
            return
        difference = self.texts.document.raw_diff(theirs)
        # It may hold edits of ours that are not on disk yet.
        self._ledger.when_durable(lambda: self._transfer.give(session, Edit(EMPTY_UPDATE, difference)))

    def _peer(self, session: PeerSession) -> _Peer:
        peer = self._peers.get(session.name)
        if peer is None or peer.session is not session:
            peer = self._peers[session.name] = _Peer(session)
        return peer
