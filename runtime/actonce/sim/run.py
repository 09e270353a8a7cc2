"""Runs one seed: a mesh, a workload and a fault plan, then healing, then the checkers.

Two phases, as TigerBeetle's simulator has them: first safety, with any faults; then all faults end and the mesh has a
bounded time to finish everything it ever acknowledged and to agree on every byte.
"""

from __future__ import annotations

import asyncio  # noqa: TID251 - runs on the simulator's loop, in virtual time
import logging
import math
import random  # noqa: TID251 - draws only from seeded generators
from collections import Counter
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from typing import Any, assert_never

from actonce.core.errors import RosterRefused
from actonce.core.settings import LAN, Settings
from actonce.core.sink import SinkProperties
from actonce.model.agent import Agent
from actonce.sim import ordering, watching
from actonce.sim import plan as faults
from actonce.sim.archive_checkers import whole_state
from actonce.sim.checkers import MISSING, longest_wait, never_posted, no_long_wait
from actonce.sim.cluster import Cluster, simulate
from actonce.sim.disk_faults import Damage
from actonce.sim.elections import ELECTIONS
from actonce.sim.feed import Feed, FeedSink
from actonce.sim.function_calls import FunctionCalls
from actonce.sim.limit_checkers import PermitMonitor, limits_kept, permits_return
from actonce.sim.operator import Operator
from actonce.sim.plan import Mix, Plan, draw
from actonce.sim.waits import WaitDriver
from actonce.sim.work_checkers import LIVENESS, SAFETY, functions_returned_once
from actonce.sim.world import SimWorld
from actonce_crdt import VERSION, Json

Down = faults.Crash | faults.DiskFull | faults.Leave | faults.Wipe | Damage
MakeAgent = Callable[[SimWorld, Feed], Agent]
LIVENESS_S = 40.0
CALLS_S = 120.0
"""Added once a `ctx.effect` was called: a takeover may wait out its default timeout, and again for a repeat."""
FORM_S = 10.0
NOT_IN_TIME = "not everything was done in time"
NAMED_TASKS_MAX = 3


@dataclass(frozen=True, slots=True)
class Work:
    """One kind of task to submit: the payload for the n-th task."""

    kind: str
    payload: Callable[[int], Json]


@dataclass(frozen=True, slots=True)
class Scenario:
    """The parameters of a simulation, apart from its seed."""

    replicas: tuple[int, int] = (3, 3)
    """At least and at most; drawn."""
    seconds: float = 60.0
    tasks: int = 30
    mix: Mix = field(default_factory=Mix)
    delay_s: tuple[float, float] = (0.0002, 0.005)
    loss: float = 0.0
    settings: Settings = LAN
    work: tuple[Work, ...] = (Work("reply", lambda number: {"n": number}),)
    voters: int | None = None
    """Of the replicas, by name, how many vote from the start where a kind of task needs it. Then only the plan changes
    the roster. None: all, and if a kind needs a majority, the autopilot takes over once they vote."""
    cancels: float = 0.0
    """The share of tasks that is cancelled, at any replica, up to a second after submission."""
    one_host: bool = True
    """False: each replica is on a host of its own, where no process table proves its death."""
    patience_s: float = 0.0
    """How long after all faults handlers may be at work, where that is longer than `LIVENESS_S`."""
    version: int = VERSION
    """The highest version that the replicas speak."""
    signals: dict[str, Json] = field(default_factory=dict, hash=False)
    """What a handler that waits for a signal is sent, by a glob pattern for the name."""
    wait_s_max: float = math.inf
    """The longest that a task may take from its acknowledgement to its outcome, even during the faults."""


