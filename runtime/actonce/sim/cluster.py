"""A simulated cluster: replicas of one agent, each with the unchanged engine, and a feed that records all effects."""

from __future__ import annotations

import asyncio  # noqa: TID251 - runs on the simulator's loop, in virtual time
import random  # noqa: TID251 - draws only from seeded generators
import traceback
from collections.abc import Callable, Coroutine, Iterable
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

from actonce.core.errors import (
    ActonceError,
    Draining,
    JournalTooNew,
    NotSettled,
    Overloaded,
    ValueUnavailable,
    raise_if_error,
)
from actonce.core.events import Event
from actonce.core.placement import NO_TRAITS, Traits
from actonce.core.settings import LAN, Settings
from actonce.core.sink import shorten
from actonce.core.values.payloads import pack_item, pack_payload
from actonce.core.world import Cancel, ProcessId
from actonce.engine.engine import Engine
from actonce.engine.handler.job import run_handler
from actonce.engine.handler.services import HandlerServices
from actonce.facade.commands import Commands
from actonce.mesh.bootstrap import SeedList
from actonce.mesh.wire.envelopes import Kind, is_envelope, open_envelope
from actonce.model.agent import Agent
from actonce.model.run import Run
from actonce.sim import disk_faults, watching
from actonce.sim.archive_checkers import OutcomeWitness
from actonce.sim.disk import Disk
from actonce.sim.feed import Feed
from actonce.sim.function_calls import FunctionCalls, lags_as_declared
from actonce.sim.history import History, Reachability
from actonce.sim.locks import LockStore
from actonce.sim.loop import VirtualLoop
from actonce.sim.network import Network
from actonce.sim.process import Process
from actonce.sim.provider import Provider
from actonce.sim.turn_log import TurnLog
from actonce.sim.world import SimWorld
from actonce.tasks.intake.inbox import Submitted
from actonce.tasks.readiness import make_terms, waits
from actonce.tasks.turns.terms import with_conversation
from actonce_crdt import VERSION, Json, pack_value, sorted_form

REST_S = 2.0
"""How long to wait for a state in which all open tasks are scheduled for later; some may still be in progress."""


@dataclass(slots=True)
class Node:
    """One replica: its disk, and its present process if it has one."""

    name: str
    disk: Disk
    world: SimWorld | None = None
    engine: Engine | None = None
    rate: float = 1.0
    wall_offset_s: float = 0.0
    traits: Traits = NO_TRAITS
    follow: bool = False
    witness: bool = False
    version: int = VERSION
    """The highest version that its next process speaks."""
    join: tuple[str, ...] = ()
    """Where it finds the others; empty: all that there are."""
    bootstrap_expect: int | None = None


