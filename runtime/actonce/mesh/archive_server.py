"""Answers a peer's requests for pages of our archive. A replica serves them whether or not it has caught up itself."""

from __future__ import annotations

from collections.abc import Callable

from msgspec.msgpack import Encoder

from actonce.core.world import World
from actonce.mesh.membership import Membership
from actonce.mesh.session import PeerSession
from actonce.mesh.wire.archive_messages import ArchiveRows, Changes, FetchRows, ListChanges
from actonce.storage.ledger import Ledger

REPLY_BYTES_MAX = 1024 * 1024
"""A reply ends with the row that takes it above this size, whatever the peer asks for."""

_pack = Encoder().encode


class ArchiveServer:
    """The serving side of `ArchiveSync`."""

    def __init__(self, *, world: World, ledger: Ledger, membership: Membership) -> None:
        self._world = world
        self._ledger = ledger
        self._archive = ledger.archive
        self._membership = membership

    def list_changes(self, session: PeerSession, request: ListChanges, *, catching_up: bool) -> None:
        """Send a page of the change feed, once the rows behind every update that we have sent are on disk."""

        def send() -> None:
            changes = self._archive.changes(request.after, request.limit)
            head = self._archive.head
            current = self._membership.vouches or (self._ledger.read_only and self._archive.exists and not catching_up)
            page = Changes(
                request=request.request,
                changes=_pack(changes),
                end=len(changes) < request.limit,
                total=sum(head.rows.values()),
                complete=head.complete,
                authoritative=head.complete and current,
            )
            session.send(page)

        self._when_committed(session, send)

    def fetch_rows(self, session: PeerSession, request: FetchRows) -> None:
        """Send rows, once they are on our disk: they may hold entries of ours that nobody may hear of before that."""
        rows: list[tuple[str, bytes]] = []
        room = min(request.budget, REPLY_BYTES_MAX)
        handled = 0
        for key in request.keys:
            handled += 1
            row = self._archive.get(key)
            if row is not None:
                rows.append((key, row.data))
                room -= len(row.data)
            if room <= 0:
                break
        reply = ArchiveRows(request.request, _pack(rows), handled, self._ledger.retention.horizon)
        self._when_committed(session, lambda: session.send(reply))

    def _when_committed(self, session: PeerSession, send: Callable[[], object]) -> None:
        def send_if_idle() -> None:
            busy = session.backlog or session.link.queued_bytes > REPLY_BYTES_MAX
            if session.is_live(session) and not busy:  # else the peer asks again
                send()

        if self._archive.has_uncommitted:
            self._world.journal.append([], send_if_idle)
        else:
            send_if_idle()
