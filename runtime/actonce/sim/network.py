"""A simulated network: links with delay, partitions that hold frames back, and link ends delivered in order.

By itself, the end of a cut delivers the held frames at once and for free. That tests how replicas take stale frames,
but no network heals so fast. To measure a heal, use `Network.reconnect` or `SimLink.retransmit`.
"""

from __future__ import annotations

import asyncio  # noqa: TID251 - runs on the simulator's loop, in virtual time
import math
import random  # noqa: TID251 - draws only from seeded generators
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field

from actonce.core.world import Broker
from actonce.sim.process import Process
from actonce_transports import End, Identity, Reach, Receiver

CONNECT_TIMEOUT_S = 1.0
REDIAL_S = (0.01, 0.05, 0.1, 0.2, 0.5, 1.0)
RETRANSMIT_S = (0.2, 0.4)
QUEUE_BYTES_MAX = 8 * 1024 * 1024
RESTART_S_MIN = 0.002
"""No real process is replaced faster than this. So mere jitter cannot bring its successor's handshake to a peer before
the end of its own link. A lost packet, a slow link or a partition still can."""


@dataclass(slots=True)
class Network:
    """All links of one simulation. Delays are seconds, drawn per frame; a link keeps its order."""

    rng: random.Random
    delay_s: tuple[float, float] = (0.0002, 0.002)
    loop: asyncio.AbstractEventLoop = field(default_factory=asyncio.get_running_loop)
    hosts: dict[str, SimTransport] = field(default_factory=dict)
    cuts: set[tuple[str, str]] = field(default_factory=set)
    """(from, to) names between which nothing arrives; what is sent waits, as in a TCP socket."""
    held: dict[tuple[str, str], list[Callable[[], None]]] = field(default_factory=dict)
    slow_s: dict[frozenset[str], float] = field(default_factory=dict)
    """Further delay between two names."""
    slow_peers_s: dict[str, float] = field(default_factory=dict)
    """Further delay from and to one name."""
    loss: float = 0.0
    """Share of frames that a packet loss holds up for a retransmission, and with them all that follow."""
    reset: float = 0.5
    """Share of kills that reset connections and lose the tail of what was under way (as when data was unread)."""
    bytes_per_s: float = math.inf
    """What one direction of a link carries."""
    frames: int = 0
    linked: Callable[[Process, Process, bool], None] = lambda one, other, up: None
    """Told when two processes get connected, and when one side of their connection ends."""
    inspect: Callable[[Process, bytes], None] = lambda process, frame: None
    """Sees every frame that a process sends."""
    broker_of: Callable[[str], Broker | None] = lambda name: None
    unsubscribed: set[str] = field(default_factory=set)
    """Names that the broker has disconnected. It tells the others that nobody listens there."""

    def cut(self, *sides: set[str]) -> None:
        """Partition into these sides, both ways."""
        for here in sides:
            for there in sides:
                if here is not there:
                    self.cuts |= {(a, b) for a in here for b in there}

    def heal(self) -> None:
        """End all partitions and deliver the held frames."""
        for source, target in sorted(self.cuts):
            self.uncut(source, target)

    def drop(self, one: str, other: str) -> None:
        """The connection between the two breaks, if there is one."""
        link = self.hosts[one].links.get(other) if one in self.hosts else None
        if link is not None:
            link.broken()
            link.other.broken()

    def uncut(self, source: str, target: str) -> None:
        """This direction works again; what was held arrives, in order."""
        self.cuts.discard((source, target))
        for arrive in self.held.pop((source, target), []):
            arrive()

    def reconnect(self, one: str, other: str) -> None:
        """Replace the link between two live processes after one round trip. All frames on the old link are lost.

        As in the real transport, neither side is told until the new link is up.
        """
        for here, there in ((one, other), (other, one)):
            if (link := self.hosts[here].links.get(there)) is not None:
                link.stall()
        dialer, target = self.hosts[one], self.hosts[other]
        handshake_s = self.delay(one, other) + self.delay(other, one)
        dialer.world.call_later(handshake_s, lambda: dialer.link_to(other, target))

    def carry(self, source: str, target: str, at: float, arrive: Callable[[], None]) -> None:
        """Run `arrive` at time `at`, or once the partition from `source` to `target` ends."""

        def land() -> None:
            if (source, target) in self.cuts:
                self.held.setdefault((source, target), []).append(arrive)
            else:
                arrive()

        self.loop.call_at(at, land)

    def delay(self, one: str, other: str) -> float:
        """Of one frame, or one packet of a handshake."""
        lost_s = self.rng.uniform(*RETRANSMIT_S) if self.loss and self.rng.random() < self.loss else 0.0
        slow_s = self.slow_peers_s.get(one, 0.0) + self.slow_peers_s.get(other, 0.0)
        return self.rng.uniform(*self.delay_s) + self.slow_s.get(frozenset((one, other)), 0.0) + slow_s + lost_s


