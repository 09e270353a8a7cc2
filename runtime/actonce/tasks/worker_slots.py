"""Worker slots: a fixed pool, and an automatic one that grows while the replica keeps up.

The measure of keeping up is *lag*: the time that a probe takes from the engine to the handler loop and back. It covers
both threads, the GIL that they share, and a machine that is short of CPU. Every peer stores what we write, so one
whose heartbeats fall behind holds us back too, before it would be evicted as late.

If our own load may be the cause of that, the replica is *strained*, and new work waits until the answers are in time
again. Otherwise clients would fill every turn of the engine, and a round trip of heartbeats takes several turns.
"""

from __future__ import annotations

import logging
import math
from collections import deque
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from functools import partial

from actonce.core.settings import DefaultSlots, Settings, fixed_slots
from actonce.core.world import World
from actonce.mesh.peers import Peer
from actonce.model.agent import Agent
from actonce.model.run import Run

log = logging.getLogger("actonce")

AUTO_SLOTS_MIN = 32
AUTO_SLOTS_MAX = 4096
HEADROOM = 32
"""Free automatic slots after a quick probe. There is at most one probe in a tick, so this also bounds the growth."""
STEADY_DRIFT = 8
STEADY_PROBE_S = 0.25
"""A probe wakes both threads. After a quick one the next waits this long, while the free slots stay within
`STEADY_DRIFT` of `HEADROOM`."""
TAKEOVER_HEADROOM = 256
"""Free automatic slots, at most, that are added at once for the tasks of a process that has died."""
QUICK_LAG_S = 0.05
"""Above this lag the automatic pool stops growing."""
SLOW_LAG_S = 0.2
"""Above this lag it shrinks: some of the handlers that end are not replaced."""
SHRINK = 0.9
PEER_LAG_SHARE = 0.15
"""Of the contact window: a peer is behind when its answer is this much older than its link explains."""
STRAINED_CLAIMS = 2
"""Claims in one tick of a strained replica. There are some, since the cause may be a machine that stays slow."""
BUSY_S = 1.0
"""For so long after a tick that came a whole tick late, the engine counts as busy."""
SHORTAGE_S = 1.0
"""How long tasks wait for a slot before the log says so."""
SHORTAGE_AGAIN_S = 600.0


@dataclass(slots=True, eq=False)
class Pool:
    """The slots that some kinds share."""

    size: int
    kinds: frozenset[str]
    runs: set[Run] = field(default_factory=set)
    """Those that hold a slot. There may be more than `size`."""
    unparking: deque[tuple[Run, Callable[[], None]]] = field(default_factory=deque)
    """Runs that want their slot back after a wait, each with its reply."""

    @property
    def free(self) -> int:
        """Slots without a handler."""
        return max(0, self.size - len(self.runs))


