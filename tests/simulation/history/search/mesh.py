"""Runs a program on simulated replicas as its users would, and collects what they see."""

import asyncio
import contextvars
from collections import defaultdict
from dataclasses import replace
from functools import partial

from tests.runtime.harness import Lab, dice
from tests.simulation.history.search.agents import CONVERSATION, make_agent
from tests.simulation.history.search.doubt_services import UnreliableServices
from tests.simulation.history.search.evidence import COMMON_NAMES, PRIVATE_NAMES, Answer, Evidence, FinalState, reason
from tests.simulation.history.search.faults import Faults
from tests.simulation.history.search.programs import TURNS
from tests.simulation.history.search.services import Services

from actonce.core.errors import ActonceError
from actonce.core.settings import Settings
from actonce.core.values.payloads import pack_payload
from actonce.engine.status.memory import recall
from actonce.engine.status.steps import finish
from actonce.features.memory.scopes import scope_of
from actonce.features.schedules.listing import conversation_schedules
from actonce.tasks.readiness import Terms
from actonce.tasks.turn_terms import with_conversation
from actonce_crdt import unpack_value

SETTINGS = Settings(
    tick_s=0.1,
    contact_window_s=0.35,
    suspicion_s=0.3,
    grace_s=0.1,
    reentry_round_trips=1,
    ask_again_s=0.1,
    retry_wait_s=0.02,
    retry_wait_max_s=0.2,
    effect_attempts_max=1000,
    silent_sender_wait_s=0.2,
    unload_after_s=0.2,
)
"""Short times, since idle heartbeats cost CPU time. A post is tried until it arrives."""
EARLY_ARCHIVE = replace(SETTINGS, compact_after_entries=4, archive_after_s=0.05, compact_absent_after_s=1.0)
LIMIT_S = 60.0
UNRELIABLE_LIMIT_S = 240.0
"""The breaker of a failing sink waits longer each time."""
RESEND_S = 0.3


