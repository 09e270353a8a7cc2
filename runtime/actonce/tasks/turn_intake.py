"""When a turn may be written, and when it is acknowledged, so that a later submission sorts behind it.

A turn is acknowledged once every member in play has read it, and is written only while this replica may act. A replica
that was not in play at an acknowledgement may act only after it has read all that the acknowledging replica had. So
whoever writes a turn knows every acknowledged one, and gives it a higher position.

That holds for one side of a partition. Under a guard only one side runs turns, so the others refuse them.
"""

from __future__ import annotations

import heapq
from collections import deque
from collections.abc import Callable
from itertools import count
from typing import NamedTuple

from actonce.core.errors import ActonceError, NotSettled
from actonce.core.world import World
from actonce.guards.guard import Guards
from actonce.mesh.membership import Membership
from actonce.storage.archive_rows import NO_CLIENT
from actonce.storage.ledger import Ledger
from actonce.tasks.inbox import Submitted
from actonce.tasks.turn_queues import CONVERSATIONS_VERSION
from actonce.tasks.watchdog import Watchdog
from actonce_crdt import Task

WRITES_PER_PUMP = 256

Write = Callable[[Callable[[Submitted], None]], None]
Reply = Callable[[Submitted | ActonceError], None]


class _Unwritten(NamedTuple):
    kind: str
    is_repeat: bool
    write: Write
    reply: Reply


class TurnIntake:
    """The turns of one replica that wait to be written or acknowledged."""

    def __init__(
        self, *, world: World, ledger: Ledger, membership: Membership, guards: Guards, watchdog: Watchdog
    ) -> None:
        self._guards = guards
        self._watchdog = watchdog
        self._world = world
        self._ledger = ledger
        self._membership = membership
        self._unwritten: deque[_Unwritten] = deque()
        self._unread: dict[int, list[tuple[int, int, Callable[[], None]]]] = {}
        """Client id -> a heap of (clock that all must have read, number, reply)."""
        self._numbers = count()

    @property
    def waits(self) -> bool:
        """Whether anything waits for a peer."""
        return bool(self._unwritten or self._unread)

    def pending_count(self) -> int:
        """The number of submissions that wait here."""
        return len(self._unwritten) + sum(map(len, self._unread.values()))

    def submit(self, write: Write, reply: Reply, *, kind: str, is_repeat: bool) -> None:
        """Call `write`, which submits a turn to the inbox, once that is allowed. Its errors go to `reply`."""
        turn = _Unwritten(kind, is_repeat, write, reply)
        if self._unwritten or not self._may_write():
            self._unwritten.append(turn)
        else:
            self._write(turn)

    def when_read_by_all(self, client: int, clock: int, reply: Callable[[], None]) -> None:
        """Reply once every member in play has read the entries of this client below `clock`."""
        if self._read_by_all(client) >= clock:
            reply()
        else:
            heapq.heappush(self._unread.setdefault(client, []), (clock, next(self._numbers), reply))

    def pump(self) -> None:
        """The disk, a peer or the membership made progress."""
        if not self._unwritten and not self._unread:
            return
        for _ in range(WRITES_PER_PUMP):
            if not self._unwritten:
                break
            if self._may_write():
                self._write(self._unwritten.popleft())
            elif (refusal := self._watchdog.refusal()) is not None:
                self._unwritten.popleft().reply(refusal)
            else:
                break
        for client, waiting in list(self._unread.items()):
            read = self._read_by_all(client)
            while waiting and waiting[0][0] <= read:
                heapq.heappop(waiting)[2]()
            if not waiting:
                del self._unread[client]

    def _may_write(self) -> bool:
        return self._world.now() < self._membership.act_until()

    def _write(self, turn: _Unwritten) -> None:
        try:
            self._ledger.require_version(CONVERSATIONS_VERSION, "a conversation")
            if not turn.is_repeat and (refusal := self._refusal(turn.kind)) is not None:
                raise refusal
            turn.write(lambda submitted: self._acknowledge(submitted, turn))
        except ActonceError as error:
            turn.reply(error)

    def _refusal(self, kind: str) -> NotSettled | None:
        if not self._guards.of(kind).is_cut_off():
            return None
        return NotSettled(
            f"replica {self._membership.me.name} is cut off from the replicas that may run {kind!r}, so it cannot put "
            "this turn in order. Submit it again with the same key, to another replica or later."
        )

    def _acknowledge(self, submitted: Submitted, turn: _Unwritten) -> None:
        """The turn is safe. If it was a repeat, it is another replica's entry that all must have read."""
        entries = self._ledger.state.entries_of_task(submitted.task).items()
        clocks = {client: clock + 1 for (client, clock), record in entries if isinstance(record, Task)}
        clocks.pop(NO_CLIENT, None)
        if not clocks or self._ledger.task(submitted.task).done is not None:
            turn.reply(submitted)
            return
        client = self._ledger.client_id if self._ledger.client_id in clocks else min(clocks)
        # Those in play may have become fewer since it was written.
        self.when_read_by_all(client, clocks[client], lambda: turn.reply(self._refusal(turn.kind) or submitted))

    def _read_by_all(self, client: int) -> int:
        membership = self._membership
        if membership.settled is None:
            return 0
        read = self._ledger.clock_of(client)
        for member in membership.in_play() - {membership.me}:
            peer = membership.peers.get(member.name)
            read = min(read, peer.read.get(client, 0) if peer is not None and peer.member == member else 0)
        return read