class SimLink:
    """One side of a link."""

    host = ""

    def __init__(self, network: Network, transport: SimTransport, peer: Identity, address: str) -> None:
        self.network = network
        self.transport = transport
        self.peer = peer
        self.address = address
        self.dialed = bool(address)
        self.other: SimLink
        self.open = True
        self.queued_bytes = 0
        self.eof_at = -math.inf
        """When the other side learns that this side's process was killed."""
        self._last_arrival = 0.0
        self._is_stalled = False
        self._in_flight: deque[tuple[Callable[[], None], int]] = deque()
        """For each frame under way, the call that delivers it and its size."""

    def send(self, frame: bytes) -> bool:
        world = self.transport.world
        if not self.open or world.dead or self.queued_bytes + len(frame) > QUEUE_BYTES_MAX:
            return False
        world.point()
        self.network.frames += 1
        self.network.inspect(world, frame)
        self.queued_bytes += len(frame)
        self._carry(lambda: self._arrive(frame), len(frame))
        return True

    def close(self, goodbye: bool = True) -> None:
        if self.open:
            self.end(End.CLOSED)
            self._carry(lambda: self.other.end(End.CLOSED if goodbye else End.EOF))

    def end(self, how: End) -> None:
        """This side is told that the link is over, once."""
        if self.open:
            self.open = False
            self.network.linked(self.transport.world, self.other.transport.world, False)
            self.transport.links.pop(self.peer.name, None)
            self.transport.world.guard(lambda: self.transport.receiver.link_down(self, how))
            self.transport.redial()

    def killed(self) -> None:
        """This side's process is gone: the kernel still delivers what was sent, or resets and loses its tail."""
        self.open = False
        network = self.network
        if self._in_flight and network.rng.random() < network.reset:
            for _ in range(network.rng.randint(1, len(self._in_flight))):
                self._in_flight.pop()
        self._carry(lambda: self.other.end(End.EOF))
        self.eof_at = self._last_arrival

    def broken(self) -> None:
        """The connection breaks: what is under way is lost."""
        self._in_flight.clear()
        self.end(End.EOF)

    def stall(self) -> None:
        """Lose what is under way, and all that is sent from now on. The link stays open."""
        self._in_flight.clear()
        self._is_stalled = True

    def retransmit(self) -> list[int]:
        """Lose what is under way and send it again, with its full delay. Returns the sizes of those frames."""
        lost = list(self._in_flight)
        self._in_flight.clear()  # the arrivals that are already scheduled find this queue empty
        self._in_flight = deque()
        self._last_arrival = 0.0
        for arrive, size in lost:
            self._carry(arrive, size)
        return [size for _, size in lost]

    def _arrive(self, frame: bytes) -> None:
        self.queued_bytes -= len(frame)
        other = self.other
        other.transport.world.guard(lambda: other.deliver(frame))

    def deliver(self, frame: bytes) -> None:
        if self.open:
            self.transport.receiver.frame(self, frame)

    def _carry(self, arrive: Callable[[], None], size: int = 0) -> None:
        if self._is_stalled:
            return
        # Never before what was sent earlier; equal times keep their order in asyncio's heap only by luck.
        here = self.transport.name
        there = self.other.transport.name
        at = max(self.network.loop.time() + self.network.delay(here, there), self._last_arrival + 1e-7)
        at += size / self.network.bytes_per_s
        self._last_arrival = at
        in_flight = self._in_flight
        in_flight.append((arrive, size))

        def land() -> None:
            if in_flight:  # or else it was lost
                deliver, _ = in_flight.popleft()
                deliver()

        self.network.carry(here, there, at, land)


