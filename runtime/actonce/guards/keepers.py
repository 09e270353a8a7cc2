"""Chooses which voters are asked to confirm that an update of ours is on their disk.

A confirmation costs a voter a commit of its own, and only those of a majority count. So we ask for none unless a run
waits, and then ask only the *keepers*: the voters that were the quickest to confirm. The choice cannot affect safety,
because `Majority.kept` counts only the confirmations that have arrived.
"""

from __future__ import annotations

import math
from collections.abc import Callable

from actonce.core.events import Event
from actonce.guards.electorate import Electorate
from actonce.guards.quorums import Quorums
from actonce.storage.ledger import Ledger

ASK_ALL_S = 1.0
"""How often all voters are asked, to find the quickest, and for how long after a new roster."""


class Keepers:
    """One replica's requests for `Kept`."""

    def __init__(self, *, now: Callable[[], float], ledger: Ledger, electorate: Electorate, again_s: float) -> None:
        """
        Args:
            again_s: after how long an unanswered request is repeated.
        """
        self._now = now
        self._ledger = ledger
        self._electorate = electorate
        self._again_s = again_s
        self.asking: Event[[str]] = Event()
        """The named voter must be asked for `Kept` in a message of its own."""
        self._wanted = 0
        self._pushed = 0
        self._asked: dict[str, tuple[int, float]] = {}
        """Name of a voter -> the clock that it was last asked to confirm, and when."""
        self._ask_all_at = -math.inf
        self._read = 0

    def want(self, clock: int) -> None:
        """A run waits until a majority has our entries below this clock on disk."""
        self._wanted = max(self._wanted, clock)

    def choose(self, *, asks_all: bool) -> list[str] | None:
        """The names of the voters to ask with the update that has just reached our disk. None asks every peer."""
        is_awaited = self._wanted > self._pushed
        self._pushed = self._ledger.durable_clock
        electorate = self._electorate
        now = self._now()
        if electorate.version is None:
            return None
        asks_all = asks_all or now - electorate.adopted_at < ASK_ALL_S or (is_awaited and now >= self._ask_all_at)
        if not is_awaited and not asks_all:
            return []
        ranked = [(-peer.kept, peer.kept_at, name) for (name, _), peer in electorate.open_peers().items()]
        if asks_all:
            self._ask_all_at = now + ASK_ALL_S
        else:
            ranked = sorted(ranked)[: electorate.version.majority - electorate.counts_itself]
        names = [name for _, _, name in ranked]
        self._asked |= dict.fromkeys(names, (self._pushed, now))
        return None if asks_all else names

    def tick(self, quorums: Quorums) -> None:
        """Ask the other voters if a majority has read an awaited update a tick ago, and no keeper has confirmed it."""
        if self._read > quorums.kept_clock():
            self.lack(self._read)
        self._read = min(self._wanted, quorums.read_clock())

    def lack(self, clock: int) -> None:
        """Only confirmations of this clock are missing: a keeper is slow or gone, or the wait began after the push."""
        now = self._now()
        for (name, _), peer in self._electorate.open_peers().items():
            asked, asked_at = self._asked.get(name, (0, -math.inf))
            if peer.kept < clock and (asked < clock or now - asked_at >= self._again_s):
                self._asked[name] = (self._pushed, now)
                self.asking.emit(name)
