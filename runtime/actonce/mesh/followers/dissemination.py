"""One replica's part in the overlay: followers, and how updates reach them.

A *follower* holds, journals and forwards the document. It does not write, vote or own tasks, and is in no view. Members
need no promise from it, rely on nothing it says and never wait for it, so followers can be many and their failures do
not affect who acts. Members keep their full mesh. A follower links to a few followers or members, and a member to a few
followers (`overlay`). Updates travel along a tree of these links (`broadcast`). Texts do not: neighbours exchange
digests with each pulse and request the difference (`mesh.text_sync`).

A follower also forwards to members, so entries that a member lost and a follower kept return automatically. No replica
catches up from a follower, and everything a follower forwards was first on its author's disk.

Not promised: how far a follower lags behind the members. `Overlay.age_s` gives the age of its latest news from one.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Mapping

from actonce.core.errors import ActonceError, MessageInvalid, NotAMember, ReplicaFailed
from actonce.core.events import Event
from actonce.core.settings import Settings
from actonce.core.world import World
from actonce.mesh.anti_entropy import AntiEntropy
from actonce.mesh.followers.broadcast import Act, Broadcast
from actonce.mesh.followers.overlay import LOST_BEATS, Close, Dial, Down, Overlay, Send, Step, Undial, Up
from actonce.mesh.gossip import Gossip
from actonce.mesh.membership import Membership
from actonce.mesh.peer_metadata import PeerMetadata
from actonce.mesh.session import PeerSession, frames
from actonce.mesh.state_transfer import StateTransfer
from actonce.mesh.text_sync import TextSync
from actonce.mesh.wire.anti_entropy_messages import Rows, Sums
from actonce.mesh.wire.archive_messages import ArchiveNews, ArchiveRows, Changes, FetchRows, ListChanges
from actonce.mesh.wire.blob_messages import BlobMessage
from actonce.mesh.wire.messages import Ask, Edit, Message, Push, TextAsk, TextDigest
from actonce.mesh.wire.overlay_messages import Contact, Elsewhere, Graft, Have, Hello, Prune, Pulse, Swap, Walk
from actonce.mesh.wire.stream_messages import StreamMessage
from actonce.mesh.wire.transfer_messages import Offer, Part, Take
from actonce.storage.ledger import Ledger
from actonce_crdt import DocumentPoisoned, UpdateGap, UpdateInvalid, UpdateSkips
from actonce_transports import End, Identity, Link, Reach, TransportError

JITTER = 0.2
"""Part of the time between two pulses that is drawn."""


class Dissemination:
    """The transport's receiver for links with a follower on at least one side."""

    def __init__(
        self,
        world: World,
        settings: Settings,
        about: PeerMetadata,
        ledger: Ledger,
        membership: Membership,
        gossip: Gossip,
        tell_operator: Callable[[str], None],
    ) -> None:
        """
        Args:
            gossip: has the links between members.
        """
        self._world = world
        self._metadata = about
        self._ledger = ledger
        self._pulse_s = settings.pulse_s
        self._membership = membership
        self._gossip = gossip
        self._archive_sync = gossip.archive_sync
        self._tell_operator = tell_operator
        self.denied: Event[[str, str]] = Event()
        """The replica at this address refused us for this reason."""
        self.blob_message: Event[[PeerSession, BlobMessage]] = Event()
        """A peer sent a message about blobs."""
        self.stream_message: Event[[PeerSession, StreamMessage]] = Event()
        """A peer sent a message about the stream of a task."""
        self.failed: Event[[ActonceError]] = Event()
        """The document is unusable; the replica must restart from its journal."""
        self.me = Identity(membership.me.name, about.encode())
        self.lines: dict[str, PeerSession] = {}
        self.counts: Counter[str] = Counter()
        """As `Gossip.counts`, of these links; messages sent by kind too."""
        self.views = Overlay(Contact(self.me.name, about.address, not self.follow), self._pulse_s, world.rng.random)
        self.tree = Broadcast(root=not self.follow)
        self.transfer = StateTransfer(
            world=world,
            settings=settings,
            ledger=ledger,
            send=self._send_on,
            refuse=self._refuse,
            arrived=self._arrived,
            tell_operator=tell_operator,
        )
        self.text_sync = TextSync(world, settings, ledger, gossip.text_sync.texts, self.transfer)
        self.anti_entropy = AntiEntropy(world, settings, ledger, self.transfer, self._stated)
        self._first_statement: Mapping[int, int] | None = None
        """The state vector that a neighbour had when this process first asked."""
        self._beats_at = world.now()
        self._source: str | None = None
        """Whose update is just being taken in."""

    @property
    def follow(self) -> bool:
        """Whether this replica only follows."""
        return self._metadata.follows_only

    # The transport's receiver

    def accept(self, peer: Identity, dialed: bool) -> str | None:
        """As `Receiver.accept`."""
        try:
            about = self._metadata.meet(self.me.name, peer)
        except MessageInvalid as error:
            return str(error)
        if (too_old := self._gossip.versions.refusal(peer.name, about)) is not None:
            return too_old
        session = self.lines.get(peer.name)
        if peer.name in self._gossip.sessions or (session is not None and not about.follows(session.metadata)):
            return f"name taken: another live replica is called {peer.name!r}"
        if self.follow and not about.follows_only and not dialed:
            return "a follower: join a member instead"
        return None

    def link_up(self, link: Link) -> None:
        """As `Receiver.link_up`."""
        name = link.peer.name
        about = PeerMetadata.of(link)
        self.lines[name] = PeerSession(self._world, link, about, self.counts, self._is_live)
        self._archive_sync.link_up(self.lines[name])
        contact = Contact(name, about.address, not about.follows_only)
        self._do(self.views.up(contact, link.address if link.dialed else "", self._world.now()))

    def link_down(self, link: Link, end: End) -> None:
        """As `Receiver.link_down`. It says nothing about anybody's life."""
        name = link.peer.name
        if name in self.lines and self.lines[name].link is link:
            session = self.lines.pop(name)
            self.anti_entropy.link_down(session)
            self.text_sync.link_down(session)
            self._do(self.views.down(name))

    def dial_failed(self, address: str, reach: Reach, reason: str) -> None:
        """As `Receiver.dial_failed`."""
        if reach is Reach.DENIED:
            self._denied(address, reason)
        self._do(self.views.failed(address))

    def _denied(self, address: str, reason: str) -> None:
        """Of addresses that only others named, the user need not hear: there may be any number of them."""
        if address in self.views.known.given:
            self.denied.emit(address, reason)

    def frame(self, link: Link, data: bytes) -> None:
        """As `Receiver.frame`."""
        name = link.peer.name
        now = self._world.now()
        session = self.lines.get(name)
        if session is None or session.link is not link:
            return
        self._membership.observe_clock(now)
        try:
            message = session.receive(data)
        except MessageInvalid as error:
            self._refuse(session, str(error))
            return
        if name in self.views.active:
            self.views.heard(name, now)
            if message is not None:
                self._take(name, session, message)
        elif isinstance(message, Hello):
            self._do(self.views.take(name, message, now))

    def _take(self, name: str, session: PeerSession, message: Message) -> None:
        now = self._world.now()
        match message:
            case Push(update):
                self._integrate(name, session, update)
            case Edit(update, text):
                self._integrate(name, session, update, text)
            case TextAsk(state_vector):
                self.text_sync.answer(session, state_vector)
            case TextDigest(digest):
                self.text_sync.digest(session, digest)
            case Have(clocks):
                self.tree.have(name, clocks, now, self._ledger.reach)
            case Graft(state_vector):
                self.tree.graft(name)
                if state_vector:
                    self.transfer.asked(session, state_vector)
            case Prune():
                self._act(self.tree.prune(name, now, self._ledger.state_vector()))
            case Ask(state_vector):
                self.transfer.asked(session, state_vector)
            case Offer() | Take() | Part():
                self.transfer.take(session, message)
            case ArchiveNews() | ListChanges() | Changes() | FetchRows() | ArchiveRows():
                self._archive_sync.take(session, message, self._refuse)
            case Sums() | Rows():
                self.anti_entropy.take(session, message)
            case Pulse(digest):
                self._do(self.views.take(name, message, now))
                self._act(self.tree.pulse(name, digest, self._ledger.document.digest, now))
            case Hello() | Elsewhere() | Walk() | Swap():
                self._do(self.views.take(name, message, now))
            case _ if isinstance(message, BlobMessage):
                self.blob_message.emit(session, message)
            case _ if isinstance(message, StreamMessage):
                self.stream_message.emit(session, message)
            case _:
                self._refuse(session, "a message for members on a link of a follower")

    # Document

    def push(self, update: bytes, clients: Iterable[int]) -> None:
        """Our document grew, of itself or by an update that came: send it on."""
        if not self.lines:
            return
        parts = frames(Push(update))
        for name in self.tree.grew(clients, self._ledger.reach, self._source):
            self.counts["sent Push"] += 1
            self.lines[name].send_frames(parts)

    def _integrate(
        self, name: str, session: PeerSession, update: bytes, text: bytes = b"", *, archive_read: bool = False
    ) -> None:
        now = self._world.now()
        before = self._ledger.document.digest
        self._source = name
        try:
            if text:
                self.text_sync.texts.integrate(update, text)
            else:
                self._ledger.integrate(update, may_skip=archive_read)
        except UpdateSkips:
            if not text:
                self._archive_sync.hold(session, lambda: self._integrate(name, session, update, archive_read=True))
            return
        except UpdateGap:
            self.counts["gaps"] += 1
            if text:
                self.text_sync.ask(session)
            if not session.receiving and not self._is_busy:
                self._act(self.tree.gap(name, now))
            return
        except UpdateInvalid as error:
            self._refuse(session, str(error))
            return
        except DocumentPoisoned as error:
            self.failed.emit(ReplicaFailed(f"{error}; start the replica again: it rebuilds from its journal"))
            return
        finally:
            self._source = None
        if text:
            return  # it was asked for: texts do not run along the tree
        fresh = self._ledger.document.digest != before
        self.counts["doubles"] += not fresh
        self._act(self.tree.pushed(name, fresh=fresh, now=now, mine=self._ledger.state_vector()))

    @property
    def _is_busy(self) -> bool:
        """Whether much of what we lack is on its way, so that asking again would be wasted."""
        return self.transfer.busy or any(map(self._archive_sync.holds, self.lines.values()))

    def _arrived(self, session: PeerSession, message: Message) -> None:
        self._take(session.name, session, message)

    # Time

    def tick(self) -> None:
        """Advance timers. Called frequently."""
        now = self._world.now()
        if now >= self._beats_at:
            self._beats_at = now + self._pulse_s * (1 - JITTER / 2 + JITTER * self._world.rng.random())
            self._beat(now)
        if self.tree.neighbours:
            busy = self._is_busy or any(session.receiving for session in self.lines.values())
            acts, announcements = self.tree.tick(now, self._ledger.reach, busy=busy)
            self._act(acts)
            for name, clocks in announcements.items():
                self._send(name, Have(clocks))

    def _beat(self, now: float) -> None:
        if self.views.me.member:
            lines = self._gossip.sessions.values()
            self.views.known.mesh(
                Contact(session.name, session.metadata.address, True) for session in lines if session.metadata.address
            )
        self._do(self.views.beat(now))
        for name in list(self.views.active):
            self._send(name, self._pulse())
            if name in self.lines:
                self.text_sync.beat(self.lines[name])

    def seed(self, addresses: Iterable[str]) -> None:
        """Where to begin; a follower finds the rest by itself."""
        self.views.known.seed(addresses)

    # Status

    @property
    def in_touch(self) -> bool:
        """Whether a follower has had recent news from a member."""
        return self.views.age_s(self._world.now()) <= LOST_BEATS * self._pulse_s

    def has_caught_up(self) -> bool:
        """Whether a follower holds all that a neighbour held at some time since the start. Poll it: it asks for that.

        Digests cannot tell, because under load they may never be equal. The archive arrives before the document.
        """
        if self._first_statement is None:
            for name in filter(self.lines.__contains__, self.views.active):
                self.anti_entropy.ask_for_statement(self.lines[name])
            return False
        has_entries = all(self._ledger.clock_of(client) >= clock for client, clock in self._first_statement.items())
        return has_entries and not any(map(self.text_sync.lacks, self.lines.values()))

    def _stated(self, session: PeerSession, equal: dict[int, int], rest: Mapping[int, int]) -> None:
        if self._first_statement is None:
            self._first_statement = rest

    def refusal(self) -> NotAMember:
        """The error that a follower returns for a write, naming members to use instead."""
        members = {one.name: one.address for one in self.views.known.members.values() if one.name}
        near = (one for one in self.views.active.values() if one.contact.member and one.dialed)
        members |= {one.contact.name: one.dialed for one in near}
        where = ", ".join(f"{name} at {address}" for name, address in sorted(members.items())[:3])
        where = f": {where}" if where else ""
        return NotAMember(f"replica {self.me.name!r} only follows, and takes nothing in; ask a member{where}")

    # Sending

    def _pulse(self) -> Pulse:
        return self.views.pulse(self._ledger.document.digest, self._world.now())

    def _do(self, steps: list[Step]) -> None:
        for step in steps:
            match step:
                case Send(name, message):
                    self._send(name, message)
                case Dial(address):
                    try:
                        self._world.transport.dial(address)
                    except TransportError as error:  # no address, or not one that we may dial
                        self._denied(address, str(error))
                        self._do(self.views.failed(address))
                case Undial(address):
                    self._world.transport.undial(address)
                case Close(name):
                    if name in self.lines:
                        self.lines[name].link.close()
                case Up(name):
                    self.tree.up(name)
                    self._send(name, self._pulse())
                    self.text_sync.link_up(self.lines[name])
                case Down(name):
                    self.tree.down(name)

    def _act(self, acts: list[tuple[str, Act]]) -> None:
        for name, act in acts:
            match act:
                case Act.PRUNE:
                    self._send(name, Prune())
                case Act.ASK:
                    self._ask(name)
                case Act.GRAFT:
                    many = self.anti_entropy.many
                    self._send(name, Graft(b"" if many else self._ledger.document.encoded_state_vector()))
                    if many:
                        self._ask(name)

    def _ask(self, name: str) -> None:
        session = self.lines.get(name)
        if session is not None:
            self.anti_entropy.ask(session)

    def _send(self, name: str, message: Message) -> None:
        session = self.lines.get(name)
        if session is not None:
            self._send_on(session, message)

    def _send_on(self, session: PeerSession, message: Message) -> bool:
        if not self._is_live(session):
            return False
        self.counts[f"sent {type(message).__name__}"] += 1
        return session.send(message)

    def _is_live(self, session: PeerSession) -> bool:
        return self.lines.get(session.name) is session

    def _refuse(self, session: PeerSession, reason: str) -> None:
        self.counts["refused"] += 1
        self._tell_operator(f"refused a message of {session.name}: {reason}")
        session.link.close(goodbye=False)
