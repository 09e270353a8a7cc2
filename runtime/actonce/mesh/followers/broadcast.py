"""Epidemic broadcast trees over the overlay: which neighbours get updates and which only announcements. Pure.

After Plumtree (Leitao, Pereira, Rodrigues: "Epidemic Broadcast Trees", SRDS 2007). A new neighbour is *eager* and is
sent every update. One that sends a duplicate is pruned and becomes *lazy*: it only announces what it has, in one
message per `lazy_s`. Entries that are announced but do not arrive within `graft_s` are requested from a neighbour that
has them, which becomes eager again. The eager links thus form a tree, and the lazy links repair it.

Differences from the paper:

- With several writers, a replica could prune two neighbours at once for different updates, or prune one while another
  prunes it, and receive nothing until a lazy announcement. So a replica never prunes its last feeding neighbour, and
  grafts another at once if it loses that one.
- The state vector describes a document of logs, so nothing is stored per message. An announcement says "below this
  clock of that client", and a graft is answered with everything the requester lacks.
- Removals have no clock and cannot be announced. They show in the digest sent with each pulse; if it keeps differing,
  one side requests the difference.

Nothing here is needed for safety: a lost, late, duplicated or forged message only costs messages. The module has no
clock, links or document. The caller passes the time and its state vector, and each call returns what to send to whom.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from enum import Enum, auto
from itertools import islice

from actonce.mesh.wire.overlay_messages import CLAIMS_MAX

GRAFTS_MAX = 8
"""Times that a claim is asked for before it counts as wrong."""

DIFFERS_MAX = 5
"""Pulses with another digest after which even a document that keeps changing is compared."""


class Act(Enum):
    """A request to send to a neighbour."""

    PRUNE = auto()
    GRAFT = auto()
    """Ask for what we lack, and for all that is new."""
    ASK = auto()
    """Ask for what we lack."""


@dataclass(frozen=True, slots=True)
class Pace:
    """Broadcast timing, in seconds."""

    lazy_s: float = 0.25
    """Between two messages that say what we have."""
    graft_s: float = 0.5
    """How long the tree may take for what a lazy neighbour has already."""
    ask_s: float = 1.0
    """How long an answer may take before somebody else is asked."""


@dataclass(slots=True)
class NeighbourState:
    """The broadcast state of one neighbour."""

    eager: bool = True
    feeds: bool = True
    """It sends us every update, as far as we know."""
    fed_at: float = -math.inf
    """When it last sent us something new."""
    told: dict[int, int] = field(default_factory=dict)
    """What it knows that we have."""
    claims: dict[int, int] = field(default_factory=dict)
    """What it has beyond what we had when it said so."""
    asked_at: float = -math.inf
    differs: int = 0
    """Pulses in a row with another digest than ours."""
    ours: bytes = b""
    """Our own digest at its pulse before."""
    wanted: bool = False
    """Has something that we lack, by its digest or by a gap."""


@dataclass(slots=True)
class Missing:
    """Entries of one client that a neighbour announced and we lack."""

    clock: int
    since: float
    grafts: int = 0


@dataclass(slots=True)
class Broadcast:
    """The tree as one replica sees it. `mine` is always our state vector."""

    pace: Pace = field(default_factory=Pace)
    root: bool = False
    """Updates come to us in other ways: nobody needs to feed us."""
    neighbours: dict[str, NeighbourState] = field(default_factory=dict)
    missing: dict[int, Missing] = field(default_factory=dict)
    _news: dict[int, None] = field(default_factory=dict)
    """Clients that grew since the lazy neighbours were told."""
    _told_at: float = -math.inf
    _asked: str = ""
    _asked_at: float = -math.inf

    # Neighbours

    def up(self, name: str) -> None:
        """A new neighbour: eager until one of us finds that it need not be."""
        self.neighbours[name] = NeighbourState()

    def down(self, name: str) -> None:
        """It is none any more. Its claims go with it."""
        self.neighbours.pop(name, None)

    @property
    def eager(self) -> list[str]:
        """Names of those to whom every update is sent."""
        return [name for name, neighbour in self.neighbours.items() if neighbour.eager]

    # What we hold

    def grew(self, clients: Iterable[int], mine: Mapping[int, int], source: str | None) -> list[str]:
        """We hold more of these clients, by an update of `source` (None: it did not come over the overlay).

        Returns whom to send the same update.
        """
        for client in clients:
            self._news[client] = None
            missing = self.missing.get(client)
            if missing is not None and mine.get(client, 0) >= missing.clock:
                del self.missing[client]
            if source in self.neighbours:
                self._remember_clock(self.neighbours[source].told, client, mine.get(client, 0))
        return [name for name, neighbour in self.neighbours.items() if neighbour.eager and name != source]

    # Messages from neighbours

    def pushed(self, name: str, *, fresh: bool, now: float, mine: Mapping[int, int]) -> list[tuple[str, Act]]:
        """An update of this neighbour was taken in; `fresh` if it brought anything."""
        neighbour = self.neighbours.get(name)
        if neighbour is None:
            return []
        answered = now - neighbour.asked_at < self.pace.ask_s
        if name == self._asked:
            self._asked = ""
        if fresh:
            neighbour.fed_at = now
            neighbour.eager = neighbour.eager or neighbour.feeds
        elif neighbour.eager and not answered and (self.root or self._fed_without(name)):
            self._make_lazy(neighbour, mine)
            return [(name, Act.PRUNE)]
        return []

    def _fed_without(self, name: str) -> bool:
        """Whether another one feeds us. Two that are pruned at once, for what each was late with, would leave none."""
        return any(neighbour.feeds for other, neighbour in self.neighbours.items() if other != name)

    def gap(self, name: str, now: float) -> list[tuple[str, Act]]:
        """An update of this neighbour starts beyond what we hold."""
        if name in self.neighbours:
            self.neighbours[name].wanted = True
        return self._ask(now)

    def have(self, name: str, clocks: Mapping[int, int], now: float, mine: Mapping[int, int]) -> None:
        """This neighbour says what it holds."""
        neighbour = self.neighbours.get(name)
        if neighbour is None:
            return
        for client, clock in clocks.items():
            self._remember_clock(neighbour.told, client, clock)
            if clock > mine.get(client, 0):
                self._remember_clock(neighbour.claims, client, clock)
                missing = self.missing.get(client)
                if missing is not None:
                    missing.clock = max(missing.clock, clock)
                elif len(self.missing) < CLAIMS_MAX:
                    self.missing[client] = Missing(clock, now)

    def graft(self, name: str) -> None:
        """This neighbour wants every update."""
        if name in self.neighbours:
            self.neighbours[name].eager = True

    def prune(self, name: str, now: float, mine: Mapping[int, int]) -> list[tuple[str, Act]]:
        """This neighbour gets updates from somebody else, and sends us none from now on. If it was the last that fed
        us, another one has to."""
        if name not in self.neighbours:
            return []
        self._make_lazy(self.neighbours[name], mine)
        others = [other for other in self.neighbours if other != name]
        if self.root or not others or any(neighbour.feeds for neighbour in self.neighbours.values()):
            return []
        return self._feed_by(max(others, key=lambda other: (self.neighbours[other].fed_at, other)), now)

    def _feed_by(self, name: str, now: float) -> list[tuple[str, Act]]:
        neighbour = self.neighbours[name]
        neighbour.asked_at = now
        neighbour.eager = True
        neighbour.feeds = True
        return [(name, Act.GRAFT)]

    def pulse(self, name: str, digest: bytes, ours: bytes, now: float) -> list[tuple[str, Act]]:
        """Compare a neighbour's digest with `ours`.

        On a new link a difference triggers a sync at once. Later it may only be an update in flight, so it triggers one
        when it persists while our own document is unchanged.
        """
        neighbour = self.neighbours.get(name)
        if neighbour is None:
            return []
        still = ours == neighbour.ours
        neighbour.ours = ours
        first = neighbour.differs == 0 and not neighbour.told and neighbour.asked_at == -math.inf
        neighbour.differs = neighbour.differs + 1 if digest != ours else 0
        neighbour.wanted = bool(neighbour.differs) and (
            neighbour.wanted or first or (still and neighbour.differs > 1) or neighbour.differs >= DIFFERS_MAX
        )
        return self._ask(now)

    # Time

    def tick(
        self, now: float, mine: Mapping[int, int], *, busy: bool = False
    ) -> tuple[list[tuple[str, Act]], dict[str, dict[int, int]]]:
        """Advance timers; call a few times per `lazy_s`.

        With `busy`, a large answer is arriving and nothing is requested. Return the requests to send, and the clocks to
        announce to each neighbour.
        """
        return (self._ask(now) or self._graft(now, mine) if not busy else []), self._tell(now, mine)

    def _tell(self, now: float, mine: Mapping[int, int]) -> dict[str, dict[int, int]]:
        if not self._news or now - self._told_at < self.pace.lazy_s:
            return {}
        news = self._news
        self._news = {}
        self._told_at = now
        announcements: dict[str, dict[int, int]] = {}
        for name, neighbour in self.neighbours.items():
            if neighbour.eager:
                continue
            grown = (client for client in news if mine.get(client, 0) > neighbour.told.get(client, 0))
            fresh = {client: mine[client] for client in islice(grown, CLAIMS_MAX)}
            if fresh:
                neighbour.told.update(fresh)
                announcements[name] = fresh
        return announcements

    def _graft(self, now: float, mine: Mapping[int, int]) -> list[tuple[str, Act]]:
        overdue = [client for client, one in self.missing.items() if now - one.since >= self.pace.graft_s]
        counts: dict[str, int] = {}
        for client in overdue:
            have = mine.get(client, 0)
            names = [name for name, neighbour in self.neighbours.items() if neighbour.claims.get(client, 0) > have]
            if not names or self.missing[client].grafts >= GRAFTS_MAX:
                self._forget(client)
                continue
            for name in names:
                counts[name] = counts.get(name, 0) + 1
        if not counts:
            return []
        name = min(counts, key=lambda name: (self.neighbours[name].asked_at, -counts[name], name))
        for client in overdue:
            if client in self.missing:
                self.missing[client].since = now
                self.missing[client].grafts += 1
        return self._feed_by(name, now)

    def _ask(self, now: float) -> list[tuple[str, Act]]:
        """One question at a time: its answer is all that we lack."""
        wanted = [name for name, neighbour in self.neighbours.items() if neighbour.wanted]
        if not wanted or (self._asked in self.neighbours and now - self._asked_at < self.pace.ask_s):
            return []
        name = min(wanted, key=lambda name: (self.neighbours[name].asked_at, name))
        neighbour = self.neighbours[name]
        if now - neighbour.asked_at < self.pace.ask_s:
            return []
        neighbour.wanted = False
        neighbour.differs = 0
        neighbour.asked_at = self._asked_at = now
        self._asked = name
        return [(name, Act.ASK)]

    def _forget(self, client: int) -> None:
        self.missing.pop(client, None)
        for neighbour in self.neighbours.values():
            neighbour.claims.pop(client, None)

    def _make_lazy(self, neighbour: NeighbourState, mine: Mapping[int, int]) -> None:
        neighbour.eager = neighbour.feeds = False
        neighbour.told = dict(mine)

    def _remember_clock(self, clocks: dict[int, int], client: int, clock: int) -> None:
        if client in clocks or len(clocks) < CLAIMS_MAX:
            clocks[client] = max(clock, clocks.get(client, 0))
