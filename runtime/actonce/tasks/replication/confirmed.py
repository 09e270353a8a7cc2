"""Puts commands in order across replicas, without a leader.

Suppose that a user sends one message to replica a, gets the acknowledgement, and sends the next to b. Then b must know
the first in order to queue the second behind it. So a turn is a *confirmed command*, as are schedule changes, deletions
and erasures. Two rules apply to those:

1. A replica writes one only while it *may act*, which needs fresh contact with the members in play. Those are all
   that could own a task: see `core/ownership.py`.
2. It acknowledges one only when all members in play have read it.

Invariant: whoever writes a command knows every acknowledged one. A replica that was not in play at an acknowledgement
may act only after it has read all that the acknowledging replica had. This holds within one side of a partition.

A *client id* names the log of one process, and a *clock* is a position in that log.
"""

from __future__ import annotations

import heapq
import math
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack
from functools import partial
from itertools import count
from typing import NamedTuple

from actonce.core.errors import ActonceError, NotSettled
from actonce.core.events import Event
from actonce.guards.guard import Guards
from actonce.mesh.membership import Membership
from actonce.storage.ledger import Ledger
from actonce.tasks.replication.progress import Progress

Command = Iterator[list[Callable[[], None]] | None]
"""A generator that does one step of a command each time that it is advanced.

It yields None to continue in a later pump. To wait for something, it yields the list of callbacks that will be called
when that happens, and its queue adds one that resumes the command.
"""


class Confirmations:
    """Says when one replica may write, and holds the replies that wait for its peers."""

    def __init__(
        self,
        *,
        now: Callable[[], float],
        ledger: Ledger,
        membership: Membership,
        progress: Progress,
        guards: Guards,
        is_starting: Callable[[], bool],
    ) -> None:
        """
        Args:
            is_starting: whether this process still looks for its first majority. It cannot tell yet which side of a
                partition it is on, so commands and their replies wait.
        """
        self.now = now
        self._is_starting = is_starting
        self._ledger = ledger
        self._membership = membership
        self._progress = progress
        self._guards = guards
        self._unread: dict[int, list[tuple[int, int, Callable[[], None]]]] = {}
        """Client id -> a heap of (clock that all must have read, number, reply)."""
        self._numbers = count()
        """Breaks the ties in those heaps, so that replies keep their order and are never compared."""
        self._exchanges: dict[Callable[[], None], tuple[Mapping[int, int], float]] = {}
        """Reply -> the clocks that all must have read, and the time after which all must have answered."""
        self.asking: Event[[str]] = Event()
        """Emitted with the name of a peer that must be asked to confirm that our entries are on its disk."""
        self.needs_all: Event[[int]] = Event()
        """Emitted with a clock when a reply begins to wait until every member has read our entries below it."""
        self._asked_clock = 0
        """The highest clock for which the peers were asked that."""
        self.command_steps = 0
        """Grows whenever a `CommandQueue` gets a command or pumps one. The engine is not idle while it grows."""

    def pending_count(self) -> int:
        """The number of replies that wait."""
        return sum(map(len, self._unread.values())) + len(self._exchanges)

    def may_write(self) -> bool:
        """Whether this replica may act, and so knows every acknowledged command."""
        return self.now() < self._membership.act_until() and not self._is_starting()

    def refusal(self, kind: str) -> NotSettled | None:
        """The error for a command, if a guard lets only another side of a partition run this kind.

        Ask before writing, and again before replying: those in play may have become fewer.
        """
        if not self._guards.of(kind).is_cut_off():
            return None
        return NotSettled(
            f"replica {self._ledger.name} is cut off from the replicas that may run {kind!r}, so it cannot put this "
            "request in order. Send it again with the same key or name, to another replica or later."
        )

    def when_read(self, reply: Callable[[], None]) -> None:
        """Reply once every member in play has read all that we have written."""
        self.when_read_by_all(self._ledger.client_id, self._ledger.next_clock, reply)

    def when_read_by_all(self, client: int, clock: int, reply: Callable[[], None]) -> None:
        """Reply once every member in play has read the entries of this client below `clock`."""
        if self._read_by_all(client) >= clock:
            reply()
        else:
            if client == self._ledger.client_id:
                self.needs_all.emit(clock)
            heapq.heappush(self._unread.setdefault(client, []), (clock, next(self._numbers), reply))

    def when_all_known(self, reply: Callable[[], None], *, round_trip: bool) -> Callable[[], object]:
        """Reply once we may act, and every member in play has read all that we know now, whoever wrote it.

        With `round_trip`, each must also answer a new heartbeat. Returns a function that cancels the wait.
        """
        self._exchanges[reply] = (dict(self._ledger.state_vector()), self.now() if round_trip else -math.inf)
        self.needs_all.emit(self._ledger.document.next_clock)
        return partial(self._exchanges.pop, reply, None)

    def when_rivals_known(self, reply: Callable[[], None]) -> Callable[[], object]:
        """Reply once all in play have read what is on our disk, and we have read all that they wrote before that.

        We then know every *rival* of our command: an entry, such as a proposed outcome, that a peer wrote before it
        read the command.

        A round trip leaves out what is still on its way to a peer's disk. A journal commits in order, so we also wait
        until our entries are there. Only the peers of a guarded agent confirm that. Returns a function that cancels
        the wait.
        """
        clock = self._ledger.durable_clock
        waits = ExitStack()

        def ask_peers() -> None:
            for name in self._yet_to_keep(clock):
                self.asking.emit(name)

        def after_round_trip() -> None:
            if self._yet_to_keep(clock):  # a disk is slow, or a link has lost the request
                ask_peers()
                waits.callback(self.when_all_known(after_round_trip, round_trip=True))
            else:
                reply()

        if clock > self._asked_clock:  # the commands of a batch share one request
            self._asked_clock = clock
            ask_peers()
        waits.callback(self.when_all_known(after_round_trip, round_trip=True))
        return waits.close

    def _yet_to_keep(self, clock: int) -> list[str]:
        return self._progress.yet_to_keep(self._membership.others_in_play(), clock)

    def _is_known_to_all(self, clocks: Mapping[int, int], since: float) -> bool:
        """Whether every other member in play has read these clocks, and has answered since this time."""
        others = self._membership.others_in_play()
        return self._progress.have_answered(others, since) and self._progress.have_read(others, clocks)

    def pump(self) -> None:
        """Send the replies whose wait is over. The engine calls this when the disk or a peer has made progress."""
        if self._exchanges and self.may_write():
            ready = [
                reply for reply, (clocks, since) in self._exchanges.items() if self._is_known_to_all(clocks, since)
            ]
            for reply in ready:
                del self._exchanges[reply]
                reply()
        for client, waiting in list(self._unread.items()):
            read = self._read_by_all(client)
            while waiting and waiting[0][0] <= read:
                _clock, _number, reply = heapq.heappop(waiting)
                reply()
            if not waiting:
                del self._unread[client]

    def _read_by_all(self, client: int) -> int:
        """Return the clock below which all in play have read this client's entries. 0 while we catch up or start."""
        if self._membership.settled is None or self._is_starting():
            return 0
        return self._progress.log_read_by_all(self._membership.others_in_play(), client)


