"""The harness of all tests that run replicas in virtual time."""

import asyncio
import random
from collections import Counter
from collections.abc import Callable, Coroutine, Sequence
from dataclasses import replace
from typing import Any

from tests.agents import current_modes

from actonce.core.settings import LAN, Settings
from actonce.core.values.payloads import pack_payload
from actonce.core.world import nothing
from actonce.engine.engine import Engine
from actonce.guards.autopilot import VOTERS_MIN
from actonce.model.agent import Agent
from actonce.sim.cluster import Cluster, simulate
from actonce.sim.run import MakeAgent
from actonce.sim.work_checkers import LIVENESS, SAFETY
from actonce.sim.world import SimWorld
from actonce.tasks.intake.inbox import Submitted
from actonce_crdt import VERSION, VOTERS_MAX, Done, Json, TaskState, unpack_value

WAIT_S = 60.0
WHOLE_S = 30.0
SETTLE_S = 5.0


class Lab(Cluster):
    """A mesh of replicas. They share the sinks and handlers of one `Agent`, or each process makes its own."""

    wait_s = WAIT_S
    """How long `sure` waits."""
    lagging: Sequence[str] = ()
    """The replicas that start with `Settings.may_lag`."""

    def __init__(
        self,
        agent: Agent | MakeAgent,
        names: Sequence[str] = "a",
        settings: Settings = LAN,
        seed: int = 1,
        version: int = VERSION,
        roster: tuple[str, ...] = (),
    ) -> None:
        make_agent = (lambda world, feed: agent) if isinstance(agent, Agent) else agent
        super().__init__(seed, names, make_agent, settings, roster, version)
        self.names = names
        self._stubborn: set[str] = set()

    def start(self, name: str, *, new: bool = False) -> Engine:
        if self.lagging:
            self.settings = replace(self.settings, may_lag=name in self.lagging)
        engine = super().start(name, new=new)
        if name in self._stubborn:
            engine.clock_vote.count = nothing
        return engine

    def force_skew(self, name: str, offset_s: float) -> None:
        """As `skew`, but the replica keeps its wrong time, as where no majority of the clocks could outvote it."""
        self.skew(name, offset_s)
        self._stubborn.add(name)
        if (engine := self.nodes[name].engine) is not None:
            engine.clock_vote.count = nothing

    def launch(self, names: Sequence[str] | None = None) -> None:
        """Start these replicas, or all. The first makes the mesh."""
        for index, name in enumerate(names or self.names):
            self.start(name, new=index == 0)

    async def meet(self, names: Sequence[str] | None = None) -> None:
        """Launch, and wait until the replicas see each other. They may not act yet."""
        self.launch(names)
        await self.sure(lambda: self.all_see(len(names or self.names)))
        await self.seat_voters()

    async def form(self, names: Sequence[str] | None = None) -> Engine:
        """Launch, and wait until the replicas act in one view. Returns the first."""
        self.launch(names)
        await self.sure(self.is_formed)
        await self.seat_voters()
        return self.engine((names or self.names)[0])

    async def seat_voters(self) -> None:
        """Make the live members of a guarded agent voters at once. The autopilot would wait for two seconds."""
        if self.roster or current_modes["guard"] != "majority":
            return  # the test has chosen its own roster or guards
        members = [engine for engine in self.live() if not engine.follow]
        if not VOTERS_MIN <= len(members) <= VOTERS_MAX:
            return
        if not any(spec.guard == "majority" for spec in members[0].agent.tasks.values()):
            return
        electorates = [engine.electorate for engine in members]
        for electorate in electorates:
            electorate.declared = tuple(engine.me.name for engine in members)
        await self.sure(lambda: all(one.is_stable and len(one.version.voters) == len(members) for one in electorates))
        for electorate in electorates:
            electorate.declared = ()

    def all_see(self, size: int) -> bool:
        return all(len(engine.membership.view.members) == size for engine in self.live())

    def all_act(self) -> bool:
        """Whether every live replica may act, in a view of exactly the live ones."""
        live = {engine.me for engine in self.live()}
        return all(e.membership.view.members == live and e.membership.act_until() > e.world.now() for e in self.live())

    def is_formed(self) -> bool:
        return self.all_act() and not any(engine.membership.view.lingering for engine in self.live())

    async def formed(self, timeout_s: float = SETTLE_S) -> bool:
        return await self.until(self.is_formed, timeout_s)

    async def whole(self) -> bool:
        """Wait until all replicas are live, in one view, and act."""
        return await self.until(lambda: len(self.live()) == len(self.nodes) and self.all_act(), WHOLE_S)

    async def sure(self, condition: Callable[[], bool], limit_s: float | None = None) -> None:
        """Wait in virtual time for what must come."""
        assert await self.until(condition, limit_s or self.wait_s), self.story()

    async def done(self, timeout_s: float = WAIT_S) -> bool:
        """Wait until no task is open and all documents are equal."""
        return await self.until(
            lambda: not any(e.ledger.tasks.open_count() for e in self.live()) and self.converged(), timeout_s
        )

    async def quiet(self, timeout_s: float = WAIT_S) -> bool:
        """Wait until no task is open, all documents are equal and on disk. False if that does not happen."""
        return await self.until(lambda: all(map(_is_done, self.live())) and self.converged(), timeout_s)

    async def lapse(self, seconds: float) -> None:
        """Let virtual time go by."""
        await self.until(lambda: False, seconds)

    def world(self, name: str = "a") -> SimWorld:
        world = self.nodes[name].world
        assert world is not None
        return world

    def is_up(self, name: str) -> bool:
        world = self.nodes[name].world
        return world is not None and not world.dead

    def restart(self, name: str) -> Engine:
        """kill -9 and a new process at once."""
        self.kill(name)
        return self.start(name)

    def isolate(self, name, *, both_ways=True):
        for other in self.nodes.keys() - {name}:
            self.cut(name, other)
            if both_ways:
                self.cut(other, name)

    def heal(self):
        for source, target in sorted(self.network.cuts):
            self.uncut(source, target)

    def put(self, kind: str, payload: Json = None, key: str | None = "k", name: str = "a") -> list[Submitted]:
        """Submit; the list gets the answer once the task is safe."""
        answers: list[Submitted] = []
        self.engine(name).inbox.submit(kind, pack_payload("the payload", payload), key, answers.append)
        return answers

    def state(self, task: str, name: str = "a") -> TaskState:
        return self.engine(name).ledger.state.tasks[task]

    async def outcome(self, kind: str, payload: Json = None, key: str = "k", name: str = "a") -> tuple[bool, Any]:
        """Submit and wait: whether it went well, and its result or error."""
        done: list[Done] = []
        self.put(kind, payload, key, name)
        self.engine(name).inbox.result(f"{kind}/{key}", done.append)
        await self.sure(lambda: bool(done))
        return done[0].ok, unpack_value(done[0].result)

    def knows_outcome(self, task: str) -> list[str]:
        """Settled live replicas that know how this task ended. (One that restarts may know what nobody read.)"""
        settled = [engine for engine in self.live() if engine.membership.settled is not None]
        states = [(engine.me.name, engine.ledger.task(task)) for engine in settled]
        return [name for name, state in states if state.done is not None]

    def twice(self) -> list[str]:
        """Effects that the feed carried out more than once."""
        return sorted(key for key, count in Counter(self.feed.keys()).items() if count > 1)

    def lost(self) -> list[str]:
        """Acknowledged tasks without their effect."""
        return sorted(set(self.acknowledged) - {post.key.rpartition("/")[0] for post in self.feed.posts})

    def story(self) -> str:
        """For the message of a failure."""
        lines = [f"seed {self.seed}, {self.loop.time():.3f} s; failures {self.failures}"]
        for engine in self.live():
            until = engine.membership.act_until() - engine.world.now()
            lines.append(f"{engine.me} acts for {until:.3f} s, open {engine.ledger.tasks.open()}")
            lines.append(f"    {engine.membership.view}")
            lines += [f"    {at - 1_700_000_000:.3f} {text}" for at, text in list(engine.notes)[-20:]]
        lines += [str(post) for post in self.feed.posts if post.key in self.twice()]
        return "\n".join(lines)


class Later:
    """The world of a replica that has not started yet."""

    def __init__(self, lab: Lab, name: str = "a") -> None:
        self._lab, self._name = lab, name

    def __getattr__(self, what: str) -> Any:
        return getattr(self._lab.world(self._name), what)


def run[Result](scenario: Callable[..., Coroutine[Any, Any, Result]], *args: Any) -> Result:
    """Run a scenario in virtual time."""
    return simulate(lambda: scenario(*args))


async def turns(count: int = 20) -> None:
    """Let the loop turn, without time passing."""
    for _ in range(count):
        await asyncio.sleep(0)


def broken(cluster: Cluster) -> list[str]:
    """What the checkers say."""
    return [violation for checker in (*SAFETY, *LIVENESS) for violation in checker(cluster)]


def dice(seed: int, part: str) -> random.Random:
    """Randomness of a scenario itself, apart from that of its mesh."""
    return random.Random(f"scenario/{part}/{seed}")


def _is_done(engine: Engine) -> bool:
    written = engine.ledger.durable_clock == engine.ledger.next_clock
    return not engine.ledger.tasks.open_count() and engine.executor.idle and written