class SimTransport:
    """`Transport` of one simulated process."""

    def __init__(self, network: Network, world: Process, name: str) -> None:
        self.network = network
        self.world = world
        self.name = name
        self.address = name
        self.links: dict[str, SimLink] = {}
        self._dialing: dict[str, int] = {}
        self._turns: dict[str, int] = {}
        self.receiver: Receiver
        self.me: Identity

    async def start(self, me: Identity, receiver: Receiver) -> None:
        self.begin(me, receiver)

    def begin(self, me: Identity, receiver: Receiver) -> None:
        self.me = me
        self.receiver = receiver
        self.network.hosts[self.name] = self

    def dial(self, address: str) -> None:
        if address not in self._dialing and address != self.name:
            self._dialing[address] = 0
            self._attempt(address)

    def undial(self, address: str) -> None:
        self._dialing.pop(address, None)

    @property
    def dialing(self) -> set[str]:
        """Addresses at which it looks for somebody."""
        return set(self._dialing)

    def redial(self) -> None:
        for address in list(self._dialing):
            self._dialing[address] = 0
            self._later(REDIAL_S[0], address)

    def probe(self, address: str, done: Callable[[Reach], None]) -> None:
        self._connect(address, done)

    async def stop(self) -> None:
        for link in list(self.links.values()):
            link.close()
        self.network.hosts.pop(self.name, None)

    def kill(self) -> None:
        """As kill -9."""
        for link in list(self.links.values()):
            link.killed()
        self.links.clear()
        if self.network.hosts.get(self.name) is self:
            del self.network.hosts[self.name]

    def _connect(self, address: str, done: Callable[[Reach], None]) -> None:
        """A bare connection: there and back, or a timeout."""
        here = self.name
        loop = self.network.loop
        if address in self.network.unsubscribed and here not in self.network.unsubscribed and address not in self.links:
            loop.call_later(self.network.delay(here, here), lambda: self.world.guard(lambda: done(Reach.REFUSED)))
            return
        if (here, address) in self.network.cuts or (address, here) in self.network.cuts:
            loop.call_later(CONNECT_TIMEOUT_S, lambda: self.world.guard(lambda: done(Reach.SILENT)))
            return
        reach = Reach.OPEN if address in self.network.hosts else Reach.REFUSED
        delay = self.network.delay(here, address) + self.network.delay(here, address)
        loop.call_later(delay, lambda: self.world.guard(lambda: done(reach)))

    def _attempt(self, address: str) -> None:
        if address in self._dialing and address not in self.links:
            self._connect(address, lambda reach: self._connected(address, reach))

    def _later(self, delay_s: float, address: str) -> None:
        """The next attempt; only the latest that was asked for counts."""
        turn = self._turns[address] = self._turns.get(address, 0) + 1

        def attempt() -> None:
            if self._turns[address] == turn:
                self._attempt(address)

        self.network.loop.call_later(delay_s, lambda: self.world.guard(attempt))

    def _connected(self, address: str, reach: Reach) -> None:
        if address not in self._dialing or address in self.links:
            return
        target = self.network.hosts.get(address)
        if reach is not Reach.OPEN or target is None or target.world.paused:
            tries = self._dialing[address] = self._dialing[address] + 1
            self.receiver.dial_failed(address, reach if reach is not Reach.OPEN else Reach.SILENT, "no answer")
            self._later(REDIAL_S[min(tries, len(REDIAL_S) - 1)] * self.network.rng.uniform(0.5, 1.0), address)
            return
        earlier_link = target.links.get(self.name)
        if earlier_link is not None and 0 <= earlier_link.other.eof_at - self.network.loop.time() < RESTART_S_MIN:
            self.world.call_later(RESTART_S_MIN, lambda: self._connected(address, reach))
            return
        reason = target.receiver.accept(self.me, False) or self.receiver.accept(target.me, True)
        if reason is not None:
            self.receiver.dial_failed(address, Reach.DENIED, reason)
            self._later(REDIAL_S[-1], address)
            return
        self._dialing[address] = 0
        self.link_to(address, target)

    def link_to(self, address: str, target: SimTransport) -> None:
        """Bring up a link to the transport at this address, in place of any earlier link."""
        for side, name in ((self, address), (target, self.name)):
            old = side.links.get(name)
            if old is not None:
                old.end(End.REPLACED)
        mine = SimLink(self.network, self, target.me, address)
        theirs = SimLink(self.network, target, self.me, "")
        mine.other = theirs
        theirs.other = mine
        self.links[address] = mine
        target.links[self.name] = theirs
        self.network.linked(self.world, target.world, True)
        target.world.guard(lambda: target.receiver.link_up(theirs))
        self.receiver.link_up(mine)
