"""Links and what flows over them: eager push, acknowledgement, anti-entropy, heartbeats.

Every local update is pushed to every linked peer the moment it is on disk (full mesh). What a push missed - a full
queue, a link that came up later, a gap - is asked for (`comparing`): on every new link, whenever a heartbeat shows
that a peer has read more than we have for longer than a moment, and when two equal state vectors show different
digests. Anti-entropy is part of correctness here, not an optimisation: pycrdt must never be given an update that
starts beyond what it knows, so such a push is refused and asked for again.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from typing import Protocol

from actonce.core.errors import ActonceError, MessageInvalid, ReplicaFailed
from actonce.core.events import Event, Port
from actonce.core.ownership import Member
from actonce.core.settings import Settings
from actonce.core.world import World
from actonce.mesh.anti_entropy import AntiEntropy
from actonce.mesh.discovery import Discovery
from actonce.mesh.membership import Membership
from actonce.mesh.peer_metadata import PeerMetadata
from actonce.mesh.peers import Peer, refusing
from actonce.mesh.session import PeerSession, brief, frames
from actonce.mesh.state_transfer import StateTransfer
from actonce.mesh.text_sync import TextSync
from actonce.mesh.texts import Texts
from actonce.mesh.wire.anti_entropy_messages import Rows, Sums
from actonce.mesh.wire.messages import (
    BEAT_DIGEST_BYTES,
    Ack,
    Announce,
    Ask,
    Bye,
    Chunk,
    Edit,
    Heartbeat,
    Kept,
    Message,
    Push,
    TextAsk,
    TextDigest,
    Want,
)
from actonce.mesh.wire.transfer_messages import Offer, Part, Take
from actonce.storage.ledger import Ledger
from actonce_crdt import DocumentPoisoned, UpdateGap, UpdateInvalid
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
        about: PeerMetadata,
        ledger: Ledger,
        membership: Membership,
        texts: Texts,
        *,
        note: Callable[[str], None],
    ) -> None:
        self._world, self._settings, self._about = world, settings, about
        self._ledger, self._membership = ledger, membership
        self._note = note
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
        self.load: Port[LoadSource] = Port()
        self._heartbeat_filters: list[HeartbeatFilter] = []
        self._silent: Counter[str] = Counter()
        """Heartbeats for which there was no link to a replica in play."""
        self.sessions: dict[str, PeerSession] = {}
        self.counts: Counter[str] = Counter()
        """Traffic since the start: frames and bytes sent, updates refused, gaps, asks, overflows."""
        self._acks: dict[str, None] = {}
        self.discovery = Discovery(world, membership, about.address)
        self._kept: dict[int, int] = {}
        self.transfer = StateTransfer(
            *(world, settings, ledger), send=self._send, refuse=self._refuse, arrived=self._arrived, note=note
        )
        self.anti_entropy = AntiEntropy(world, settings, ledger, self.transfer, self._stated)
        self.text_sync = TextSync(world, settings, ledger, texts, self.transfer)

    def add_heartbeat_filter(self, heartbeat_filter: HeartbeatFilter) -> None:
        """Ask this filter, after the existing ones, before a peer's heartbeat is echoed."""
        self._heartbeat_filters.append(heartbeat_filter)

    def _is_muted(self, member: Member) -> bool:
        return any(heartbeat_filter.mutes(member) for heartbeat_filter in self._heartbeat_filters)

    # The transport's receiver

    def accept(self, peer: Identity, dialed: bool) -> str | None:
        """Refuse strangers and doubles with a sentence for their user."""
        try:
            about = self._about.meet(self._membership.me.name, peer)
        except MessageInvalid as error:
            return str(error)
        known, view = self._membership.peers.get(peer.name), self._membership.view
        if known is None:
            return None
        return known.refusal_reason(
            about, live=peer.name in self.sessions or known.member in view.members | view.lingering
        )

    def link_up(self, link: Link) -> None:
        """A new link, perhaps in place of an old one: say who we hold to be live, and ask for all that we lack."""
        line = PeerSession(self._world, link, PeerMetadata.of(link), self.counts, self._is_live)
        known = self._membership.peers.get(link.peer.name)
        if known is not None and known.member.incarnation > line.metadata.incarnation:
            link.close()  # it was on its way when its process ended; the next one is here already
            return
        self._membership.observe_clock(self._world.now())
        before = known.metadata if known is not None else None
        self._membership.met(link.peer.name, line.metadata)
        if before is not None:
            self.discovery.moved(before.address, line.metadata.address)
        self.discovery.named([line.metadata.address])
        self.sessions[link.peer.name] = line
        self._announce(line, self._world.now())
        self._send_heartbeat(line)
        self.ask(link.peer.name)
        self.text_sync.link_up(line)

    def _is_live(self, line: PeerSession) -> bool:
        return self.sessions.get(line.name) is line

    def _send(self, line: PeerSession, message: Message) -> bool:
        return self._is_live(line) and line.send(message)

    def link_down(self, link: Link, end: End) -> None:
        """A link ended. Only reading it to its end says anything about the peer's life."""
        name = link.peer.name
        line = self.sessions.get(name)
        if line is None or line.link is not link:
            return
        del self.sessions[name]
        self.anti_entropy.link_down(line)
        self.text_sync.link_down(line)
        self._membership.lost(name, ended=end is End.EOF)
        if end in (End.EOF, End.LOST):  # the latter, too, when a relay has lost it: only a proof counts then
            # Not the address at which we see it: a router that refuses connections there proves nothing.
            self.link_ended.emit(PeerMetadata.decode(link.peer.about), name)

    def dial_failed(self, address: str, reach: Reach, reason: str) -> None:
        """Only a denial needs the user; the rest is tried again by the transport."""
        if reach is Reach.DENIED:
            self.denied.emit(address, reason)
        elif reach is Reach.REFUSED:
            for line in self.sessions.values():
                if line.link.host and line.metadata.address == address:  # one by a relay may be over by now
                    self._membership.peers[line.name].hidden = True

    def frame(self, link: Link, data: bytes) -> None:
        """One message of a peer."""
        line = self.sessions.get(link.peer.name)
        if line is None or line.link is not link:
            return
        self._membership.observe_clock(self._world.now())
        try:
            message = line.receive(data)
        except MessageInvalid as error:
            self._refuse(line, str(error))
            return
        if message is None:
            self._membership.hear(link.peer.name)
        else:
            self._take(link.peer.name, line, message)

    def _take(self, name: str, line: PeerSession, message: Message) -> None:
        membership, now = self._membership, self._world.now()
        match message:
            case Heartbeat():
                peer = membership.hear(name)
                first, answered = peer.their_sent == -math.inf, peer.echoed
                peer.summary_pending = self.anti_entropy.heard(line, message.basis, message.first)
                if peer.summary_pending and not message.basis and not line.missed:
                    line.missed, line.asked_at = True, -math.inf  # at once: nobody may act meanwhile
                    self.ask(name)
                membership.heartbeat(name, message, self._ledger.reach, now)
                if peer.echoed > answered:
                    line.unanswered = 0
                if first:
                    self._send_heartbeat(line)
                self._has_read(peer)
            case Announce():
                membership.announce(name, message)
                self.view_announced.emit()  # before we answer: whoever removed us acts on that answer
                self.discovery.named(message.addresses)
                self._send_heartbeat(line)
                self.contacted.emit()
            case Push(update):
                membership.hear(name)
                self._integrate(name, line, update)
            case Edit(update, text):
                membership.hear(name)
                self._integrate(name, line, update, text)
            case TextAsk(state_vector):
                membership.hear(name)
                self.text_sync.answer(line, state_vector)
            case TextDigest(digest):
                membership.hear(name)
                self.text_sync.digest(line, digest)
            case Ack(clock):
                peer = membership.hear(name)
                peer.has_read({self._about.client: clock}, self._ledger.reach, now)
                self._has_read(peer)
            case Kept(clock):
                peer = membership.hear(name)
                peer.kept = max(peer.kept, clock)
                self.contacted.emit()
            case Ask(state_vector):
                membership.hear(name)
                self.transfer.asked(line, state_vector)
            case Offer() | Take() | Part():
                membership.hear(name)
                self.transfer.take(line, message)
            case Sums() | Rows():
                membership.hear(name)
                self.anti_entropy.take(line, message)
            case Bye():
                membership.died(membership.hear(name).member, "it said goodbye")
                self.contacted.emit()
            case Want():
                membership.hear(name)
                self.want_received.emit(name, message)
            case Chunk():
                self._refuse(line, "a chunk inside a chunk")
            case _:
                self._refuse(line, "a message for followers on a link of members")

    def _has_read(self, peer: Peer) -> None:
        """A peer said what it has read. If it is more of ours than we wrote, we are an older copy of this process: what
        we write now would seem to have been read."""
        if self._about.client in peer.behind:
            why = f"{peer.member.name} holds entries of this process that it does not know: its machine was set back"
            self.failed.emit(ReplicaFailed(f"{why}; move its --data folder aside, and start it with --join"))
        self.contacted.emit()

    # Document

    def push(self, update: bytes) -> None:
        """Send an update, which is on disk, to every linked peer. A peer with a full queue will ask for it."""
        parts = frames(brief(self.text_sync.texts.message(update), self._about.client))
        for line in self.sessions.values():
            line.send_frames(parts)

    def ask(self, name: str) -> None:
        """Ask a peer for all that we lack, unless we just did."""
        line, now = self.sessions[name], self._world.now()
        if now - line.asked_at >= self._settings.ask_again_s and not self.transfer.busy:
            line.asked_at = now
            self.counts["asks"] += 1
            self.anti_entropy.ask(line)

    def _arrived(self, line: PeerSession, message: Message) -> None:
        self._take(line.name, line, message)
        for other in list(self.sessions.values()):
            other.asked_at = -math.inf  # what was written meanwhile
            self.ask(other.name)

    def _stated(self, line: PeerSession, equal: dict[int, int], rest: Mapping[int, int]) -> None:
        peer = self._membership.hear(line.name)
        peer.summary_pending = self.anti_entropy.owes(line)
        peer.stated(equal, rest, self._ledger.reach, self._world.now())
        self._has_read(peer)

    def _integrate(self, name: str, line: PeerSession, update: bytes, text: bytes = b"") -> None:
        try:
            if text:
                self.text_sync.texts.integrate(update, text)
            else:
                self._ledger.integrate(update)
        except UpdateGap:
            self.counts["gaps"] += 1
            if not line.receiving:  # else what is missing is just coming in
                self.ask(name)
            if text:
                self.text_sync.ask(line)
            return
        except UpdateInvalid as error:
            self._refuse(line, str(error))
            return
        except DocumentPoisoned as error:
            self.failed.emit(ReplicaFailed(f"{error}; start the replica again: it rebuilds from its journal"))
            return
        if not self._acks:
            self._world.call_soon(self._send_acks)
        self._acks[name] = None

    def _send_acks(self) -> None:
        acks, self._acks = self._acks, {}
        for name in acks:
            if (line := self.sessions.get(name)) is not None:
                line.send(Ack(self._ledger.document.clock_of(line.metadata.client)))

    def tell_kept(self, vector: Mapping[int, int]) -> None:
        """These clocks are on our disk, too: every replica is told of its own, once on each link."""
        self._kept.update(vector)
        for line in list(self.sessions.values()):
            if (clock := self._kept.get(line.metadata.client, 0)) > line.kept and line.send(Kept(clock)):
                line.kept = clock

    # Heartbeats and views

    def beat(self) -> None:
        """A heartbeat to every linked peer, and a look at who lags."""
        self._look_for_ways()
        self.tell_kept({})
        for name, line in list(self.sessions.items()):
            line.unanswered += 1
            peer, now = self._membership.peers[name], self._world.now()
            missed = peer.has_heard < self._membership.announced.number
            if missed and now - line.announced_at >= self._settings.ask_again_s:
                self._announce(line, now)  # a relay may have died with it
            self._send_heartbeat(line)
            self.text_sync.beat(line)
            lags = now - peer.behind_since >= self._settings.ask_again_s or self._diverged(name)
            if lags and not line.receiving:
                self.ask(name)

    def _look_for_ways(self) -> None:
        """Counted in our own heartbeats, not in time: one that we did not send for being stopped was not answered."""
        for member in sorted(self._membership.in_play() - {self._membership.me}):
            line = self.sessions.get(member.name)
            self._silent[member.name] = 0 if line is not None else self._silent[member.name] + 1
            missed = line.unanswered if line is not None else self._silent[member.name]
            if missed * self._settings.heartbeat_s >= self._settings.contact_window_s / 2:
                self.peer_silent.emit(member.name)

    def _diverged(self, name: str) -> bool:
        """Equal state vectors with different digests: some deletion, or worse, is missing on one side."""
        peer = self._membership.peers[name]
        document = self._ledger.document
        differs = bool(peer.digest) and peer.digest != document.digest[:BEAT_DIGEST_BYTES]
        return differs and document.has_vector(peer.read)

    def announce(self) -> None:
        """Our view changed (and is on disk): tell everybody, with a heartbeat that makes it count."""
        for line in list(self.sessions.values()):
            self._announce(line, self._world.now())
            self._send_heartbeat(line)

    def _announce(self, line: PeerSession, now: float) -> bool:
        line.announced_at = now if line.send(self._announcement(line)) else -math.inf
        return line.announced_at == now

    def tell(self, word: Bye | Want) -> None:
        """Every linked peer."""
        for line in list(self.sessions.values()):
            line.send(word)

    def _announcement(self, to: PeerSession) -> Announce:
        addresses = tuple(sorted({line.metadata.address for line in self.sessions.values() if line is not to} - {""}))
        membership = self._membership
        settled, accused = membership.settled_durably, membership.accused
        return Announce(
            *(membership.announced, settled, membership.leaving, membership.vouches and settled, accused, addresses)
        )

    def _send_heartbeat(self, line: PeerSession) -> None:
        if line.announced_at == -math.inf and not self._announce(line, self._world.now()):
            return  # the queue is full: nothing may count under what we said before
        news, basis, first = self.anti_entropy.news(line)
        peer = self._membership.peers[line.link.peer.name]
        load = self.load.get()
        beat = Heartbeat(
            self._world.now(),
            peer.their_sent if not self._is_muted(peer.member) else -math.inf,
            self._membership.announced.number,
            self._ledger.document.digest[:BEAT_DIGEST_BYTES],
            news,
            peer.view.number if peer.view is not None and peer.member in self._membership.view.members else 0,
            load.free,
            refusing(self._membership.peers.values()),
            max(0.0, self._world.wall()),
            *(basis, first, tuple(sorted(load.throttled))),
        )
        if line.send(beat):
            self.anti_entropy.told(line, news)

    def _refuse(self, line: PeerSession, reason: str) -> None:
        """Bytes that no correct replica sends: count, say so, and drop the link. Anti-entropy starts over."""
        self.counts["refused"] += 1
        self._note(f"refused a message of {line.link.peer.name}: {reason}")
        line.link.close(goodbye=False)
