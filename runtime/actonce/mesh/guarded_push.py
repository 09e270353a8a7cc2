"""Sends a guarded agent's updates with as few messages as the runs that wait for them allow.

A guarded step is finished once a majority has it on disk. Of three replicas that takes only one peer, the *keeper*
(`guards/keepers.py`). The other peer need not get the step at once, and need not acknowledge it. So it gets the steps
of a turn in one message, together with the turn's next update that concerns everybody, such as the intent of a post.

An update is *quiet* if it holds only steps, receipts, proposals and votes, and nobody waits until all have read it.

- A quiet update asks for no acknowledgement. The keepers still confirm that it is on their disks.
- If particular peers wait for it or are waited for, the others get it *deferred*: at most `DEFER_S` later.
- When somebody begins to wait for all members, the deferred updates leave at once, and we ask for missing replies.

**Invariant: a peer receives the same entries and messages in the same order as without deferring.** `PeerSession` sends
what is deferred before any other message, so a heartbeat never tells of entries that were not sent. To the protocol,
deferring is therefore a slow link, which it has to tolerate anyway. No wait ends any earlier because of it.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence

from actonce.core.events import Port
from actonce.core.world import World
from actonce.mesh.peers import Peer
from actonce.mesh.session import PeerSession, frames
from actonce.mesh.wire.messages import Append, AskKept, GuardedAppend
from actonce.storage.ledger import Ledger
from actonce_crdt import Grant, Proposal, Receipt, Record, Step

DEFER_S = 0.025
"""How long an update is deferred at most. That is about one quick turn, and a quarter of a heartbeat's interval."""
DEFERRED_BYTES_MAX = 32 * 1024
"""For each peer. The cost of more bytes exceeds that of another message."""

_QUIET_TYPES = frozenset({Step, Receipt, Proposal, Grant})


class GuardedPush:
    """Decides for each peer when it gets an append of ours, and which reply it owes."""

    def __init__(
        self, *, world: World, ledger: Ledger, sessions: Mapping[str, PeerSession], peers: Mapping[str, Peer]
    ) -> None:
        self._world = world
        self._ledger = ledger
        self._sessions = sessions
        self._peers = peers
        self.runs_wait: Port[Callable[[], bool]] = Port()
        """Whether a run still waits for the replication of its entries."""
        self._needed_by_all = 0
        """Somebody has waited until every member has read our entries below this clock."""
        self._has_timer = False

    def push(self, message: Append, keepers: Collection[str]) -> None:
        """Send the append that has just reached our disk. `keepers` must confirm that it is on theirs."""
        records = self._ledger.persisted_records
        end_clock = self._ledger.durable_clock
        types = set(map(type, records))
        is_quiet = bool(records) and types <= _QUIET_TYPES and self._needed_by_all <= end_clock - len(records)
        # A receipt is never deferred: if we died meanwhile, its effect could be in doubt.
        urgent: Collection[str] = ()
        if is_quiet and Receipt not in types:
            urgent = [*keepers, *_claimants(records)] if Grant in types else keepers

        # The keepers come first, since their replies take a commit.
        for name, session in sorted(self._sessions.items(), key=lambda item: item[0] not in keepers):
            if not session.metadata.keeps_on_request:
                session.send_frames(frames(message))
                continue
            keep = name in keepers
            # Only a batch can be joined with others, since any other update may also remove entries.
            if not records or sum(map(len, session.deferred)) + len(message.append) > DEFERRED_BYTES_MAX:
                session.send_frames(frames(GuardedAppend(message.append, keep)))
                session.is_unacknowledged = False
                continue
            session.deferred.append(message.append)
            if not urgent or name in urgent:
                session.send_deferred(keep=keep, quiet=is_quiet and not keep)
            elif not self._has_timer:
                self._has_timer = True
                self._world.call_later(DEFER_S, self._send_overdue)

    def need_all(self, clock: int) -> None:
        """Somebody begins to wait until the members have read our entries below this clock."""
        if clock > self._needed_by_all:
            self._needed_by_all = clock
        if clock > self._ledger.durable_clock:
            return  # the push that brings the last of those entries will not be quiet
        for name, session in self._sessions.items():
            if session.deferred:
                session.send_deferred()
            elif session.is_unacknowledged and self._peers[name].read.get(self._ledger.client_id, 0) < clock:
                session.is_unacknowledged = False
                session.send(AskKept())

    def _send_overdue(self) -> None:
        """If a run still waits, its keeper may be slow or gone. The replies then show `Keepers` whom to ask instead."""
        self._has_timer = False
        quiet = not self.runs_wait.get()()
        for session in self._sessions.values():
            if session.deferred:
                session.send_deferred(quiet=quiet)


def _claimants(records: Sequence[Record]) -> list[str]:
    """The replicas that wait for the votes among these entries."""
    return [record.claimant for record in records if isinstance(record, Grant)]
