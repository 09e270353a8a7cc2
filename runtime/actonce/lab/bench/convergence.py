"""How long a simulated mesh needs, once a partition ends, until all replicas hold the same document.

The unchanged engine runs in virtual time: delays, losses and cuts are exact and repeat with the seed. Virtual time does
not pass while a replica computes, so the CPU seconds of the busiest replica are measured on this machine, and
reported beside the network time.

In one trial the mesh forms, idles, works, is partitioned, works on each side, goes quiet, and heals. The quiet phase
makes sure that the heal is measured, not tasks still running; if a partition is too short for it, the figures show
that.

Every frame that meets the cut is lost. At the heal, each link is either replaced, so that the replicas have to find out
what they lack, or it retransmits those frames. Both begin at once: the time to notice a heal is not simulated.
"""

from __future__ import annotations

import asyncio
import random
from collections import Counter
from dataclasses import dataclass, field
from itertools import count

from actonce.core.settings import LAN, Settings
from actonce.engine.engine import Engine
from actonce.facade.status import pairs
from actonce.facade.status.reporting import task_state
from actonce.lab.bench.floor import Missing, measure_missing
from actonce.lab.bench.healing import Healed, count_delayed
from actonce.lab.bench.holdings import distinct_entries, entry_bytes, known_tasks, most_bytes_lacking, tasks_through
from actonce.lab.bench.meter import Meter, Traffic
from actonce.lab.bench.plain_sync import measure_plain_sync
from actonce.lab.bench.shapes import Cut, make_cut, outlasts
from actonce.lab.bench.workload import check_memory, post_and_remember, read_memory, task_of
from actonce.model.agent import Agent, GuardName
from actonce.sim.archive_checkers import whole_state
from actonce.sim.checkers import effect_tasks
from actonce.sim.cluster import Cluster, simulate
from actonce.sim.feed import Feed, FeedSink
from actonce.sim.locks import SIMULATED_URL
from actonce.sim.run import MakeAgent, Work
from actonce.sim.world import SimWorld
from actonce.tasks.intake.inbox import task_id
from actonce_crdt import Claim, Done, Task, pack_value

FORM_S = 60.0
QUIET_S = 10.0
HEAL_S = 120.0
"""Limits for forming, for finishing what the whole mesh began, for healing. Virtual seconds."""
IDLE_S = 1.0
WHOLE_S = 2.0
REST_S = 1.5
BATCH = 3_000
"""Entries that a side writes at once, when it is to have many."""
ENTRIES_A_TASK = 3


@dataclass(frozen=True, slots=True)
class Setup:
    """The parameters of one trial, apart from the seed. Times are in seconds."""

    replicas: int = 3
    shape: str = "halves"
    partition_s: float = 8.0
    delay_s: tuple[float, float] = (0.001, 0.002)
    """One way, drawn for each frame."""
    loss: float = 0.0
    rate: float = 20.0
    """Tasks a second."""
    to_all: bool = True
    """Each task is handed to all replicas that can be reached, which is all of them; else to one."""
    entries: int = 0
    """Further entries that each side writes while it is alone."""
    bytes_per_s: float = 125e6
    settings: Settings = LAN
    voting: bool = False
    """Some kind of task needs a majority: then all replicas vote."""
    breaks_ties: bool = False
    """The agent has a tie-breaker too. The autopilot then chooses the voters, and either half of a pair may go on."""
    work: tuple[Work, ...] = (Work("reply", lambda number: {"n": number}),)
    is_own_agent: bool = True
    """The agent is `own_agent`, so the right posts and memory are known."""
    keeps_links: bool = False
    """Links outlive the cut and retransmit what it lost. Otherwise they are replaced."""

    @property
    def names(self) -> list[str]:
        width = len(str(self.replicas - 1))
        return [f"r{number:0{width}}" for number in range(self.replicas)]

    @property
    def crossings(self) -> int:
        """How many one-way delays pass before the first frame arrives. A new link first takes a round trip."""
        return 1 if self.keeps_links else 3

    @property
    def trips_s(self) -> float:
        """The least time from the heal until a frame arrives."""
        return self.crossings * self.delay_s[0]

    @property
    def exchange_s(self) -> float:
        """The mean time from the heal until a first frame has been answered, without packet loss."""
        return (self.crossings + 1) * sum(self.delay_s) / 2

    @property
    def doubles(self) -> bool:
        """Whether the partition is long enough for a takeover. If not, no duplicate is allowed."""
        slack_s = (self.crossings + 1) * self.delay_s[1] + self.crossings * 0.4 * bool(self.loss)
        return outlasts(self.settings, self.partition_s + slack_s)