class _Queued(NamedTuple):
    command: Command
    fail: Callable[[ActonceError], None]
    until: float
    """The time at which the command is dropped."""


class CommandQueue:
    """The commands of one feature that wait until this replica may act. `Engine._pump` pumps each queue."""

    def __init__(self, confirmations: Confirmations, *, per_pump: int) -> None:
        self._confirmations = confirmations
        self._per_pump = per_pump
        self._queued: deque[_Queued] = deque()

    def __len__(self) -> int:
        return len(self._queued)

    def add(self, command: Command, fail: Callable[[ActonceError], None], *, limit_s: float = math.inf) -> None:
        """Queue a command. If it raises an `ActonceError`, it ends, and `fail` gets the error.

        After `limit_s` it is dropped without a reply. Its caller has given up by then, and a late command could undo
        what that caller does next.
        """
        self._confirmations.command_steps += 1
        self._queued.append(_Queued(command, fail, self._confirmations.now() + limit_s))

    def pump(self, refusal: Callable[[], ActonceError | None] = lambda: None) -> None:
        """Advance the first commands by one step. While we may not act they wait, or fail if there is a refusal."""
        if not self._queued:
            return
        self._confirmations.command_steps += 1
        for _ in range(min(len(self._queued), self._per_pump)):
            if self._queued[0].until <= self._confirmations.now():
                self._queued.popleft()
            elif self._confirmations.may_write():
                self._advance(self._queued.popleft())
            elif (error := refusal()) is not None:
                self._queued.popleft().fail(error)
            else:
                break

    def _advance(self, queued: _Queued) -> None:
        try:
            waiters = next(queued.command)
        except StopIteration:
            pass
        except ActonceError as error:
            queued.fail(error)
        else:
            if waiters is None:
                self._queued.append(queued)
            else:
                waiters.append(partial(self._queued.append, queued))