class Cluster:
    """Starts, kills and restarts simulated replicas, and submits to them. Use inside `simulate`."""

    def __init__(
        self,
        seed: int,
        names: Iterable[str],
        make_agent: Callable[[SimWorld, Feed], Agent],
        settings: Settings = LAN,
        roster: tuple[str, ...] = (),
        version: int = VERSION,
    ) -> None:
        """
        Args:
            roster: names that vote, added automatically.
            version: the initial `Node.version` of all nodes.
        """
        self.roster = roster
        self.cell = ""
        """The name of the cell that its replicas are started for."""
        self.per_cell_limits = False
        self.uses_autopilot = False
        """For an agent that needs a majority, `roster` only names the first voters. Clear it once they vote."""
        self.seed = seed
        self.settings = settings
        self._make_agent = make_agent
        self.network = Network(self._rng("network"))
        self.feed = Feed(self._rng("feed"), Provider(self._rng("provider")))
        self.locks = LockStore(self._rng("locks"))
        self.nodes = {name: Node(name, Disk(self._rng(f"disk/{name}")), version=version) for name in names}
        self._pids = 0
        self._worlds: list[SimWorld] = []  # a dead process's handlers are not garbage: they stand still for ever
        self._gone: set[ProcessId] = set()
        self.history = History(self.loop.time)
        self.turns = TurnLog()
        self.functions: FunctionCalls | None = None
        """If set, it records the calls of `ctx.effect`, and keeps their results."""
        self.truth = Reachability(self.loop.time)
        self.network.inspect = self._inspect
        self.network.linked = self._linked
        self.feed.on_publish = self._published
        self.feed.effect_of = self._effect_of
        self.refused = 0
        """The number of submissions whose senders were told to try again."""
        self.acknowledged: list[str] = []
        self.failures: list[str] = []
        self._unended: dict[str, dict[Run, SimWorld]] = {}
        """By task, the runs whose "begin" has no "end" in the history yet."""
        self._outcomes = OutcomeWitness(self.failures)
        self.loop.set_exception_handler(self._broken)
        self.damaged: dict[str, tuple[bool, int]] = {}
        """Replicas whose disk was damaged since they ended; whether a durable row is gone or changed; which journal."""
        self.lost_keys: set[str] = set()
        """Keys of entries that only damaged disks held: what becomes of them is nobody's fault."""
        self.slack_s = 0.0
        """What slow links and losses may add to a silence: checkers allow for it."""
        self.skipped_s = 0.0
        self.handler_waits: Event[[]] = Event()
        """A handler on any replica has begun a durable wait."""
        self.traces_entries = True
        """Whether hooks follow each entry for the checkers. They run inside the engine, and add to its CPU time."""
        self.one_host = True
        """Whether a process table proves deaths; otherwise links that end, and addresses that refuse, have to."""

    def _rng(self, part: str) -> random.Random:
        return random.Random(f"{self.seed}/{part}")

    @property
    def loop(self) -> asyncio.AbstractEventLoop:
        return self.network.loop

    def start(self, name: str, *, new: bool = False) -> Engine:
        """A new process for this replica, on its own disk."""
        node = self.nodes[name]
        assert node.world is None or node.world.dead, f"{name} runs already"
        if node.version < node.disk.archive.journal_format:
            raise JournalTooNew(f"the journal of {name} has a format that version {node.version} cannot open")
        self._pids += 1
        rng = self._rng(f"world/{name}/{self._pids}")
        world = SimWorld(
            self.network, node.disk, name, rng, self._pids, self._gone.__contains__, self.locks, self._is_stopped
        )
        self._worlds.append(world)

        def perform(services: HandlerServices, run: Run) -> Cancel:
            self.turns.begin(world, engine, run)
            return world.runner.start(lambda: self._handle(world, services, run))

        def died() -> None:
            if self.one_host:
                self._gone.add(world.process)
            node.disk.crash()
            self.truth.end(world.process.pid)
            self.history.add("killed", world.process.pid, name)
            self.count(name)

        world.on_kill.append(died)
        world.journal.on_error = world.kill  # as the real replica: it stops, and its process ends
        agent = self._make_agent(world, self.feed)
        is_automatic = self.uses_autopilot and any(spec.guard == "majority" for spec in agent.tasks.values())
        engine = Engine(
            world,
            agent,
            name,
            node.disk.open(name),
            self.settings,
            new=new,
            bootstrap_expect=node.bootstrap_expect,
            address=name,
            traits=node.traits,
            roster=() if is_automatic else self.roster,
            follow=node.follow,
            witness=node.witness,
            highest_version=node.version,
            cell=self.cell,
            per_cell_limits=self.per_cell_limits,
            perform=perform,
            on_failed=lambda error: self.failures.append(f"{name}: {error}"),
        )
        if is_automatic and self.roster:
            engine.electorate.declared = self.roster
        self.history.add("started", world.process.pid, name, engine.me.incarnation)
        engine.majority.observed.subscribe(
            lambda what, task, epoch: self.history.add(what, world.process.pid, name, task, epoch)
        )
        engine.waits.blocked.subscribe(self.handler_waits.emit)
        world.skipped_s = self.skipped_s
        world.rate = node.rate
        world.wall_offset_s = node.wall_offset_s
        before = node.engine
        node.world = world
        node.engine = engine
        if self.traces_entries:
            watching.facts(self.history, world, engine)
            self.turns.watch(world, engine)
        if name in self.damaged:
            lossy, journal = self.damaged.pop(name)
            replaced = node.disk.journal != journal and bool(engine.damage)
            watching.damage(self.history, self.failures, name, lossy=lossy, replaced=replaced)
        world.transport.begin(engine.routes.me, engine.link_router)
        world.guard(engine.start)
        if self.traces_entries:
            self._outcomes.watch(engine)
        self.failures += watching.unrecorded_permits(before, engine)
        join = node.join or [other for other in sorted(self.nodes) if not self.nodes[other].follow]
        engine.link_router.join(join)
        if node.bootstrap_expect is not None:
            engine.bootstrap.seeds_resolved(SeedList(addresses=frozenset(join), own=frozenset(join) & {name}))
        return engine

    def forget(self) -> None:
        """Drop what was recorded of each task for the checkers, so that a long run does not fill the memory."""
        self.history.events.clear()
        self.history.outcomes.clear()
        self.history.shared.clear()
        self.history.commits.clear()
        self.turns.clear()
        self.feed.posts.clear()
        self.acknowledged.clear()
        self._outcomes.forget()

    def wipe(self, name: str) -> None:
        """Its disk is replaced by an empty one. Not while it runs."""
        self.nodes[name].disk.wipe()

    def damage(self, name: str, way: str) -> None:
        """Its disk is damaged, in one of `disk_faults.WAYS`. Not while it runs."""
        disk = self.nodes[name].disk
        before = list(disk.rows)
        self.damaged[name] = disk_faults.damage(disk, disk.rng, way), disk.journal
        self.lost_keys |= disk_faults.lost_for_all(disk, before, [node.disk for node in self.nodes.values()])

    def kill(self, name: str) -> None:
        """kill -9."""
        world = self.nodes[name].world
        if world is not None:
            world.kill()

    async def leave(self, name: str) -> None:
        """Stop a replica gracefully: drain, announce the departure, and exit."""
        node = self.nodes[name]
        world = node.world
        engine = node.engine
        assert world is not None, f"{name} does not run"
        assert engine is not None, f"{name} does not run"
        idle = asyncio.Event()
        world.guard(lambda: engine.drain(idle.set))
        await self.until(lambda: idle.is_set() or world.dead, self.settings.drain_s)
        if not world.dead:
            flushed = asyncio.Event()
            world.guard(engine.stop)
            world.guard(lambda: world.journal.append([], flushed.set))
            await self.until(lambda: flushed.is_set() or world.dead, self.settings.drain_s)
            await world.transport.stop()
            world.kill()

    async def _handle(self, world: SimWorld, services: HandlerServices, run: Run) -> None:
        if run.has_begun:  # the engine has taken its start away, so it only reports its end
            await run_handler(services, run)
            return
        for earlier in list(self._unended.get(run.task, ())):
            if earlier.revoked and earlier.open_actions:  # it stays only to record an answer
                self._record_end(earlier)
        self._unended.setdefault(run.task, {})[run] = world
        self.history.add("begin", world.process.pid, world.name, run.task, run.epoch, run.attempt)
        try:
            watched = replace(services.for_steps, watch=watching.steps(self.history, world), keeps_tracebacks=False)
            if self.functions is not None:
                record = partial(self.functions.record_function, world)
                effects = replace(services.for_effects, intercept=record, may_turn_up=lags_as_declared)
                services = replace(services, for_effects=effects)
            await run_handler(replace(services, for_steps=watched), run)
        finally:
            self._record_end(run)

    def _record_end(self, run: Run) -> None:
        runs = self._unended.get(run.task, {})
        world = runs.pop(run, None)
        if not runs:
            self._unended.pop(run.task, None)
        if world is not None and not world.dead:
            self.history.add("end", world.process.pid, world.name, run.task, run.epoch, int(run.revoked))

    def _published(self, world: SimWorld, key: str, fence: int, body: Json) -> None:
        self.history.add("publish", world.process.pid, world.name, key, fence, sorted_form(pack_value(body)).hex())

    def _effect_of(self, world: SimWorld, key: str) -> str:
        """Return the id of the effect that is sent with this idempotency key, in any of its forms."""
        engine = self.engine(world.name)
        prefix = f"{engine.agent.name}/"
        if "/" in key:
            return key.removeprefix(prefix) if key not in engine.ledger.state.effects else key
        effects = engine.ledger.state.effects
        return next((effect for effect in effects if key in (shorten(prefix + effect), shorten(effect))), key)

    def _broken(self, _: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        """A callback raised: a real engine would stop on it."""
        error = context.get("exception")
        where = traceback.extract_tb(error.__traceback__)[-1] if error is not None else "unknown"
        self.failures.append(f"{context['message']}: {error!r} at {where}")

    def _linked(self, one: Process, other: Process, up: bool) -> None:
        if isinstance(one, SimWorld) and isinstance(other, SimWorld):
            self.truth.link(one.process.pid, other.process.pid, up=up)

    def _inspect(self, process: Process, frame: bytes) -> None:
        """The rule "on disk before gossip", where it can be seen: on the wire."""
        journal = process.journal if isinstance(process, SimWorld) else None
        if journal is not None and journal.unsynced:
            if is_envelope(frame):
                envelope = open_envelope(frame)
                if envelope.kind is not Kind.DATA or envelope.source != process.name:
                    return
                frame = envelope.body
            own = self.engine(process.name).ledger.client_id
            update = watching.update_in(frame, own)
            if update in journal.unsynced and watching.first_client(update) == own:
                self.failures.append(f"{process.name}: gossiped an update that is not on its disk")

    def pause(self, name: str, *, suspend: bool = False) -> None:
        """SIGSTOP, or a laptop that goes to sleep."""
        world = self.nodes[name].world
        assert world is not None, f"{name} does not run"
        self.truth.pause(world.process.pid)
        if suspend:
            world.suspend()
        else:
            world.pause()

    def resume(self, name: str) -> None:
        """SIGCONT, or the lid is opened."""
        world = self.nodes[name].world
        assert world is not None, f"{name} does not run"
        self.truth.resume(world.process.pid)
        world.resume()

    async def hold_gil(self, world: SimWorld, task: str, seconds: float, *, is_certain: bool = True) -> None:
        """For a handler: freeze its process. Afterwards the watchdog blames the task, or suspects all that ran."""
        await world.alive()
        commands = Commands(self.engine(world.name))
        runs = [self.engine(world.name).executor.running[task]] if is_certain else []
        world.holds_gil = True
        self.pause(world.name)
        await asyncio.sleep(seconds)
        world.holds_gil = False
        if not world.dead:
            self.resume(world.name)
            world.call_soon(lambda: commands.report_gil_stall(seconds, runs=runs))
        await world.alive()

    def _is_stopped(self, process: ProcessId) -> bool:
        world = self._worlds[process.pid - 1]
        return self.one_host and world.paused and not world.holds_gil

    def cut(self, source: str, target: str) -> None:
        """Nothing arrives from `source` at `target`."""
        self.truth.cut(source, target)
        self.network.cuts.add((source, target))

    def uncut(self, source: str, target: str) -> None:
        """This direction works again."""
        self.network.uncut(source, target)
        if (target, source) not in self.network.cuts:
            self.truth.heal(source, target)

    def skew(self, name: str, offset_s: float) -> None:
        """Set the wall clock of a replica off, now and in later processes."""
        node = self.nodes[name]
        node.wall_offset_s = offset_s
        if node.world is not None:
            node.world.wall_offset_s = offset_s

    def skip_time(self, seconds: float) -> None:
        """Set all wall clocks forward, in place of simulating that time."""
        self.skipped_s += seconds
        self.history.sometimes["time skips"] += 1
        for world in self._worlds:
            world.skipped_s = self.skipped_s
            if world.wall_base is not None:  # an outvoted replica would have counted that time too
                world.wall_base += seconds

    def count(self, name: str) -> None:
        """Add up the rare branches that the present process of a replica went through."""
        node = self.nodes[name]
        if node.engine is None:
            return
        watching.count(self.history, node.engine)

    def engine(self, name: str) -> Engine:
        engine = self.nodes[name].engine
        assert engine is not None
        return engine

    def live(self) -> list[Engine]:
        """Engines of processes that are not dead."""
        nodes = (self.nodes[name] for name in sorted(self.nodes))
        return [node.engine for node in nodes if node.engine and node.world and not node.world.dead]

    def submit(self, name: str, kind: str, payload: Json, key: str, **terms: Any) -> None:
        """Submit without waiting; what gets acknowledged is remembered."""
        node = self.nodes[name]
        if node.world is None or node.engine is None:
            return
        intake = node.engine.intake

        def acknowledged(submitted: Submitted | ActonceError) -> None:
            if isinstance(submitted, Draining | NotSettled | Overloaded | ValueUnavailable):
                self.refused += 1
                return
            submitted = raise_if_error(submitted)
            self.acknowledged.append(submitted.task)
            self.history.add("acknowledged", 0, name, submitted.task)

        conversation = terms.pop("conversation", None)
        packed = pack_item(payload, node.engine.agent.payload_type(kind))
        made = with_conversation(make_terms(node.world.wall(), **terms), node.engine.agent, kind, packed, conversation)

        def submit() -> None:
            with suppress(Draining, Overloaded):
                intake.submit(kind, packed, key, acknowledged, made)

        node.world.guard(submit)

    def cancel(self, name: str, task: str) -> None:
        """Cancel the task at this replica, if it knows the task."""
        node = self.nodes[name]
        if node.world is None or node.engine is None or task not in node.engine.ledger.tasks:
            return
        cancelling = node.engine.cancelling

        def answered(word: str | ActonceError) -> None:
            self.history.sometimes[word if isinstance(word, str) else "ending unknown"] += 1

        node.world.guard(lambda: cancelling.cancel(task, answered))

    def signal(
        self,
        name: str,
        task: str,
        signal: str,
        value: Json = None,
        *,
        key: str | None = None,
        question: str | None = None,
    ) -> list[bool | ActonceError]:
        """Send a signal at this replica without waiting. The list gets the reply, if one comes."""
        node = self.nodes[name]
        replies: list[bool | ActonceError] = []
        if node.world is not None and node.engine is not None:
            signals = node.engine.signals
            packed = pack_payload("the value", value, with_type_notes=True)
            send = partial(signals.send, task=task, name=signal, value=packed, key=key, question=question)
            node.world.guard(lambda: send(reply=replies.append))
        return replies

    async def until(self, condition: Callable[[], bool], timeout_s: float) -> bool:
        """Wait in virtual time for a condition. False if it does not come true."""
        ends = self.loop.time() + timeout_s
        while not condition():
            if self.loop.time() >= ends:
                return False
            await asyncio.sleep(0.01)
        return True

    async def only_scheduled_left(self) -> bool:
        """Whether all replicas are up and converged, and every open task is scheduled for later with `delay`."""

        def resting() -> bool:
            worlds = [node.world for node in self.nodes.values() if node.world is not None]
            if any(world.dead for world in worlds) or not self.converged():
                return False
            wall_ms = min(world.wall() for world in worlds) * 1000
            return all(_due_later(engine, wall_ms) for engine in self.live())

        rested = await self.until(resting, REST_S)
        if rested:
            self.history.sometimes["due later"] += self.live()[0].ledger.tasks.open_count()
        return rested

    def lacking_blobs(self) -> list[tuple[str, bytes]]:
        """Each live replica with each blob that it refers to and lacks, though a live replica has it."""
        disks = {engine.me.name: self.nodes[engine.me.name].disk.blobs for engine in self.live()}
        held = {digest for disk in disks.values() for digest in disk.files}
        return [
            (name, digest)
            for name, disk in disks.items()
            for digest in sorted(held - disk.files.keys())
            if self.engine(name).ledger.refers_to_blob(digest)
        ]

    def converged(self) -> bool:
        """All live replicas hold the same entries, and the same texts."""
        documents = [engine.ledger.document for engine in self.live()]
        texts = {engine.memory.texts.document.digest for engine in self.live()}
        return (
            len({engine.ledger.digest for engine in self.live()}) <= 1
            and len(texts) <= 1
            and len({tuple(sorted(document.state_vector().items())) for document in documents}) <= 1
        )


def _due_later(engine: Engine, wall_ms: float) -> bool:
    """Whether something is open, and all of it waits for a time, or for what does."""
    left = set(engine.ledger.tasks.open())
    found = [waits(engine.ledger.task(task), engine.ledger.task, wall_ms) for task in left]
    return bool(found) and all(wait is not None and (not wait.on or wait.on in left) for wait in found)


def simulate[Result](scenario: Callable[[], Coroutine[Any, Any, Result]]) -> Result:
    """Run `scenario` in a fresh virtual loop."""
    with asyncio.Runner(loop_factory=VirtualLoop) as runner:
        return runner.run(scenario())