def own_agent(world: SimWorld, feed: Feed, guard: GuardName = "available") -> Agent:
    """Posts once for each message, to a feed that takes everything and can be asked."""
    agent = Agent("bench", guard=guard)
    if guard == "fenced":
        agent.lock(SIMULATED_URL)
    agent.sink("room", FeedSink(feed, world))
    agent.task("reply")(post_and_remember)
    return agent


def run_trial(seed: int, setup: Setup, make_agent: MakeAgent = own_agent) -> Healed:
    """One trial. Deterministic but for the CPU seconds."""

    async def go() -> Healed:
        return await Trial(seed, setup, make_agent).run()

    return simulate(go)


@dataclass(slots=True)
class Load:
    """A steady stream of tasks, until `stop`."""

    cluster: Cluster
    setup: Setup
    rng: random.Random
    numbers: count[int] = field(default_factory=count)
    submitted: int = 0
    stop: bool = False

    async def run(self) -> None:
        self.stop = False
        every_s = 1 / self.setup.rate
        work = self.setup.work
        while not self.stop:
            number = next(self.numbers)
            kind = work[number % len(work)]
            names = self.setup.names if self.setup.to_all else [self.rng.choice(self.setup.names)]
            for name in names:
                self.cluster.submit(name, kind.kind, kind.payload(number), f"m{number}")
            self.submitted += 1
            await asyncio.sleep(every_s)


