"""Fetches blobs from peers into the local store.

A download takes its bytes from one peer at a time and resumes with another if that one lacks the blob or falls silent.
The store verifies the whole. Downloads that somebody waits for go before background ones, and take turns among
themselves, so a large blob does not hold up a small one. Background downloads finish one after the other, so an
interrupted copy keeps what it has received.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from functools import partial

from actonce.core.blob_store import BlobStatus, WriteFailed
from actonce.core.events import Event
from actonce.core.settings import PAYLOAD_BYTES_MAX, Settings
from actonce.core.world import World
from actonce.mesh.blobs.window import Window
from actonce.mesh.session import PeerSession
from actonce.mesh.wire.blob_messages import BlobAbsent, BlobKept, BlobPart, BlobRequest, BlobSuspect

QUEUE_DELAY = 0.05
"""The share of the contact window for which blob data may occupy a link at a time."""
SILENCE_WINDOWS = 2.0
"""Contact windows without an answer, after which another peer is asked."""
SEARCHES_MAX = 5
"""How often all peers are asked for a blob that no reader waits for, with a doubling pause in between."""
FIRST_PART_BYTES = 64 * 1024
"""The most that is requested of a blob whose size is not known yet."""
BACKLOG_MAX = 64
"""Beyond this many downloads, an offered one is given up once nobody waits for it."""
SMALL_BYTES = 1024 * 1024
BUFFER_BYTES_MAX = 2 * PAYLOAD_BYTES_MAX
"""For all downloads above `SMALL_BYTES` together. Background downloads start only within half of it."""
BUFFER_KEPT_S = 10.0
"""How long a download without a source keeps its parts."""


@dataclass(slots=True, eq=False)
class Download:
    """One blob on its way here."""

    digest: bytes
    progressed_at: float
    size: int = 0
    """0 until a peer has told it."""
    readers: list[Callable[[bytes], None]] = field(default_factory=list)
    offered_by: dict[str, PeerSession] = field(default_factory=dict)
    """The peers that wait for our `BlobKept`."""
    parts: list[bytes] = field(default_factory=list)
    received: int = 0
    has_buffer: bool = False
    source: _Source | None = None
    senders: dict[str, PeerSession] = field(default_factory=dict)
    """The peers that `parts` came from."""
    tried: set[str] = field(default_factory=set)
    """The peers that could not help in the current search."""
    denied_by: set[str] = field(default_factory=set)
    """The peers that answered that they do not have it. The others were silent, or never asked."""
    failed_searches: int = 0
    """Since the last progress."""
    search_at: float = math.inf
    """When to ask the peers again."""

    @property
    def is_urgent(self) -> bool:
        """Whether a task or a caller waits for it, here or on a peer."""
        return bool(self.readers or self.offered_by)

    def discard_parts(self) -> None:
        """Start again from the first byte."""
        self.parts = []
        self.received = 0
        self.size = 0
        self.has_buffer = False
        self.senders = {}


@dataclass(slots=True, eq=False)
class _Source:
    """A link that we download from."""

    session: PeerSession
    window: Window
    queue: dict[bytes, Download] = field(default_factory=dict)
    unanswered: set[tuple[bytes, int]] = field(default_factory=set)
    """The digest and offset of each open request of the current round."""
    heard_at: float = 0.0


class Downloads:
    """The downloads of one replica."""

    def __init__(self, *, world: World, settings: Settings, sessions: Callable[[], Iterable[PeerSession]]) -> None:
        """
        Args:
            sessions: the links on which blobs can be requested.
        """
        self._world = world
        self._settings = settings
        self._sessions = sessions
        self.active: dict[bytes, Download] = {}
        self._sources: dict[PeerSession, _Source] = {}
        self.written: Event[[bytes, WriteFailed | None]] = Event()
        """A blob was downloaded and stored, or the disk refused it."""
        self.not_found: Event[[bytes, frozenset[str]]] = Event()
        """No peer supplied this blob in `SEARCHES_MAX` searches, and these denied having it. A reader's download goes
        on."""

    def start(self, digest: bytes, *, reader: Callable[[bytes], None] | None = None) -> Download:
        """Fetch a blob that the store lacks. A `reader` gets its verified bytes, and keeps the search going."""
        download = self._get(digest)
        if reader is not None:
            download.readers.append(reader)
        self._search_if_idle(download)
        return download

    def offered(self, session: PeerSession, digest: bytes, size: int) -> None:
        """Fetch a blob that the store lacks from the peer that offers it, and tell that peer when it is stored."""
        download = self._get(digest)
        download.size = download.size or size
        download.offered_by[session.name] = session
        download.tried.discard(session.name)
        self._search_if_idle(download)

    def referenced(self, digest: bytes) -> None:
        """An entry refers to this blob, so its author has gone on without us. In a backlog, leave it to `repair`."""
        download = self.active.get(digest)
        if download is None or download.source is None or download.readers or not download.offered_by:
            return
        if len(self.active) > BACKLOG_MAX:
            self._detach(download)
            del self.active[digest]

    def _get(self, digest: bytes) -> Download:
        if digest not in self.active:
            now = self._world.now()
            self.active[digest] = Download(digest=digest, progressed_at=now, search_at=now)
        return self.active[digest]

    def tick(self) -> None:
        """Leave silent peers, repeat searches, and start the rounds that waited for buffer space."""
        if not (self._sources or self.active):
            return
        now = self._world.now()
        for source in list(self._sources.values()):
            silent = source.unanswered and now - source.heard_at > SILENCE_WINDOWS * self._settings.contact_window_s
            if not source.session.is_live(source.session):
                del self._sources[source.session]
                self._leave(source)
            elif silent:
                self._leave(source)
            else:
                self._request(source)
        for download in [one for one in self.active.values() if one.search_at <= now]:
            self._search(download)

    # Choosing a peer

    def _search_if_idle(self, download: Download) -> None:
        if download.search_at < math.inf:
            self._search(download)

    def _search(self, download: Download) -> None:
        download.search_at = math.inf
        candidates = [session for session in self._sessions() if session.name not in download.tried]
        if not candidates:
            self._search_failed(download)
            return
        session = min(candidates, key=partial(self._cost, download))
        if session not in self._sources:
            self._sources[session] = _Source(session, Window(QUEUE_DELAY * self._settings.contact_window_s))
        source = download.source = self._sources[session]
        source.queue[download.digest] = download
        self._request(source)

    def _cost(self, download: Download, session: PeerSession) -> tuple[bool, bool, int]:
        source = self._sources.get(session)
        queued = len(source.queue) if source is not None else 0
        return session.name not in download.offered_by, session.metadata.follows_only, queued

    def _search_failed(self, download: Download) -> None:
        now = self._world.now()
        download.tried.clear()
        download.offered_by.clear()  # a peer that still waits repeats its offer
        download.failed_searches += 1
        if now - download.progressed_at > BUFFER_KEPT_S:
            download.discard_parts()
        if download.readers or download.failed_searches < SEARCHES_MAX:
            doublings = min(download.failed_searches - 1, 2 if download.readers else SEARCHES_MAX)
            download.search_at = now + self._settings.ask_again_s * 2**doublings
        else:
            del self.active[download.digest]
        if download.failed_searches >= SEARCHES_MAX:
            self.not_found.emit(download.digest, frozenset(download.denied_by))

    def _try_another(self, download: Download) -> None:
        if download.source is not None:
            download.tried.add(download.source.session.name)
        self._detach(download)
        self._search(download)

    def _detach(self, download: Download) -> None:
        if download.source is not None:
            del download.source.queue[download.digest]
            download.source = None

    def _leave(self, source: _Source) -> None:
        source.unanswered.clear()
        source.window.reset()
        for download in list(source.queue.values()):
            self._try_another(download)

    # Rounds

    def _request(self, source: _Source) -> None:
        """Start a round, unless one is under way."""
        if source.unanswered or not source.queue:
            return
        source.heard_at = self._world.now()
        window = source.window
        window.begin_round(source.heard_at)
        budget = window.bytes
        for download in sorted(source.queue.values(), key=lambda one: not one.is_urgent):
            if budget <= 0:
                return
            if not self._reserve_buffer(download):
                continue
            if download.is_urgent:
                source.queue[download.digest] = source.queue.pop(download.digest)  # last in the next round
            offset = download.received
            end = download.size or min(window.part_bytes, FIRST_PART_BYTES)
            while offset < end and budget > 0:
                count = min(window.part_bytes, end - offset, budget)
                source.unanswered.add((download.digest, offset))
                source.session.send(BlobRequest(download.digest, offset, count))
                offset += count
                budget -= count

    def _reserve_buffer(self, download: Download) -> bool:
        if download.size <= SMALL_BYTES or download.has_buffer:
            return True
        reserved = sum(one.size for one in self.active.values() if one.has_buffer)
        limit = BUFFER_BYTES_MAX if download.is_urgent else BUFFER_BYTES_MAX // 2
        download.has_buffer = reserved + download.size <= limit
        download.progressed_at = self._world.now()  # it waits for us, not for a peer
        return download.has_buffer

    def answered(self, session: PeerSession, answer: BlobPart | BlobAbsent) -> None:
        """Take a peer's answer to a request."""
        source = self._sources.get(session)
        if source is None or (answer.digest, answer.offset) not in source.unanswered:
            if isinstance(answer, BlobPart) and len(answer.data) == answer.size and answer.digest not in self.active:
                self._take_pushed(session, answer)
            return
        source.unanswered.remove((answer.digest, answer.offset))
        source.heard_at = self._world.now()
        if isinstance(answer, BlobPart):
            source.window.received(len(answer.data), source.heard_at)
        if not source.unanswered:
            source.window.end_round()
        download = source.queue.get(answer.digest)
        if download is not None and answer.offset == download.received:
            if isinstance(answer, BlobPart):
                self._append(download, session, answer)
            else:
                download.denied_by.add(session.name)
                self._try_another(download)
        self._request(source)

    def _take_pushed(self, session: PeerSession, whole: BlobPart) -> None:
        download = self.active[whole.digest] = Download(digest=whole.digest, progressed_at=self._world.now())
        self._append(download, session, whole)

    def _append(self, download: Download, session: PeerSession, part: BlobPart) -> None:
        if download.received and part.size != download.size:  # one of two peers has a truncated file
            download.senders[session.name] = session
            self._reject(download)
            return
        download.size = part.size
        download.denied_by.discard(session.name)
        download.senders[session.name] = session
        download.parts.append(part.data)
        download.received += len(part.data)
        download.progressed_at = self._world.now()
        download.failed_searches = 0
        if download.received == download.size:
            self._detach(download)
            self._world.blobs.put(download.digest, download.parts, partial(self._stored, download))

    def _reject(self, download: Download) -> None:
        for name, session in download.senders.items():
            session.send(BlobSuspect(download.digest))
            download.tried.add(name)
        download.discard_parts()
        self._try_another(download)

    def _stored(self, download: Download, result: BlobStatus | WriteFailed) -> None:
        if result is BlobStatus.DAMAGED:
            self._reject(download)
            return
        del self.active[download.digest]
        failure = result if isinstance(result, WriteFailed) else None
        self.written.emit(download.digest, failure)
        for session in download.offered_by.values():
            session.send(BlobKept(download.digest, stored=failure is None))
        if download.readers:
            data = b"".join(download.parts)
            for reader in list(download.readers):
                reader(data)