@dataclass(slots=True)
class SeedOutcome:
    """The result of one seed. Times are in virtual seconds."""

    seed: int
    plan: Plan
    violations: list[str]
    sometimes: Counter[str]
    trace: str
    tasks: int
    acknowledged: int
    posts: int
    doubled: int
    doubts: int
    wait_s: float
    """The longest wait of a task from its acknowledgement to the end of its handler."""
    heal_s: float
    """From the end of all faults to everything done and equal; the limit when that never came."""
    simulated_s: float
    events: list[str]
    """The history, an event a line."""
    errors: dict[str, str]
    """By kind, the first error of a task that permanently failed."""
    worked: list[str]
    """Kinds of which a handler ended well."""


def begin(seed: int, scenario: Scenario) -> tuple[random.Random, str]:
    """What decides everything in a seed but its plan, and the names of its replicas, each a letter."""
    rng = random.Random(f"{seed}/run")
    return rng, "abcdefghijklmnopqrstuvwxyz"[: rng.randint(*scenario.replicas)]


def _settling_s(agent: Agent) -> float:
    """Return how much longer a takeover may wait for the agent's sinks than for the simulator's own."""
    sinks = map(SinkProperties.of, agent.sinks.values())
    post_s = max((sink.publish_timeout_s + (sink.lookup_lag_s or 0.0) for sink in sinks), default=0.0)
    if post_s <= FeedSink.publish_timeout_s:
        return 0.0
    return post_s


@contextmanager
def quiet_handlers() -> Iterator[None]:
    """Keep the failures of simulated handlers out of the log. A real replica in this process logs them afterwards."""
    log = logging.getLogger("actonce.handlers")
    level = log.level
    log.setLevel(logging.CRITICAL)
    try:
        yield
    finally:
        log.setLevel(level)


def run_seed(seed: int, scenario: Scenario, make_agent: MakeAgent, plan: Plan | None = None) -> SeedOutcome:
    """Run one seed; with `plan` its faults are those instead of drawn ones. Deterministic."""

    async def run() -> SeedOutcome:
        return await Run(seed, scenario, make_agent, plan).outcome()

    with quiet_handlers():
        return simulate(run)