class Mesh(Lab):
    def __init__(self, seed, program, setup, plan_at):
        names = "abcde"[: setup.voters]
        settings = EARLY_ARCHIVE if setup.archives_early else SETTINGS
        if program.gives_up:
            settings = replace(settings, effect_attempts_max=3)
        super().__init__(lambda world, feed: make_agent(self, world), names, settings, seed, roster=tuple(names))
        self.one_host = False
        self.rng = dice(seed, "users")
        self.program = program
        self.limit_s = UNRELIABLE_LIMIT_S if program.on_doubt else LIMIT_S
        self.evidence = Evidence()
        self.faults = Faults(self, plan_at)
        if program.on_doubt:
            self.services = UnreliableServices(self, seed)
        else:
            self.services = Services(self, loses_answers=setup.loses_answers)
        self.requests = []
        self.log = []
        self.turn = 0
        self.holder = None
        self.holders = defaultdict(list)
        """By turn, the process of each run of its handler."""
        self.has_returned = defaultdict(asyncio.Event)
        self.tasks = {}
        """The ids of the tasks whose results are awaited, by key."""
        self.told_by = defaultdict(set)

    def note(self, text):
        self.log.append(f"{self.loop.time():7.3f} {text}")

    def start(self, name, *, new=False):
        engine = super().start(name, new=new)
        self.faults.watch(engine)
        for key in self.tasks:
            self.ask_result(engine, key)
        return engine

    def reachable(self):
        return [name for name in self.names if self.is_up(name) and name not in self.faults.minority]

    async def play(self):
        """Run the program, fill in the evidence, and return whether all tasks have finished."""
        await self.form()
        await self.sure(lambda: all(map(self.has_full_roster, self.live())))
        operator = self.loop.create_task(self.services.operate()) if self.program.on_doubt else None
        has_finished = True
        try:
            async with asyncio.timeout(self.limit_s):
                await self.run_tasks()
        except TimeoutError:
            has_finished = False
        if operator is not None and operator.done():
            operator.result()
        for engine in self.live():
            for key in self.tasks:
                self.ask_result(engine, key)
            self.evidence.replicas[engine.me.name] = self.final_state(engine)
        return has_finished

    def has_full_roster(self, engine):
        return engine.electorate.votes and len(engine.electorate.version.voters) == len(self.names)

    async def run_tasks(self):
        for key in self.program.targets:
            await self.send_task("target", key)
        self.faults.is_armed = True
        await self.run_turns()
        self.faults.is_armed = False
        self.faults.end(self.faults.outage)
        await self.until(lambda: all(request.done() for request in self.requests), self.limit_s)
        for request in self.requests:
            request.result()
        await self.until(self.converged, self.limit_s)  # a late cancellation must find its target open
        for key in self.program.targets:
            await self.send_signal(self.tasks[key], "end")
        await self.quiet(self.limit_s)
        await asyncio.sleep(SETTINGS.tick_s)  # for corrections of memory, and archiving
        await self.quiet(self.limit_s)

    async def run_turns(self):
        keys = [f"turn{number}" for number in range(TURNS)]
        if self.program.is_queued:
            for key in keys:
                await self.send_task("turn", key)
        for number, key in enumerate(keys):
            if not self.program.is_queued:
                await self.send_task("turn", key)
            await self.until(partial(self.is_told, key), self.limit_s)
            self.has_returned[number].set()
            self.faults.turn_ended(number)

    def is_told(self, key):
        return bool(self.told_by[key]) and self.told_by[key].issuperset(self.reachable())

    def turn_began(self, world, number):
        self.note(f"{world.name} begins turn{number}")
        self.turn = number
        self.holder = world.name
        for bystander in self.program.bystanders:
            if bystander.turn == number and not self.holders[number]:
                name = world.name if bystander.is_on_holder else self.rng.choice(self.names)
                self.in_background(self.send_task(bystander.guard, bystander.key, name))
        self.holders[number].append(world.process.pid)

    def request_signal(self, task, name, delay_s):
        if name not in self.evidence.answers:
            self.evidence.answers[name].append(Answer(name))
            self.in_background(self.send_signal(task, name, delay_s))

    def in_background(self, request):
        self.requests.append(self.loop.create_task(request, context=contextvars.Context()))

    async def send_signal(self, task, signal, delay_s=0.0):
        await asyncio.sleep(delay_s)
        while not self.is_told(task.partition("/")[2]):
            await self.until(self.reachable, self.limit_s)
            replies = self.signal(self.rng.choice(self.reachable()), task, signal, signal, key=signal)
            if await self.is_accepted(replies):
                return

    async def send_task(self, kind, key, only_at=None):
        """Submit a task until a replica acknowledges it, and ask every replica for its result."""
        if only_at is None:
            self.await_result(key, f"{kind}/{key}")
        while True:
            await self.until(self.reachable, self.limit_s)
            engine = self.engine(only_at or self.rng.choice(self.reachable()))
            replies = []
            engine.world.guard(partial(submit, engine, kind, key, replies.append))
            if await self.is_accepted(replies):
                break
        if only_at is not None:  # the replica chooses the id of a local task
            self.await_result(key, replies[0].task)

    async def is_accepted(self, replies):
        return await self.until(lambda: replies and not isinstance(replies[0], ActonceError), RESEND_S)

    def await_result(self, key, task):
        self.tasks[key] = task
        for engine in self.live():
            self.ask_result(engine, key)

    def ask_result(self, engine, key):
        def tell(done):
            value = unpack_value(done.result)
            result = (done.ok, value if done.ok else reason(value))
            self.told_by[key].add(engine.me.name)
            if result not in self.evidence.results[key]:
                self.evidence.results[key].append(result)
                self.note(f"{engine.me.name} tells the result of {key}: {value}")

        engine.world.guard(lambda: engine.inbox.result(self.tasks[key], tell))

    def final_state(self, engine):
        conversation = f"turn/{CONVERSATION}"
        schedules = conversation_schedules(engine.memory, conversation if self.program.is_conversation else "")
        return FinalState(
            shared=read_memory(engine, PRIVATE_NAMES),
            conversation=read_memory(engine, PRIVATE_NAMES, scope_of(conversation)),
            common=read_memory(engine, COMMON_NAMES),
            schedules={schedule["name"]: schedule["payload"] for schedule in schedules},
        )


def submit(engine, kind, key, reply):
    payload = pack_payload("the payload", key)
    try:
        engine.intake.submit(kind, payload, key, reply, with_conversation(Terms(), engine.agent, kind, payload))
    except ActonceError as refusal:
        reply(refusal)


def read_memory(engine, names, scope=""):
    """Read names as `actonce memory` does. One history leaves no conflicts, so any conflict is part of the result."""
    values = {}
    for name in names:
        shown = finish(recall(engine.memory, scope + name, int(engine.world.wall() * 1000)))
        if shown and shown["value"]:
            values[name] = shown["value"]
        if shown and shown["conflicts"]:
            values[f"conflicts of {name}"] = shown["conflicts"]
    return values