class Trial:
    """One running trial. Create and use it inside a virtual loop."""

    def __init__(self, seed: int, setup: Setup, make_agent: MakeAgent) -> None:
        self.setup = setup
        self.seed = seed
        self.cut: Cut = make_cut(setup.shape, setup.names)
        roster = tuple(setup.names) if setup.voting and not setup.breaks_ties else ()
        self.cluster = Cluster(seed, setup.names, make_agent, setup.settings, roster)
        self.cluster.traces_entries = False
        network = self.cluster.network
        network.delay_s = setup.delay_s
        network.loss = setup.loss
        network.bytes_per_s = setup.bytes_per_s
        self.cluster.locks.delay_s = setup.delay_s
        self.cluster.locks.slow_share = 0.0
        self.meter = Meter(self.cluster)
        self.load = Load(self.cluster, setup, random.Random(f"{seed}/load"))
        self.problems: list[str] = []
        self._over: set[str] = set()
        """Tasks that every replica knew to be over when the cut began."""
        self._knowing: Counter[str] = Counter()
        """Of each task, how many sides knew it when the cut ended."""

    @property
    def engines(self) -> dict[str, Engine]:
        return {name: self.cluster.engine(name) for name in self.setup.names}

    async def run(self) -> Healed:
        await self._form()
        await asyncio.sleep(1.0)
        before = self.meter.traffic()
        await asyncio.sleep(IDLE_S)
        idle = self.meter.traffic()
        known = self._facts()
        tasks = await self._work_whole()
        whole = self.meter.traffic()
        facts = self._facts() - known
        self.meter.watch(self.engines)
        cut_at = await self._work_apart()
        missing = self._missing()
        trips_s, transfer_s = self._network_bound(missing)
        holdings = [distinct_entries(engine) for engine in self.engines.values()]
        plain = measure_plain_sync(holdings)
        healing = self.meter.traffic()
        self._count_sides()
        at_heal = [tasks_through(engine) for engine in self.engines.values()]
        heal_s, cpu_s, healed = await self._heal()
        if heal_s < trips_s + transfer_s:
            self.problems.append(f"the heal took {heal_s:g} s, below its lower bound: the benchmark is at fault")
        if not await self.cluster.until(self._finished, HEAL_S):
            self.problems.append(f"not everything was done {HEAL_S:g} s after the heal")
        self.problems += self.cluster.failures + self._wrong_answers()
        delayed, delayed_everywhere = count_delayed(at_heal, tasks_through(self.cluster.live()[0]))
        links = len(self.setup.names) * (len(self.setup.names) - 1) / 2
        seconds_idle = idle.at - before.at
        beats = (whole.at - idle.at) * (idle.size - before.size) / seconds_idle
        return Healed(
            seed=self.seed,
            network_s=heal_s,
            cpu_s=cpu_s,
            trips_s=trips_s,
            transfer_s=transfer_s,
            apply_s=missing.apply_s,
            missing_entries=missing.entries,
            missing_bytes=max(missing.size, most_bytes_lacking(holdings)),
            idle_bytes_per_s=(idle.size - before.size) / seconds_idle / links,
            idle_messages_per_s=(idle.messages - before.messages) / seconds_idle / links,
            bytes_per_task=max(0.0, whole.size - idle.size - beats) / (len(self.setup.names) - 1) / max(1, tasks),
            facts_per_task=facts / max(1, tasks),
            heal_bytes=(healed.size - healing.size) / links,
            heal_messages=(healed.messages - healing.messages) / links,
            tasks=self.load.submitted,
            doubled=self._doubled(),
            doubled_bound=self._bound(),
            lost=self._lost(),
            delayed=delayed,
            delayed_everywhere=delayed_everywhere,
            refused=self.cluster.refused,
            waiting=len(self._waiting()),
            problems=tuple(self.problems),
            pycrdt_network_s=self.setup.exchange_s + max(plain.sent) / self.setup.bytes_per_s,
            pycrdt_cpu_s=plain.cpu_s,
            pycrdt_bytes=sum(plain.sent),
            cut_s=healing.at - cut_at,
            divergence=tuple((round(at - healing.at, 6), lacking) for at, lacking in self.meter.divergence),
        )

    async def _form(self) -> None:
        for name in self.setup.names:
            self.cluster.start(name, new=name == self.setup.names[0])
            world = self.cluster.nodes[name].world
            assert world is not None
            self.meter.follow(name, world)
        size = len(self.setup.names)

        def whole() -> bool:
            engines = self.engines.values()
            complete = all(len(engine.membership.view.members) == size for engine in engines)
            if self.setup.breaks_ties and size == 2:
                return complete and all(map(pairs.is_armed, engines))
            return complete and (not self.setup.voting or all(engine.electorate.votes for engine in engines))

        if not await self.cluster.until(whole, FORM_S):
            self.problems.append(f"the mesh did not form within {FORM_S:g} s")

    async def _work_whole(self) -> int:
        loading = self.cluster.loop.create_task(self.load.run())
        await asyncio.sleep(WHOLE_S)
        await self._end(loading)
        await self.cluster.until(self._finished, QUIET_S)
        return self.load.submitted

    async def _work_apart(self) -> float:
        """Half a second of load, then the cut with load and rest. Returns the time of the cut."""
        setup = self.setup
        loop = self.cluster.loop
        loading = loop.create_task(self.load.run())
        await asyncio.sleep(0.5)
        self._over = set.intersection(*(self._done(engine) for engine in self.engines.values()))
        for source, target in self.cut.pairs:
            self.cluster.cut(source, target)
        cut_at = loop.time()
        ends = cut_at + setup.partition_s
        await asyncio.sleep(max(setup.partition_s - REST_S, setup.partition_s / 2))
        await self._end(loading)
        for number, side in enumerate(self.cut.sides if setup.entries else ()):
            await self._fill(min(side), number)
        if setup.entries:  # that they have to be passed on within each side is no part of the heal
            ends = max(ends, loop.time() + REST_S)
            await self.cluster.until(self._sides_agree, QUIET_S)
        await asyncio.sleep(max(0.0, ends - loop.time()))
        return cut_at

    async def _end(self, loading: asyncio.Task[None]) -> None:
        self.load.stop = True
        await loading

    async def _fill(self, name: str, side: int) -> None:
        """Tasks that are done already: what a long life leaves behind."""
        engine = self.cluster.engine(name)
        world = self.cluster.nodes[name].world
        assert world is not None
        kind = self.setup.work[0].kind
        ledger = engine.ledger
        payload = pack_value(self.setup.work[0].payload(0))
        result = pack_value(None)

        def write(first: int, last: int) -> None:
            for number in range(first, last):
                task = task_id(kind, f"filled-{side}-{number}")
                ledger.write(Task(task, ledger.stamp(), name, kind, payload))
                ledger.write(Claim(task, ledger.stamp(), name, 1, engine.me.incarnation))
                ledger.write(Done(task, ledger.stamp(), name, 1, True, result))

        tasks = self.setup.entries // ENTRIES_A_TASK
        step = BATCH // ENTRIES_A_TASK
        for first in range(0, tasks, step):
            world.guard(lambda first=first: write(first, min(first + step, tasks)))  # type: ignore[misc]
            await asyncio.sleep(0.05)

    def _sides_agree(self) -> bool:
        digests = {name: engine.ledger.digest for name, engine in self.engines.items()}
        return all(len({digests[name] for name in side}) == 1 for side in self.cut.sides)

    def _missing(self) -> Missing:
        found = {engine.ledger.document.digest: engine.ledger.document for engine in self.engines.values()}
        return measure_missing([found[digest] for digest in sorted(found)])

    def _network_bound(self, missing: Missing) -> tuple[float, float]:
        """The least delay and the least transfer time of any heal, in seconds.

        They are zero unless a whole side lacks an entry of a replica that cannot reach it. Across a bridge, for
        example, the last entry may be about to arrive.
        """
        documents = {name: engine.ledger.document for name, engine in self.engines.items()}
        side_of = {name: side for side in self.cut.sides for name in side}

        def must_cross(source: str, target: str) -> bool:
            author = documents[source]
            return all(documents[name].clock_of(author.client_id) < author.next_clock for name in side_of[target])

        if not any(must_cross(source, target) for source, target in self.cut.pairs):
            return 0.0, 0.0
        links = len(documents) - 1  # a replica can receive on all its links at once
        return self.setup.trips_s, missing.size / (links * self.setup.bytes_per_s)

    async def _heal(self) -> tuple[float, float, Traffic]:
        """(virtual seconds, CPU seconds of the busiest replica, traffic by then) until all digests are equal."""
        meter = self.meter
        healed_at = self.cluster.loop.time()
        meter.begin_heal()
        for source, target in self.cut.pairs:
            self._release(source, target)
        if not await self.cluster.until(lambda: meter.at_agreement is not None, HEAL_S):
            self.problems.append(f"the replicas do not agree {HEAL_S:g} s after the heal")
        meter.stop()
        end = meter.at_agreement or meter.traffic()
        return end.at - healed_at, max(meter.cpu_s.values(), default=0.0), end

    def _release(self, source: str, target: str) -> None:
        """End the cut in one direction. Nothing that was sent before arrives, unless it is sent again."""
        network = self.cluster.network
        network.held.pop((source, target), None)
        self.cluster.uncut(source, target)
        link = network.hosts[source].links.get(target)
        if self.setup.keeps_links and link is not None:
            self.meter.count_resent(link.retransmit())
        elif (target, source) not in network.cuts:
            network.reconnect(source, target)

    # What came of it

    def _wrong_answers(self) -> list[str]:
        """Check the posts and the memory of the benchmark's own agent."""
        if not self.setup.is_own_agent:
            return []
        posted = {task_of(key) for key in self._posted}
        problems = check_memory([read_memory(engine) for engine in self.engines.values()], posted)
        if silent := set(self.cluster.acknowledged) - posted:
            problems.append(f"{len(silent)} acknowledged tasks never posted")
        return problems

    def _finished(self) -> bool:
        if not self.cluster.converged():
            return False
        waiting = self._waiting()
        return all(task in waiting for engine in self.engines.values() for task in engine.claims.open)

    def _waiting(self) -> set[str]:
        """The tasks that wait for a signal or a time, and those behind them: queued turns, and parents that gather."""
        engines = self.engines.values()
        first = self.cluster.live()[0]
        states = {task: first.ledger.task(task) for task in first.ledger.tasks.open()}
        if not any(state.current_wait for state in states.values()):
            return set()
        runs = ((engine.executor, run) for engine in engines for run in engine.executor.running.values())
        parked = {run.task for executor, run in runs if executor.waits.idle_waits(run)}
        return parked | {task for task, state in states.items() if task_state(first, task, state) == "held"}

    def _facts(self) -> int:
        """Bytes of all entries, as msgpack: in one copy, from a replica that has them all once all agree."""
        engine = next(iter(self.engines.values()))
        return entry_bytes(engine)

    def _done(self, engine: Engine) -> set[str]:
        return {task for task, over in known_tasks(engine).items() if over}

    def _count_sides(self) -> None:
        for side in self.cut.sides:
            self._knowing.update(set().union(*(known_tasks(self.cluster.engine(name)) for name in side)))

    def _bound(self) -> int:
        """How many posts beyond the first the guarantees allow: one for each further side that knew the task in time,
        if the cut outlasted the grace, the task was not over by then, and nothing guards it."""
        if not self.setup.doubles:
            return 0
        specs = self.cluster.live()[0].agent.tasks
        bound = 0
        posted = self._posted
        for key, task in effect_tasks(self.cluster).items():
            spec = specs.get(task.partition("/")[0])
            guarded = spec is not None and spec.guard != "available"
            if task not in self._over and not guarded and key in posted:
                bound += max(0, self._knowing[task] - 1)
        return bound

    @property
    def _posted(self) -> Counter[str]:
        return Counter(self.cluster.feed.keys())

    def _doubled(self) -> int:
        return sum(times - 1 for times in self._posted.values())

    def _lost(self) -> int:
        """Acknowledged tasks that neither wait nor have an outcome everywhere, and receipts without a post."""
        posted = self._posted
        engines = list(self.engines.values())
        done = set.intersection(*(self._done(engine) for engine in engines))
        lost = set(self.cluster.acknowledged) - done - self._waiting()
        effects = whole_state(engines[0]).effects.items()
        return len(lost) + sum(effect.receipt is not None and key not in posted for key, effect in effects)
