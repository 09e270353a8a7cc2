"""The member links and their traffic: eager push, acknowledgements, anti-entropy and heartbeats.

Every local update is pushed to every linked peer as soon as it is on disk (full mesh), unless `guarded_push` defers it
for a moment. Whatever a push missed (a full queue, a later link, a gap) is requested through `anti_entropy`: on every
new link, when heartbeats show a peer ahead of us for more than a moment or in entries whose author's link has ended,
and when equal state vectors have different digests. Anti-entropy is needed for correctness.

pycrdt must never get an update that starts beyond what it knows, so such a push is refused and requested again.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping
from functools import partial
from typing import Protocol

from msgspec.structs import replace

from actonce.core import invariants
from actonce.core.errors import ActonceError, MessageInvalid, ReplicaFailed
from actonce.core.events import Event, Port
from actonce.core.invariants import Invariant
from actonce.core.ownership import Member
from actonce.core.settings import Settings
from actonce.core.world import World
from actonce.mesh.anti_entropy import AntiEntropy
from actonce.mesh.archive_sync import ArchiveSync
from actonce.mesh.condition import OVERLOADED
from actonce.mesh.discovery import Discovery
from actonce.mesh.guarded_push import GuardedPush
from actonce.mesh.membership import Membership
from actonce.mesh.peer_metadata import PeerMetadata
from actonce.mesh.peers import Peer, refusing
from actonce.mesh.session import PeerSession, brief, frames
from actonce.mesh.state_transfer import StateTransfer
from actonce.mesh.text_sync import TextSync
from actonce.mesh.texts import Texts
from actonce.mesh.versions import Versions
from actonce.mesh.wire.anti_entropy_messages import Rows, Sums
from actonce.mesh.wire.archive_messages import ArchiveNews, ArchiveRows, Changes, FetchRows, ListChanges
from actonce.mesh.wire.blob_messages import BlobMessage
from actonce.mesh.wire.bootstrap_messages import Candidacy
from actonce.mesh.wire.copy_messages import CopyMessage
from actonce.mesh.wire.introduction_messages import Declarations
from actonce.mesh.wire.messages import (
    BEAT_DIGEST_BYTES,
    Ack,
    Announce,
    Append,
    Ask,
    AskKept,
    Bye,
    Chunk,
    Edit,
    GuardedAppend,
    Heartbeat,
    Kept,
    Message,
    Push,
    QuietAppend,
    Stalled,
    TextAsk,
    TextDigest,
    Want,
)
from actonce.mesh.wire.pair_messages import TieReadiness
from actonce.mesh.wire.stream_messages import StreamMessage
from actonce.mesh.wire.transfer_messages import Offer, Part, Take
from actonce.storage.ledger import Ledger
from actonce_crdt import EMPTY_UPDATE, DocumentPoisoned, UpdateGap, UpdateInvalid, UpdateSkips
from actonce_crdt.appends import end_clock
from actonce_transports import End, Identity, Link, Reach


class LoadSource(Protocol):
    """Reports this replica's capacity, which every heartbeat carries."""

    @property
    def free(self) -> int:
        """The number of tasks that could start now."""
        ...

    @property
    def throttled(self) -> Iterable[str]:
        """The task kinds of which no more start here for now."""
        ...


class DiskSource(Protocol):
    """Reports this replica's disk space, which every heartbeat carries."""

    @property
    def disk_level(self) -> int:
        """As `Heartbeat.disk`."""
        ...


class HeartbeatFilter(Protocol):
    """Withholds the echo of a peer's heartbeats, so that the peer's contact with us goes stale."""

    def mutes(self, member: Member) -> bool:
        """Return whether this member's heartbeats must stay unanswered for now."""
        ...


