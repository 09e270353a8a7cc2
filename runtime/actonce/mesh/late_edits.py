"""Keeps a replica from claiming tasks while it knows a guarded outcome, but not yet that outcome's edits of texts.

A push carries both. Anti-entropy and archive rows bring the entries alone, and their sender may die before it has sent
its texts. So the edits are taken from the outcome's proposal. A row has none, and then the peer's texts are awaited.
"""

from __future__ import annotations

from collections.abc import Callable

from actonce.mesh.archive_sync import ArchiveSync
from actonce.mesh.gossip import Gossip
from actonce.mesh.membership import Membership
from actonce.mesh.session import PeerSession
from actonce.mesh.texts import Texts
from actonce.storage.ledger import Ledger
from actonce.storage.proposals import proposed_text
from actonce_crdt import EMPTY_UPDATE, MemoryWrite, UpdateGap, UpdateInvalid

WAIT_S_MAX = 10.0
"""After this long, the edits that one builds on count as lost with their replica, and work goes on."""


class LateEdits:
    """The edits that one replica may lack."""

    def __init__(
        self,
        *,
        now: Callable[[], float],
        ledger: Ledger,
        texts: Texts,
        membership: Membership,
        gossip: Gossip,
        archive_sync: ArchiveSync,
    ) -> None:
        self._now = now
        self._ledger = ledger
        self._texts = texts
        self._membership = membership
        self._gossip = gossip
        self._archive_sync = archive_sync
        self.updates: dict[bytes, float] = {}
        """Published updates of the texts -> until when they are tried."""
        self.sessions: dict[str, PeerSession] = {}
        """The links on which we have had to read an archive."""

    def edit_read(self, write: MemoryWrite) -> None:
        """A peer has brought the entry that records an edit."""
        if not self._texts.is_integrating and (update := proposed_text(self._ledger.state, write)):
            self.updates[update] = self._now() + WAIT_S_MAX

    def archive_needed(self, session: PeerSession) -> None:
        """This peer has archived entries that we never read."""
        self.sessions[session.name] = session
        self._gossip.text_sync.read_again(session)

    def catch_up(self) -> bool:
        """Apply the updates that fit by now. Returns whether nothing is left to wait for."""
        for update, until in list(self.updates.items()):
            if self._apply(update) or self._now() >= until:
                del self.updates[update]
        self.sessions = {name: session for name, session in self.sessions.items() if self._is_unread(session)}
        return not self.updates and all(member.name not in self.sessions for member in self._membership.required())

    def _apply(self, update: bytes) -> bool:
        try:
            self._texts.integrate(EMPTY_UPDATE, update)
        except UpdateGap, UpdateInvalid:
            return False
        return True

    def _is_unread(self, session: PeerSession) -> bool:
        is_linked = self._gossip.sessions.get(session.name) is session
        return is_linked and (self._archive_sync.holds(session) or self._gossip.text_sync.lacks(session))
