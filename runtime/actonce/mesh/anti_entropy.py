"""Digest-first anti-entropy, which bounds the cost of a new link however many processes have ever run.

Every process run is a client id, and a document never forgets one. Up to `CLIENTS_FEW` clients, a new link starts with
a state vector in the first heartbeat, a state vector in `Ask`, and an answer with all removals. Beyond that these would
grow with history. Instead each side sends the fingerprints of its chains (`Sums`, at most 8 KiB). The peer compares
them with its own and replies with its rows in the differing buckets (`Rows`). From this *statement* the first side
knows *everything* the peer holds, and sends exactly the entries and removals it lacks.

Three rules make reordering, duplicates, losses and concurrent removals harmless:

1. *A statement refers to one moment.* Rows are compared with the table we had when we sent the sums, never with the
current one: in the equal buckets the peer has what we had then. On a slow link more sums leave before the first answer
arrives, so several tables are kept. Moment numbers are never reused, so a stale answer on a reused link is ignored.

2. *A statement is complete.* It describes everything its sender holds at one moment, so our reply is as safe as the
answer to a state vector. A removal comes with the entries it depends on unless the peer has them, even if both arrived
here between the sums and the answer. Answering only for the differing buckets would separate them.

3. *A heartbeat depends on what preceded it.* It carries only changes, so it names the statement they extend; without
one, the first heartbeat on a link is marked as first. A replica that missed this base does not know what the sender has
read, and relies on none of its promises (`Peer.summary_pending`) until the base arrives. It requests a first heartbeat
at once, and a statement after `ask_again_s`. No lost message goes unnoticed, even one from before both sides left this
link for another route and returned. Duplicate and late messages add nothing, because all values are maxima.

A replica that learns too much at once to fit into a heartbeat also sends a new statement.

Not bounded: data that is really missing. A new replica receives every chain that ever existed once, at about 30 bytes
each.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

from actonce.core.settings import Settings
from actonce.core.world import World
from actonce.mesh.session import PeerSession
from actonce.mesh.state_transfer import StateTransfer
from actonce.mesh.wire.anti_entropy_messages import CompareMessage, Rows, Sums
from actonce.mesh.wire.messages import Ask, Push
from actonce.storage.ledger import Ledger
from actonce_crdt import StateVectorInvalid
from actonce_crdt.buckets import (
    Row,
    Standing,
    Table,
    differing,
    encode_rows,
    encode_sums,
    parse_rows,
    parse_sums,
    width_for,
)

CLIENTS_FEW = 64
"""Up to so many client ids are named one by one, which saves half a round trip. From about 100 on it takes longer than
fingerprints do (`benchmarks/incarnations.py`)."""

NEWS_MAX = 256
"""More clocks than this do not go into one heartbeat: a replica that has learnt so much at once states anew."""

SENT_MAX = 8
"""Fingerprints on one link that wait for an answer: enough for round trips of so many times `ask_again_s`."""


@dataclass(frozen=True, slots=True)
class _Sent:
    """Fingerprints that we sent and that await an answer."""

    moment: int
    table: Table
    width: int
    at: float


@dataclass(slots=True)
class _Side:
    """The anti-entropy state of one link, in both directions."""

    session: PeerSession
    last_sent: int = 0
    """Statements that we have sent."""
    basis: int = 0
    """The statement that our heartbeats extend; 0 if they are self-contained. Above the count sent while one is
    owed.
    """
    version: int = 0
    """Of our document, up to which the peer has been told."""
    told: dict[int, int] = field(default_factory=dict)
    """Clocks that heartbeats told since the statement."""
    began: bool = False
    """A heartbeat of ours is on its way: the others add to it."""
    heard_first: bool = False
    """Whether we have received the peer's first, complete heartbeat."""
    heard: int = 0
    """The peer's statements that we took in."""
    heard_basis: int = -1
    """The one that its newest heartbeat adds to; -1 before the first that came."""
    sent: deque[_Sent] = field(default_factory=lambda: deque[_Sent](maxlen=SENT_MAX))
    requesting: bool = False
    """We want what we lack, and have not said so in a statement yet."""

    def answered(self, moment: int) -> _Sent | None:
        """What we sent at this moment. Answers come in order: none will come any more to what we sent before."""
        while self.sent and self.sent[0].moment <= moment:
            if (sent := self.sent.popleft()).moment == moment:
                return sent
        return None