class Gossip:
    """The transport's receiver. Tells `Membership` and `Ledger` what came, and the engine what changed."""

    def __init__(
        self,
        world: World,
        settings: Settings,
        metadata: PeerMetadata,
        ledger: Ledger,
        membership: Membership,
        texts: Texts,
        archive_sync: ArchiveSync,
        *,
        versions: Versions,
        tell_operator: Callable[[str], None],
    ) -> None:
        self._world = world
        self._settings = settings
        self._metadata = metadata
        self._ledger = ledger
        self._membership = membership
        self.versions = versions
        self.archive_sync = archive_sync
        self._tell_operator = tell_operator
        self.peer_silent: Event[[str]] = Event()
        """The named peer does not answer; emitted at each heartbeat."""
        self.view_announced: Event[[]] = Event()
        """A peer announced a view, perhaps one without us. Emitted before we answer."""
        self.contacted: Event[[]] = Event()
        """A message arrived that may let us act."""
        self.link_ended: Event[[PeerMetadata, str]] = Event()
        """The link to the peer with this metadata and name was read to its end, or lost."""
        self.denied: Event[[str, str]] = Event()
        """The peer at this address refused us for this reason."""
        self.failed: Event[[ActonceError]] = Event()
        """The replica must restart: its document is unusable, or it is an older copy of itself."""
        self.want_received: Event[[str, Want]] = Event()
        """The named peer reported its demand for quota permits."""
        self.stall_reported: Event[[str, Stalled]] = Event()
        """The named peer reported that a task may have held its GIL."""
        self.blob_message: Event[[PeerSession, BlobMessage]] = Event()
        """A peer sent a message about blobs."""
        self.tie_readiness_received: Event[[PeerSession, TieReadiness]] = Event()
        self.copy_message: Event[[PeerSession, CopyMessage]] = Event()
        """A peer sent a message about its copy of the data, or ours."""
        self.linking: Event[[PeerSession]] = Event()
        """A link came up, and nothing has been sent on it yet."""
        self.declarations_received: Event[[str, Declarations]] = Event()
        """The named peer described its agent."""
        self.linked: Event[[str]] = Event()
        """A link to the named peer came up."""
        self.stream_message: Event[[PeerSession, StreamMessage]] = Event()
        """A peer sent a message about the stream of a task."""
        self.candidacy_received: Event[[PeerSession, Candidacy]] = Event()
        """A peer that has never been a member reported its part in founding a mesh."""
        self.load: Port[LoadSource] = Port()
        self.disk: Port[DiskSource] = Port()
        self._heartbeat_filters: list[HeartbeatFilter] = []
        self._silent: Counter[str] = Counter()
        """Heartbeats for which there was no link to a replica in play."""
        self.sessions: dict[str, PeerSession] = {}
        self.counts: Counter[str] = Counter()
        """Traffic since the start: frames and bytes sent, updates refused, gaps, asks, overflows."""
        self._has_said_goodbye = False
        self.news_count = 0
        """Grows when a link begins or ends, and with each message that is more than a periodic repetition."""
        self._acks: dict[str, None] = {}
        self.discovery = Discovery(world, membership, metadata.address)
        self.archive_needed: Event[[PeerSession]] = Event()
        """An update of this peer waits until we have read its archive."""
        self._kept: dict[int, int] = {}
        self.request: GuardedAppend | QuietAppend | None = None
        """The message whose update is being integrated, if it says which reply its sender needs."""
        self.transfer = StateTransfer(
            world=world,
            settings=settings,
            ledger=ledger,
            send=self._send,
            refuse=self._refuse,
            arrived=self._arrived,
            tell_operator=tell_operator,
        )
        self.guarded_push = GuardedPush(world=world, ledger=ledger, sessions=self.sessions, peers=membership.peers)
        self.anti_entropy = AntiEntropy(world, settings, ledger, self.transfer, self._stated)
        self.text_sync = TextSync(world, settings, ledger, texts, self.transfer)

    def add_heartbeat_filter(self, heartbeat_filter: HeartbeatFilter) -> None:
        """Ask this filter, after the existing ones, before a peer's heartbeat is echoed."""
        self._heartbeat_filters.append(heartbeat_filter)

    def _is_muted(self, member: Member) -> bool:
        return any(heartbeat_filter.mutes(member) for heartbeat_filter in self._heartbeat_filters)

    # The transport's receiver

    def accept(self, peer: Identity, dialed: bool) -> str | None:
        """Refuse replicas of other agents and duplicate names, with a reason for their operator."""
        try:
            metadata = self._metadata.meet(self._membership.me.name, peer)
        except MessageInvalid as error:
            return str(error)
        if (too_old := self.versions.refusal(peer.name, metadata)) is not None:
            return too_old
        known = self._membership.peers.get(peer.name)
        if known is None:
            return None
        return known.refusal_reason(
            metadata, live=peer.name in self.sessions or self._membership.holds_its_name(known.member)
        )

    def link_up(self, link: Link) -> None:
        """A new link, perhaps in place of an old one: say who we hold to be live, and ask for all that we lack."""
        session = PeerSession(self._world, link, PeerMetadata.of(link), self.counts, self._is_live)
        known = self._membership.peers.get(link.peer.name)
        if known is not None and known.member.incarnation > session.metadata.incarnation:
            link.close()  # it was on its way when its process ended; the next one is here already
            return
        if self.versions.refusal(link.peer.name, session.metadata) is not None:
            link.close()  # the version rose during the handshake
            return
        self._membership.observe_clock(self._world.now())
        before = known.metadata if known is not None else None
        self._membership.met(link.peer.name, session.metadata)
        if before is not None:
            self.discovery.moved(before.address, session.metadata.address)
        self.discovery.named([session.metadata.address])
        self.sessions[link.peer.name] = session
        self.news_count += 1
        self.linking.emit(session)
        self.archive_sync.link_up(session)
        self._announce(session, self._world.now())
        self._send_heartbeat(session)
        self.ask(link.peer.name)
        self.text_sync.link_up(session)
        self.linked.emit(link.peer.name)
        if self._has_said_goodbye:
            session.send(Bye())

    def _is_live(self, session: PeerSession) -> bool:
        return self.sessions.get(session.link.peer.name) is session

    def _send(self, session: PeerSession, message: Message) -> bool:
        return self._is_live(session) and session.send(message)

    def link_down(self, link: Link, end: End) -> None:
        """A link ended. Only reading it to its end says anything about the peer's life."""
        name = link.peer.name
        session = self.sessions.get(name)
        if session is None or session.link is not link:
            return
        del self.sessions[name]
        self.news_count += 1
        self.anti_entropy.link_down(session)
        self.text_sync.link_down(session)
        self._membership.lost(name, ended=end is End.EOF and not session.held)
        if end in (End.EOF, End.LOST):  # the latter, too, when a relay has lost it: only a proof counts then
            # Not the address at which we see it: a router that refuses connections there proves nothing.
            self.link_ended.emit(PeerMetadata.decode(link.peer.about), name)

    def dial_failed(self, address: str, reach: Reach, reason: str) -> None:
        """Only a denial needs the user; the rest is tried again by the transport."""
        if reach is Reach.DENIED:
            self.denied.emit(address, reason)
        elif reach is Reach.REFUSED:
            for session in self.sessions.values():
                if session.link.host and session.metadata.address == address:  # one by a relay may be over by now
                    self._membership.peers[session.name].hidden = True

    def frame(self, link: Link, data: bytes) -> None:
        """One message of a peer."""
        session = self.sessions.get(link.peer.name)
        if session is None or session.link is not link:
            return
        self._membership.observe_clock(self._world.now())
        try:
            message = session.receive(data)
        except MessageInvalid as error:
            self._refuse(session, str(error))
            return
        if session.held is not None:
            for held in session.hold(message, len(data), echoed=self._membership.peers[session.name].echoed):
                self._take(session.name, session, held)
        elif message is None:
            self._membership.hear(link.peer.name)
        else:
            self._take(link.peer.name, session, message)

    def _take(self, name: str, session: PeerSession, message: Message) -> None:
        membership = self._membership
        now = self._world.now()
        if not isinstance(message, (Heartbeat, Want)):
            self.news_count += 1
        match message:  # the most frequent first
            case Push(update):
                membership.hear(name)
                self._integrate(name, session, update)
            case GuardedAppend() | QuietAppend():
                membership.hear(name)
                self._integrate_guarded(name, session, message)
            case Ack(clock) | Kept(clock):
                peer = membership.hear(name)
                if isinstance(message, Kept) and clock > peer.kept:
                    peer.kept = clock
                    peer.kept_at = now
                peer.has_read({self._metadata.client: clock}, self._ledger.reach, now)
                self._has_read(peer)
            case Heartbeat():
                peer = membership.hear(name)
                first = peer.their_sent == -math.inf
                answered = peer.echoed
                content = replace(message, sent=0.0, echo=0.0, wall_s=0.0, held_ms=0, round_trip_ms=0)
                if content != session.last_heard or peer.summary_pending:
                    session.last_heard = content
                    self.news_count += 1
                    peer.summary_pending = self.anti_entropy.heard(session, message.basis, message.first)
                if peer.summary_pending and not message.basis and not session.missed:
                    session.missed = True
                    session.asked_at = -math.inf  # at once: nobody may act meanwhile
                    self.ask(name)
                peer.texts_pending = self.text_sync.lacks(session)
                membership.heartbeat(name, message, self._ledger.reach, now)
                if peer.echoed > answered:
                    session.unanswered = 0
                if first and not peer.is_ignored:
                    self._send_heartbeat(session)
                if peer.behind and not session.receiving and self._has_lost_push(peer):
                    self.ask(name)
                self._has_read(peer)
            case Announce():
                membership.announce(name, message)
                self.view_announced.emit()  # before we answer: whoever removed us acts on that answer
                self.discovery.named(message.addresses)
                self._send_heartbeat(session)
                self.contacted.emit()
            case Edit(update, text):
                membership.hear(name)
                self._integrate(name, session, update, text)
            case TextAsk(state_vector):
                membership.hear(name)
                self.text_sync.answer(session, state_vector)
            case TextDigest(digest):
                membership.hear(name)
                self.text_sync.digest(session, digest)
            case AskKept():
                membership.hear(name)
                self.confirm([session.metadata.client])
            case Ask(state_vector):
                membership.hear(name)
                self.transfer.asked(session, state_vector)
            case Offer() | Take() | Part():
                membership.hear(name)
                self.transfer.take(session, message)
            case Sums() | Rows():
                membership.hear(name)
                self.anti_entropy.take(session, message)
            case ArchiveNews() | ListChanges() | Changes() | FetchRows() | ArchiveRows():
                membership.hear(name)
                self.archive_sync.take(session, message, self._refuse)
            case Bye():
                membership.died(membership.hear(name).member, "it said goodbye")
                self.contacted.emit()
            case Want():
                membership.hear(name)
                if message != session.last_want:
                    session.last_want = message
                    self.news_count += 1
                self.want_received.emit(name, message)
            case Stalled():
                membership.hear(name)
                self.stall_reported.emit(name, message)
            case Candidacy():
                membership.hear(name)
                self.candidacy_received.emit(session, message)
            case _ if isinstance(message, BlobMessage):
                membership.hear(name)
                self.blob_message.emit(session, message)
            case _ if isinstance(message, CopyMessage):
                membership.hear(name)
                self.copy_message.emit(session, message)
            case _ if isinstance(message, StreamMessage):
                membership.hear(name)
                self.stream_message.emit(session, message)
            case TieReadiness():
                membership.hear(name)
                self.tie_readiness_received.emit(session, message)
            case Declarations():
                membership.hear(name)
                self.declarations_received.emit(name, message)
            case Chunk():
                self._refuse(session, "a chunk inside a chunk")
            case _:
                self._refuse(session, "a message for followers on a link of members")

    def _has_read(self, peer: Peer) -> None:
        """Handle a peer's read position, and fail if it has more of our entries than we wrote.

        We are then a rolled-back copy of this process, and our new entries would appear to be read already.
        """
        if self._metadata.client in peer.behind:
            why = f"{peer.member.name} holds entries of this process that it does not know: its machine was set back"
            self.failed.emit(ReplicaFailed(f"{why}; move its --data folder aside, and start it with --join"))
        self.contacted.emit()

    # Document

    def push(self, update: bytes, keepers: Collection[str] | None = None) -> None:
        """Send an update, which is on disk, to every linked peer. A peer with a full queue will ask for it.

        Args:
            keepers: the names of the peers from which we need `Kept`. None leaves that to each peer.
        """
        message = brief(self.text_sync.texts.message(update), self._metadata.client)
        # A crash could lose entries that are not on disk, and our next process would act without knowing of them.
        if type(message) is Append and end_clock(message.append) > self._ledger.durable_clock:
            invariants.violated(Invariant.DURABLE_BEFORE_GOSSIP, "an update that is not on disk would be sent")
        if keepers is not None and isinstance(message, Append):
            self.guarded_push.push(message, keepers)
        elif self.sessions:
            parts = frames(message)
            for session in self.sessions.values():
                session.send_frames(parts)

    def ask(self, name: str) -> None:
        """Ask a peer for all that we lack, unless we just did."""
        session = self.sessions[name]
        now = self._world.now()
        busy = self.transfer.busy or self.archive_sync.holds(session)
        if now - session.asked_at >= self._settings.ask_again_s and not busy:
            session.asked_at = now
            self.counts["asks"] += 1
            self.anti_entropy.ask(session)

    def _arrived(self, session: PeerSession, message: Message) -> None:
        self._take(session.name, session, message)
        self._ask_everybody()

    def _ask_everybody(self) -> None:
        for other in list(self.sessions.values()):
            other.asked_at = -math.inf  # what was written meanwhile
            self.ask(other.name)

    def _stated(self, session: PeerSession, equal: dict[int, int], rest: Mapping[int, int]) -> None:
        peer = self._membership.hear(session.name)
        peer.summary_pending = self.anti_entropy.owes(session)
        peer.stated(equal, rest, self._ledger.reach, self._world.now())
        self._has_read(peer)

    def _integrate_guarded(self, name: str, session: PeerSession, message: GuardedAppend | QuietAppend) -> None:
        try:
            update = session.update_in(message)
        except MessageInvalid as error:
            self._refuse(session, str(error))
            return
        self.request = message
        try:
            self._integrate(name, session, update)
        finally:
            self.request = None

    def _integrate(
        self, name: str, session: PeerSession, update: bytes, text: bytes = b"", *, archive_read: bool = False
    ) -> None:
        try:
            if text:
                self.text_sync.texts.integrate(update, text)
                if update == EMPTY_UPDATE:
                    self.text_sync.answered(session)
            else:
                self._ledger.integrate(update, may_skip=archive_read)
        except UpdateSkips:
            if not text:  # else it is a push that overtook others, and anti-entropy brings it again
                self.archive_sync.hold(session, lambda: self._release(session, update))
                self.archive_needed.emit(session)
            return
        except UpdateGap:
            self.counts["gaps"] += 1
            if not session.receiving:  # else what is missing is just coming in
                self.ask(name)
            if text:
                self.text_sync.ask(session)
            return
        except UpdateInvalid as error:
            self._refuse(session, str(error))
            return
        except DocumentPoisoned as error:
            self.failed.emit(ReplicaFailed(f"{error}; start the replica again: it rebuilds from its journal"))
            return
        if self.request is not None and self.request.keep:
            self.confirm([session.metadata.client])
            return
        if isinstance(self.request, QuietAppend):
            return
        if not self._acks:
            self._world.call_soon(self._send_acks)
        self._acks[name] = None

    def _release(self, session: PeerSession, update: bytes) -> None:
        """We have read the sender's archive: apply its held update, and ask for what was written meanwhile."""
        self._integrate(session.name, session, update, archive_read=True)
        self._ask_everybody()

    def _send_acks(self) -> None:
        acks = self._acks
        self._acks = {}
        for name in acks:
            if (session := self.sessions.get(name)) is not None:
                session.send(Ack(self._ledger.document.clock_of(session.metadata.client)))

    def ask_kept(self, name: str) -> None:
        """Ask a peer to confirm that what it has of our entries is on its disk, unless it does so unasked."""
        if (session := self.sessions.get(name)) is not None and session.metadata.keeps_on_request:
            session.send(AskKept())

    def confirm(self, clients: Iterable[int]) -> None:
        """Commit now, and then tell the authors with these client ids how many of their entries are on our disk."""
        vector = {client: self._ledger.clock_of(client) for client in clients}
        self._world.journal.append([], partial(self.tell_kept, vector))

    def tell_kept(self, vector: Mapping[int, int]) -> None:
        """These clocks are on our disk, too: every replica is told of its own, once on each link."""
        self._kept.update(vector)
        for session in list(self.sessions.values()):
            if (clock := self._kept.get(session.metadata.client, 0)) > session.kept and session.send(Kept(clock)):
                session.kept = clock

    # Heartbeats and views

    def beat(self) -> None:
        """Send a heartbeat to every linked peer, and sync with those that are ahead."""
        self._report_silent_peers()
        self.tell_kept({})
        for name, session in list(self.sessions.items()):
            session.unanswered += 1
            peer = self._membership.peers[name]
            now = self._world.now()
            missed = peer.has_heard < self._membership.announced.number
            if missed and now - session.announced_at >= self._settings.ask_again_s:
                self._announce(session, now)  # a relay may have died with it
            self._send_heartbeat(session, is_periodic=True)
            self.text_sync.beat(session)
            lags = now - peer.behind_since >= self._settings.ask_again_s or self._diverged(name)
            if lags and not session.receiving:
                self.ask(name)

    def repeat_beat(self) -> None:
        """Send the last heartbeats again with new timings. Call it only if nothing has changed since `beat`."""
        now = self._world.now()
        for name, session in list(self.sessions.items()):
            session.unanswered += 1
            if session.repeatable is None:
                self._send_heartbeat(session)
                continue
            peer = self._membership.peers[name]
            beat = replace(
                session.repeatable,
                sent=now,
                echo=peer.their_sent,
                wall_s=max(0.0, self._world.host_wall()),
                held_ms=round(1000 * (now - peer.beat_at)),
                round_trip_ms=max(1, round(1000 * self._membership.round_trip_s)),
            )
            session.send_heartbeat(beat, is_periodic=True)

    def _report_silent_peers(self) -> None:
        """Seek a relay to unresponsive members. Silence is counted in heartbeats sent, so our own pauses do not
        count.
        """
        for member in sorted(self._membership.others_in_play()):
            session = self.sessions.get(member.name)
            self._silent[member.name] = 0 if session is not None else self._silent[member.name] + 1
            missed = session.unanswered if session is not None else self._silent[member.name]
            if missed * self._settings.heartbeat_s >= self._settings.contact_window_s / 2:
                self.peer_silent.emit(member.name)

    def _has_lost_push(self, peer: Peer) -> bool:
        """Whether it has read more than we have of a replica whose link has ended. No takeover begins until we have."""
        others = self._membership.peers.values()
        return any(one.ended and one.metadata is not None and one.metadata.client in peer.behind for one in others)

    def _diverged(self, name: str) -> bool:
        """Equal state vectors with different digests: some deletion, or worse, is missing on one side."""
        peer = self._membership.peers[name]
        document = self._ledger.document
        differs = bool(peer.digest) and peer.digest != document.digest[:BEAT_DIGEST_BYTES]
        return differs and document.has_vector(peer.read)

    def announce(self) -> None:
        """Our view changed (and is on disk): tell everybody, with a heartbeat that makes it count."""
        for session in list(self.sessions.values()):
            self._announce(session, self._world.now())
            self._send_heartbeat(session)

    def _announce(self, session: PeerSession, now: float) -> bool:
        session.announced_at = now if session.send(self._announcement(session)) else -math.inf
        return session.announced_at == now

    def say_goodbye(self) -> None:
        """Tell the peers that this process will not act again. Later links repeat it: a replaced link loses frames."""
        self._has_said_goodbye = True
        self.tell(Bye())

    def tell(self, message: Bye | Want | Stalled) -> None:
        """Send a message to every linked peer."""
        for session in list(self.sessions.values()):
            session.send(message)

    def _announcement(self, to: PeerSession) -> Announce:
        addresses = tuple(
            sorted({session.metadata.address for session in self.sessions.values() if session is not to} - {""})
        )
        membership = self._membership
        settled = membership.settled_durably
        accused = membership.accused
        return Announce(
            view=membership.announced,
            settled=settled,
            leaving=membership.leaving,
            vouches=membership.vouches and settled,
            accused=accused,
            addresses=addresses,
        )

    def _send_heartbeat(self, session: PeerSession, *, is_periodic: bool = False) -> None:
        session.repeatable = None
        if session.announced_at == -math.inf and not self._announce(session, self._world.now()):
            return  # the queue is full: nothing may count under what we said before
        news, basis, first = self.anti_entropy.news(session)
        peer = self._membership.peers[session.link.peer.name]
        load = self.load.get()
        beat = Heartbeat(
            sent=self._world.now(),
            echo=peer.their_sent if not self._is_muted(peer.member) else -math.inf,
            view=self._membership.announced.number,
            digest=self._ledger.document.digest[:BEAT_DIGEST_BYTES],
            read=news,
            heard=peer.view.number if peer.view is not None and peer.member in self._membership.view.members else 0,
            free=load.free,
            refused=refusing(self._membership.peers.values()),
            wall_s=max(0.0, self._world.host_wall()),
            basis=basis,
            first=first,
            throttled=tuple(sorted(load.throttled)),
            disk=int(self.disk.get().disk_level),
            condition=int(self._membership.condition) | (OVERLOADED if self._membership.is_overloaded else 0),
            held_ms=round(1000 * (self._world.now() - peer.beat_at)) if peer.beat_at > -math.inf else 0,
            round_trip_ms=max(1, round(1000 * self._membership.round_trip_s)),
        )
        if session.send_heartbeat(beat, is_periodic=is_periodic):
            self.anti_entropy.told(session, news)
            if not news and not first and beat.echo > -math.inf:
                session.repeatable = beat

    def _refuse(self, session: PeerSession, reason: str) -> None:
        """Bytes that no correct replica sends: count, say so, and drop the link. Anti-entropy starts over."""
        self.counts["refused"] += 1
        self._tell_operator(f"refused a message of {session.link.peer.name}: {reason}")
        session.link.close(goodbye=False)