class Run:
    """One running seed. Create and use it inside a virtual loop."""

    def __init__(self, seed: int, scenario: Scenario, make_agent: MakeAgent, plan: Plan | None) -> None:
        self.seed = seed
        self.scenario = scenario
        self.rng, self.names = begin(seed, scenario)
        drawn = draw(random.Random(f"{seed}/plan"), self.names, scenario.seconds, scenario.mix)
        self.plan = drawn if plan is None else plan
        self.cluster = Cluster(
            seed,
            self.names,
            make_agent,
            scenario.settings if scenario.voters is None else replace(scenario.settings, autopilot=False),
            tuple(self.names[: scenario.voters]),
            version=scenario.version,
        )
        self._functions = self.cluster.functions = FunctionCalls()
        self.cluster.network.delay_s = scenario.delay_s
        self.cluster.network.loss = scenario.loss
        self.cluster.one_host = scenario.one_host
        slow = [fault for fault in self.plan if isinstance(fault, faults.SlowLink | faults.SlowPeer)]
        slowest = max((fault.delay_s for fault in slow), default=0.0)
        self.cluster.slack_s = slowest + 0.4 * bool(scenario.loss)
        self.healing = False
        self.numbers = 0
        self._cuts = Counter[tuple[str, str]]()
        """By link, the faults other than `Offline` that cut it now."""
        self._background: set[asyncio.Task[None]] = set()
        self._waits = WaitDriver(self.cluster, scenario.signals, self._spawn)

    async def outcome(self) -> SeedOutcome:
        cluster = self.cluster
        formed = await self._form()
        if any(engine.quotas.resource_states for engine in cluster.live()):
            self._spawn(PermitMonitor(cluster).run())
        self._spawn(Operator(cluster, self._functions).run())
        self._spawn(self._submit_all())
        began = cluster.loop.time()
        for fault in sorted(self.plan, key=lambda fault: fault.at):
            await asyncio.sleep(max(0.0, began + fault.at - cluster.loop.time()))
            self._spawn(self._inject(fault))
        await asyncio.sleep(max(0.0, began + self.scenario.seconds - cluster.loop.time()))
        self._heal()
        healed = cluster.loop.time()
        finished = await self._drain()
        finished = finished or await cluster.only_scheduled_left()
        violations = [] if formed else ["the mesh did not form"]
        checkers = (*SAFETY, *ELECTIONS, limits_kept, *ordering.SAFETY, *LIVENESS, permits_return)
        violations += [text for checker in checkers for text in checker(cluster)]
        violations += functions_returned_once(cluster, self._functions)
        violations += no_long_wait(cluster, self.scenario.wait_s_max)
        violations = [text for text in violations if not self._excused(text) and not self._waits.excuses(text)]
        if not finished and not violations:
            violations.append(f"{NOT_IN_TIME}: {'; '.join(self._unfinished())}")
        return self._outcome(violations, cluster.loop.time() - healed)

    async def _drain(self) -> bool:
        """Wait for all work. Turns run one after another, so their time limit starts again whenever one has ended."""
        cluster = self.cluster
        submitted = set(cluster.acknowledged)
        while True:
            left = submitted - cluster.turns.finished
            limit_s = LIVENESS_S + (CALLS_S if any(cluster.history.of("effect called")) else 0.0)
            limit_s += max((_settling_s(engine.agent) for engine in cluster.live()), default=0.0)
            if await self._waits.finish(self._finished, max(limit_s, self.scenario.patience_s)):
                return True
            if left.isdisjoint(cluster.turns.finished):
                return False

    def _outcome(self, violations: list[str], heal_s: float) -> SeedOutcome:
        cluster = self.cluster
        for name in self.names:
            cluster.count(name)
        keys = Counter(cluster.feed.keys())
        effects = [whole_state(engine).effects for engine in cluster.live()[:1]]
        doubts = [effect.doubt.settled for found in effects for effect in found.values() if effect.doubt]
        cluster.history.sometimes.update(f"doubts {settled}" for settled in doubts)
        cluster.history.sometimes[MISSING] = len(never_posted(cluster))
        states = [state for engine in cluster.live()[:1] for state in whole_state(engine).tasks.values()]
        if cluster.turns.conversations:
            cluster.history.sometimes["turns"] = len(cluster.turns.finished)
            cluster.history.sometimes["turns consumed"] = len(cluster.turns.consumed)
        cluster.history.sometimes["delegated"] = sum(bool(state.claim and state.claim.holder) for state in states)
        return SeedOutcome(
            self.seed,
            self.plan,
            violations,
            cluster.history.sometimes,
            cluster.history.trace,
            self.numbers,
            len(set(cluster.acknowledged)),
            len(keys),
            sum(keys.values()) - len(keys) + len(list(self._functions.doubled())),
            len(doubts),
            longest_wait(cluster),
            heal_s,
            cluster.loop.time(),
            [f"{event.at:.6f} {event.what} {event.pid} {event.facts}" for event in cluster.history.events],
            *watching.endings(cluster.history, states),
        )

    def _excused(self, violation: str) -> bool:
        """Whether it is about a task of which only damaged disks knew something."""
        subject = violation.partition(": ")[0]
        tasks = {"/".join(key.split("/")[:2]) for key in self.cluster.lost_keys}
        excused = "/".join(subject.split("/")[:2]) in tasks
        self.cluster.history.sometimes["excused: lost on every disk"] += excused
        return excused

    async def _form(self) -> bool:
        late = {fault.replica for fault in self.plan if isinstance(fault, faults.Join)}
        first = [name for name in self.names if name not in late]
        voters = set(self.cluster.roster) & set(first)
        self.cluster.uses_autopilot = self.scenario.voters is None
        for name in first:
            self.cluster.start(name, new=name == first[0])

        def whole() -> bool:
            engines = self.cluster.live()
            complete = all(len(engine.membership.view.members) == len(first) for engine in engines)
            return complete and all(engine.electorate.votes for engine in engines if engine.me.name in voters)

        formed = await self.cluster.until(whole, FORM_S)
        if self.scenario.voters is not None or not self.cluster.engine(first[0]).metadata.manual_roster:
            for engine in self.cluster.live():
                engine.electorate.declared = ()  # from here on the plan or the autopilot changes the roster
            self.cluster.roster = ()
        return formed

    def _finished(self) -> bool:
        engines = self.cluster.live()
        if len(engines) < sum(node.world is not None for node in self.cluster.nodes.values()):
            return False  # one that was leaving when all was healed comes back
        written = all(engine.ledger.durable_clock == engine.ledger.next_clock for engine in engines)
        done = written and all(not engine.ledger.tasks.open_count() for engine in engines)
        done = done and not any(engine.intake.waits or engine.quotas.overdrafts.debts for engine in engines)
        return done and self.cluster.converged() and not self.cluster.lacking_blobs()

    def _unfinished(self) -> Iterator[str]:
        """What keeps `_finished` false. Differing states and lacking blobs have checkers of their own."""
        for name, node in self.cluster.nodes.items():
            if node.world is not None and node.world.dead:
                yield f"replica {name} is down"
        for engine in self.cluster.live():
            if tasks := engine.ledger.tasks.open():
                more = f" and {len(tasks) - NAMED_TASKS_MAX} more" if len(tasks) > NAMED_TASKS_MAX else ""
                yield f"{', '.join(tasks[:NAMED_TASKS_MAX])}{more} still open on {engine.me.name}"
            if engine.ledger.durable_clock != engine.ledger.next_clock:
                yield f"replica {engine.me.name} has entries that are not on its disk"

    # Workload

    async def _submit_all(self) -> None:
        """Spread over the time; each task on a random part of the replicas, as relays and webhooks deliver."""
        for _ in range(self.scenario.tasks if self.scenario.work else 0):
            await asyncio.sleep(self.rng.uniform(0, 2 * self.scenario.seconds / self.scenario.tasks))
            self._submit(self.rng.randint(1, len(self.names)))

    def _submit(self, copies: int) -> None:
        if not self.scenario.work:
            return
        number = self.numbers
        self.numbers = self.numbers + 1
        work = self.scenario.work[number % len(self.scenario.work)]
        for name in self.rng.sample(self.names, copies):
            world = self.cluster.nodes[name].world
            if world is not None and not world.dead:
                self._deliver(name, work, number)
        if self.scenario.cancels and self.rng.random() < self.scenario.cancels:
            self._spawn(self._cancel(f"{work.kind}/m{number}"))

    def _deliver(self, name: str, work: Work, number: int) -> None:
        """Send one copy of a task to a replica. A frozen one reads it when it wakes."""
        self.cluster.submit(name, work.kind, work.payload(number), f"m{number}")

    async def _cancel(self, task: str) -> None:
        await asyncio.sleep(self.rng.uniform(0.0, 1.0))
        self.cluster.cancel(self.rng.choice(self.names), task)

    # Faults

    def _spawn(self, job: Coroutine[Any, Any, None]) -> None:
        task = self.cluster.loop.create_task(job)
        self._background.add(task)
        task.add_done_callback(self._background.discard)
        task.add_done_callback(self._failed)

    def _failed(self, task: asyncio.Task[None]) -> None:
        if not task.cancelled() and task.exception() is not None:
            self.cluster.failures.append(f"the simulation itself failed: {task.exception()!r}")

    async def _inject(self, fault: faults.Fault) -> None:
        self.cluster.history.add("fault", 0, repr(fault))
        match fault:
            case faults.Crash() | faults.DiskFull() | faults.Leave() | faults.Wipe() | Damage():
                await self._down(fault)
            case faults.Pause() | faults.Suspend():
                await self._pause(fault)
            case faults.Partition():
                others = set(self.names) - set(fault.side)
                await self._cut({(a, b) for a in fault.side for b in others}, both=True, for_s=fault.for_s)
            case faults.Offline():
                await self._go_offline(fault)
            case faults.OneWay():
                await self._cut({(fault.source, fault.target)}, both=False, for_s=fault.for_s)
            case faults.SlowLink():
                pair = frozenset((fault.source, fault.target))
                self.cluster.network.slow_s[pair] = fault.delay_s
                await asyncio.sleep(fault.for_s)
                self.cluster.network.slow_s.pop(pair, None)
            case faults.CutLink():
                await self._cut({(fault.source, fault.target)}, both=True, for_s=fault.for_s)
            case faults.SlowPeer():
                self.cluster.network.slow_peers_s[fault.replica] = fault.delay_s
                await asyncio.sleep(fault.for_s)
                self.cluster.network.slow_peers_s.pop(fault.replica, None)
            case faults.DropLink():
                self.cluster.network.drop(fault.source, fault.target)
            case faults.Skew():
                self.cluster.skew(fault.replica, fault.offset_s)
            case faults.Drift():
                self.cluster.nodes[fault.replica].rate = fault.rate
            case faults.SlowDisk():
                disk = self.cluster.nodes[fault.replica].disk
                usual = disk.sync_s
                disk.sync_s = (0.0, fault.sync_s)
                await asyncio.sleep(fault.for_s)
                disk.sync_s = usual
            case faults.HungDisk() | faults.HungBlobs() | faults.BlockedLoop():
                await self._hang(fault)
            case faults.Join():
                if self.cluster.nodes[fault.replica].world is None:
                    self.cluster.start(fault.replica)
            case faults.Vote():
                self._vote(fault)
            case faults.LockDown() | faults.LockCut() | faults.LockSlow():
                await self._fault_locks(fault)
            case faults.Order():
                ordering.issue_command(self.cluster, fault.replica, fault.mode, fault.target)
                await asyncio.sleep(fault.for_s)
                ordering.issue_command(self.cluster, fault.replica, "run", fault.target)
            case faults.Burst():
                for _ in range(fault.count):
                    self._submit(len(self.names))
            case _:
                assert_never(fault)

    def _vote(self, fault: faults.Vote) -> None:
        node = self.cluster.nodes[fault.replica]
        if node.world is None or node.engine is None:
            return
        electorate = node.engine.electorate

        def ask() -> None:
            with suppress(RosterRefused):
                change = electorate.add if fault.change == "add" else electorate.remove
                change(fault.name, lambda refusal: self.cluster.history.add("voted", 0, fault.name, str(refusal)))

        node.world.guard(ask)

    async def _fault_locks(self, fault: faults.LockDown | faults.LockCut | faults.LockSlow) -> None:
        locks = self.cluster.locks
        match fault:
            case faults.LockDown():
                locks.down = True
                await asyncio.sleep(fault.for_s)
                locks.down = False
            case faults.LockCut():
                locks.unreachable.add(fault.replica)
                await asyncio.sleep(fault.for_s)
                locks.unreachable.discard(fault.replica)
            case faults.LockSlow():
                locks.slow_s[fault.replica] = fault.delay_s
                await asyncio.sleep(fault.for_s)
                locks.slow_s.pop(fault.replica, None)

    async def _down(self, fault: Down) -> None:
        cluster = self.cluster
        name = fault.replica
        world = cluster.nodes[name].world
        by_itself = isinstance(fault, faults.DiskFull | faults.Leave)
        if world is None or world.dead or (world.paused and by_itself):
            return
        match fault:
            case faults.Crash():
                cluster.kill(name)
            case faults.Wipe():
                cluster.kill(name)
                cluster.wipe(name)
            case Damage():
                cluster.kill(name)
                # Where no memory at all is left, a person has to decide: that is no matter for random plans.
                if any(engine.membership.settled for engine in cluster.live()):
                    cluster.damage(name, fault.way)
            case faults.DiskFull():
                world.journal.full = True
                await cluster.until(lambda: world.dead, 5.0)
            case faults.Leave():
                await cluster.leave(name)
        await asyncio.sleep(fault.for_s)
        if world.dead and cluster.nodes[name].world is world:  # also when it left after all was healed
            cluster.start(name)

    async def _pause(self, fault: faults.Pause | faults.Suspend) -> None:
        world = self.cluster.nodes[fault.replica].world
        if world is None or world.dead or world.paused:
            return
        self.cluster.pause(fault.replica, suspend=isinstance(fault, faults.Suspend))
        await asyncio.sleep(fault.for_s)
        if world.paused and not world.dead:
            self.cluster.resume(fault.replica)

    async def _hang(self, fault: faults.HungDisk | faults.HungBlobs | faults.BlockedLoop) -> None:
        world = self.cluster.nodes[fault.replica].world
        if world is None or world.dead:
            return
        parts = [world.runner.block] if isinstance(fault, faults.BlockedLoop) else [world.blobs.hang]
        if isinstance(fault, faults.HungDisk):
            parts.append(world.journal.hang)
        for part in parts:
            part.begin()
        await self.cluster.until(lambda: self.healing, fault.for_s)
        for part in parts:
            part.end()

    async def _go_offline(self, fault: faults.Offline) -> None:
        if self.healing:
            return
        feed = self.cluster.feed
        feed.offline += Counter([fault.replica])
        pairs = {(fault.replica, other) for other in self.names if other != fault.replica}
        links = sorted(pairs | {(target, source) for source, target in pairs})
        for link in links:
            if link not in self.cluster.network.cuts:
                self.cluster.cut(*link)
        await asyncio.sleep(fault.for_s)
        feed.offline -= Counter([fault.replica])
        self._uncut([link for link in links if not self._cuts[link]])

    async def _cut(self, pairs: set[tuple[str, str]], *, both: bool, for_s: float) -> None:
        pairs = pairs | {(b, a) for a, b in pairs} if both else pairs
        fresh = sorted(pairs - self.cluster.network.cuts)
        for source, target in fresh:
            self.cluster.cut(source, target)
        self._cuts.update(pairs)
        await asyncio.sleep(for_s)
        self._cuts.subtract(pairs)
        left_over = {link for link in pairs & self.cluster.network.cuts if not self._cuts[link]}
        self._uncut(sorted(left_over.union(fresh)))

    def _uncut(self, links: list[tuple[str, str]]) -> None:
        """Restore these links, except those of a replica that is still offline."""
        for link in links:
            if self.cluster.feed.offline.keys().isdisjoint(link):
                self.cluster.uncut(*link)

    def _heal(self) -> None:
        """All faults end; every replica that ever was is started again."""
        cluster = self.cluster
        self.healing = True
        cluster.history.add("heal", 0)
        if any(isinstance(fault, faults.Order) for fault in self.plan):
            self._spawn(ordering.resume_all(cluster))
        for source, target in sorted(cluster.network.cuts):
            cluster.uncut(source, target)
        cluster.feed.offline.clear()
        cluster.network.slow_s.clear()
        cluster.network.slow_peers_s.clear()
        cluster.locks.end_faults()
        cluster.network.loss = 0.0
        for name in self.names:
            node = cluster.nodes[name]
            node.disk.sync_s = (0.0002, 0.002)
            if node.world is not None and node.world.paused and not node.world.dead:
                cluster.resume(name)
            if node.world is not None and node.world.dead:
                cluster.start(name)
            elif node.world is not None and node.world.journal.full:
                node.world.journal.full = False  # an idle replica has not noticed it, and would die at its next write
                self._spawn(self._restart_if_doomed(name, node.world))

    async def _restart_if_doomed(self, name: str, world: SimWorld) -> None:
        """A write may have failed just before the disk got space again."""
        if await self.cluster.until(lambda: world.dead, 1.0) and self.cluster.nodes[name].world is world:
            self.cluster.start(name)