class AntiEntropy:
    """Anti-entropy of the document on all links of one kind."""

    def __init__(
        self,
        world: World,
        settings: Settings,
        ledger: Ledger,
        transfer: StateTransfer,
        stated: Callable[[PeerSession, dict[int, int], Mapping[int, int]], None] | None = None,
    ) -> None:
        """
        Args:
            stated: called with all that a peer has read: a part that we had, too (ours to keep), and the rest. None:
                nobody counts on it.
        """
        self._world = world
        self._settings = settings
        self._ledger = ledger
        self._transfer = transfer
        self._send = transfer.send
        self._refuse = transfer.refuse
        self._stated = stated
        self._sides: dict[str, _Side] = {}
        self._moment = 0

    @property
    def many(self) -> bool:
        """Whether our document has too many chains to name them all."""
        return self._ledger.document.client_count > CLIENTS_FEW

    def _side(self, session: PeerSession) -> _Side:
        side = self._sides.get(session.name)
        if side is None or side.session is not session:
            side = self._sides[session.name] = _Side(session, basis=1 if self.many else 0)
        return side

    def link_down(self, session: PeerSession) -> None:
        """This link is gone: nothing of it is kept, for its peer may never come back."""
        if (side := self._sides.get(session.name)) is not None and side.session is session:
            del self._sides[session.name]

    # Requesting missing entries

    def ask(self, session: PeerSession) -> None:
        """Ask for all that we lack; and for a statement, where the peer owes us one."""
        side = self._side(session)
        if self.many or self.owes(session):
            side.requesting = True
            self._send_sums(side, back=True)
        else:
            self._send(session, Ask(self._ledger.document.encoded_state_vector()))

    def ask_for_statement(self, session: PeerSession) -> None:
        """Have `stated` called with what the peer holds now, unless we have just asked."""
        side = self._side(session)
        if not side.sent or self._world.now() - side.sent[-1].at >= self._settings.ask_again_s:
            self._send_sums(side, back=False)

    def _send_sums(self, side: _Side, *, back: bool) -> None:
        document = self._ledger.document
        width = width_for(document.client_count)
        self._moment += 1
        if self._send(side.session, Sums(self._moment, encode_sums(document.sums(width)), back)):
            side.sent.append(_Sent(self._moment, document.table(), width, self._world.now()))

    def take(self, session: PeerSession, message: CompareMessage) -> None:
        """A peer compares its document with ours."""
        side = self._side(session)
        try:
            if isinstance(message, Sums):
                self._state(side, message.moment, parse_sums(message.sums))
                waits = bool(side.sent) and self._world.now() - side.sent[-1].at < self._settings.ask_again_s
                if message.back and not waits:
                    self._send_sums(side, back=False)
            elif (sent := side.answered(message.moment)) is not None:
                self._read(side, message, Standing(sent.table, sent.width, *self._rows(message.rows, sent.width)))
        except StateVectorInvalid as error:
            self._refuse(session, str(error))

    def _rows(self, data: bytes, width: int) -> tuple[frozenset[int], dict[int, Row]]:
        return parse_rows(data, width, self._ledger.document.limits.known_clients_max)

    def _state(self, side: _Side, moment: int, theirs: tuple[int, ...]) -> None:
        """Send a statement of all we hold, relative to the peer's table. Our own entries count only once on disk."""
        document = self._ledger.document
        ledger = self._ledger
        width = len(theirs)
        buckets = differing(document.sums(width), theirs)
        rows = document.rows(width, buckets)
        if ledger.client_id in rows:
            _, removed = rows.pop(ledger.client_id)
            if ledger.durable_clock:
                rows[ledger.client_id] = ledger.durable_clock, min(removed, ledger.durable_clock)
        number = side.last_sent + 1
        if self._send(side.session, Rows(moment, number, encode_rows(width, buckets, rows), side.requesting)):
            side.last_sent = side.basis = number
            side.version = document.version
            side.requesting = False
            side.told = {ledger.client_id: ledger.durable_clock}

    def _read(self, side: _Side, message: Rows, standing: Standing) -> None:
        if message.number > side.heard:
            side.heard = message.number
            if self._stated is not None:
                equal = self._ledger.document.equal_part(standing)
                self._stated(side.session, equal, {client: clock for client, (clock, _) in standing.rows.items()})
        if message.ask and not self._transfer.repeats(side.session, Push):
            self._ledger.lacking(standing, lambda update: self._answer(side, update))

    def _answer(self, side: _Side, update: bytes) -> None:
        if self._sides.get(side.session.name) is side:
            self._transfer.give(side.session, Push(update))

    # What we have read, in heartbeats

    def news(self, session: PeerSession) -> tuple[dict[int, int], int, bool]:
        """For a heartbeat: what we have read since the peer was told; the statement that this adds to; or whether it is
        all."""
        side = self._side(session)
        ledger = self._ledger
        if side.basis > side.last_sent:
            return {}, side.basis, False
        document = ledger.document
        own = ledger.client_id
        if side.began and side.version == document.version and side.told.get(own, 0) == ledger.durable_clock:
            return {}, side.basis, False
        clocks = {client: document.clock_of(client) for client in document.changed_since(side.version)}
        clocks.pop(own, None)
        if ledger.durable_clock:
            clocks[own] = ledger.durable_clock
        fresh = {client: clock for client, clock in clocks.items() if side.told.get(client) != clock}
        if len(fresh) > NEWS_MAX and self.many:
            side.basis = side.last_sent + 1
            self.ask(session)
            return {}, side.basis, False
        return fresh, side.basis, not side.basis and not side.began

    def told(self, session: PeerSession, news: Mapping[int, int]) -> None:
        """That heartbeat, which was just made, is on its way."""
        side = self._side(session)
        if side.basis <= side.last_sent:
            side.began = True
            side.told.update(news)
            side.version = self._ledger.document.version

    def heard(self, session: PeerSession, basis: int, first: bool) -> bool:
        """A heartbeat of the peer adds to this statement of it, or to its first one. Whether that is missing here."""
        side = self._side(session)
        side.heard_basis = basis
        side.heard_first |= first
        return self.owes(session)

    def owes(self, session: PeerSession) -> bool:
        """Whether we do not know all that the peer has read."""
        side = self._side(session)
        return side.heard_basis > side.heard or (side.heard_basis == side.heard == 0 and not side.heard_first)