class WorkerSlots:
    """The pools of one replica."""

    def __init__(self, world: World, settings: Settings, agent: Agent, *, on_grown: Callable[[], None]) -> None:
        self._on_grown = on_grown
        self._world = world
        self._settings = settings
        self.is_strained = False
        """A peer is behind, and load may be why. No further automatic slots are handed out, and HTTP writes wait."""
        self.claims_left = math.inf
        """How many more tasks may be claimed before the next tick."""
        self._ticked_at = math.inf
        self._busy_until = -math.inf
        self._is_auto = settings.slots == "auto"
        self._is_probing = False
        self._is_slow = False
        self._steady_until = -math.inf
        automatic = _automatic_kinds(settings, agent)
        self.auto = Pool(size=AUTO_SLOTS_MIN, kinds=automatic)
        self.fixed = Pool(size=fixed_slots(settings), kinds=frozenset(agent.tasks) - automatic)
        self.pools = [pool for pool in (self.fixed, self.auto) if pool.kinds] or [self.fixed]
        """Those that this agent uses."""

    @property
    def size(self) -> int:
        """The slots of all pools, at this moment."""
        return sum(pool.size for pool in self.pools)

    @property
    def is_crowded(self) -> bool:
        """Whether more automatic slots are taken than there are at rest."""
        return len(self.auto.runs) > AUTO_SLOTS_MIN

    def pool_of(self, kind: str) -> Pool:
        """The pool in which tasks of this kind run."""
        return self.auto if kind in self.auto.kinds else self.pools[0]

    def advice(self, pool: Pool) -> str:
        """What an operator can do about a full pool."""
        if pool is self.auto:
            return "Add a replica or CPU: --slots auto starts no more here."
        if self._is_auto:
            return "Add a replica, or give --slots a number: auto leaves sync and process handlers at this bound."
        return "Raise --slots, use --slots auto for async handlers, or add a replica."

    def shortage(self, pool: Pool, count: int) -> str:
        """The line of `status` and the log for so many tasks that wait for this pool."""
        tasks = "1 task waits" if count == 1 else f"{count:,} tasks wait"
        return f"{tasks} only for one of {pool.size:,} worker slots. {self.advice(pool)}"

    def tick(self, peers: Callable[[], Iterable[Peer]]) -> None:
        """Check the peers, and send a probe unless one is under way or the automatic pool is at rest or steady."""
        now = self._world.now()
        if now - self._ticked_at >= 2 * self._settings.tick_s:
            self._busy_until = now + BUSY_S
        self._ticked_at = now
        self.is_strained = (self.is_crowded or now < self._busy_until) and any(map(self._is_behind, peers()))
        self.claims_left = STRAINED_CLAIMS if self.is_strained else math.inf
        if self.is_strained:
            self.auto.size = AUTO_SLOTS_MIN
        if not self._is_probing and (self.auto.runs or self.auto.size > AUTO_SLOTS_MIN) and not self._is_steady():
            self._is_probing = True
            self._world.runner.after_handlers(partial(self._resize, self._world.now()))

    def make_room(self, count: int) -> None:
        """Let this many tasks of a dead process resume at once, unless we lag. The next probe decides anew."""
        if not self._is_slow and not self.is_strained:
            wanted = len(self.auto.runs) + min(count, TAKEOVER_HEADROOM)
            self.auto.size = max(self.auto.size, min(wanted, AUTO_SLOTS_MAX))

    def _is_steady(self) -> bool:
        return self._world.now() < self._steady_until and abs(self.auto.free - HEADROOM) <= STEADY_DRIFT

    def _is_behind(self, peer: Peer) -> bool:
        usual_s = 2 * self._settings.heartbeat_s + min(peer.round_trips_s, default=0.0)
        return self._world.now() - peer.echoed > usual_s + PEER_LAG_SHARE * self._settings.contact_window_s

    def _resize(self, probed_at: float) -> None:
        self._is_probing = False
        lag_s = self._world.now() - probed_at
        pool = self.auto
        before = pool.size
        self._is_slow = lag_s > SLOW_LAG_S
        self._steady_until = probed_at + STEADY_PROBE_S if lag_s <= QUICK_LAG_S else -math.inf
        if lag_s <= QUICK_LAG_S and not self.is_strained:
            pool.size = min(len(pool.runs) + HEADROOM, AUTO_SLOTS_MAX)
        elif self._is_slow:
            pool.size = max(int(SHRINK * min(pool.size, len(pool.runs))), AUTO_SLOTS_MIN)
        if pool.size > before:
            self._on_grown()


class ShortageLog:
    """Tells the operator, now and then, that tasks wait only for a slot."""

    def __init__(self, *, world: World, slots: WorkerSlots, waiting: Callable[[Pool], int]) -> None:
        self._world = world
        self._slots = slots
        self._waiting = waiting
        self._due_at = dict.fromkeys(slots.pools, world.now() + SHORTAGE_S)

    def tick(self, *, is_idle: bool = False) -> None:
        """Write a line for each pool whose shortage has lasted. An idle replica has none."""
        now = self._world.now()
        for pool, due_at in self._due_at.items():
            if is_idle or not (count := self._waiting(pool)):
                self._due_at[pool] = max(due_at, now + SHORTAGE_S)
            elif now >= due_at:
                self._due_at[pool] = now + SHORTAGE_AGAIN_S
                log.warning("%s", self._slots.shortage(pool, count))


def _automatic_kinds(settings: Settings, agent: Agent) -> frozenset[str]:
    """Each sync or process handler takes a thread or a process, whose cost the lag does not show."""
    on_loop = frozenset(kind for kind, spec in agent.tasks.items() if spec.is_async and spec.executor == "inline")
    if settings.slots == "auto":
        return on_loop
    return on_loop.intersection(agent.chats) if isinstance(settings.slots, DefaultSlots) else frozenset()
