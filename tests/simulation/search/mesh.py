"""Runs a program on simulated replicas, with its services, users and faults, and collects the evidence."""

import asyncio
import contextvars
import json
from collections import defaultdict
from dataclasses import replace
from unittest.mock import patch

from tests.runtime.harness import Lab, dice
from tests.simulation.search.agents import CONVERSATION, make_agent
from tests.simulation.search.cart_tasks import CartTasks
from tests.simulation.search.changes import Changes
from tests.simulation.search.chore_tasks import ChoreTasks
from tests.simulation.search.chores import READS
from tests.simulation.search.evidence import COMMON_NAMES, PRIVATE_NAMES, Evidence, FinalState
from tests.simulation.search.faults import Faults
from tests.simulation.search.incident_tasks import IncidentTasks
from tests.simulation.search.operators import Operator
from tests.simulation.search.pagers import PagerTasks
from tests.simulation.search.races import RaceTasks
from tests.simulation.search.services import Services
from tests.simulation.search.setups import WITNESS
from tests.simulation.search.users import Users
from tests.simulation.search.wallet_tasks import WalletTasks

from actonce.core.settings import Settings
from actonce.facade.status import pairs
from actonce.facade.status.blobs import show_value
from actonce.facade.status.memory import recall
from actonce.facade.status.steps import finish
from actonce.features.memory.scopes import scope_of
from actonce.features.schedules.listing import conversation_schedules
from actonce.server.http.api import HttpApi, HttpRequest
from actonce_crdt import parse_ref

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
INLINE_BYTES_MAX = 8
QUICKEST_COMMIT_S = 0.005
LIMIT_S = 60.0
FLAKY_LIMIT_S = 240.0
"""The breaker of a failing sink waits longer each time."""
PATIENCE_S = 1.5
HEADERS = {"content-type": "application/json", "host": "localhost"}


class Mesh(Lab):
    def __init__(self, seed, program, setup, plan_at):
        names = setup.members
        settings = EARLY_ARCHIVE if setup.archives_early else SETTINGS
        if program.gives_up:
            settings = replace(settings, effect_attempts_max=3)
        if not setup.unloads:
            settings = replace(settings, unload_after_s=LIMIT_S)
        if setup.has_blobs:
            settings = replace(settings, inline_bytes_max=INLINE_BYTES_MAX)
        roster = () if setup.is_pair else tuple(names)
        super().__init__(lambda world, feed: make_agent(self, world), names, settings, seed, roster=roster)
        self.one_host = False
        self.traces_entries = False
        self.rng = dice(seed, "users")
        self.program = program
        self.setup = setup
        self.limit_s = FLAKY_LIMIT_S if setup.is_flaky else LIMIT_S
        self.evidence = Evidence()
        self.faults = Faults(self, plan_at)
        self.services = Services(self)
        self.users = Users(self)
        self.operator = Operator(self)
        self.chore_tasks = ChoreTasks(self)
        self.cart_tasks = CartTasks(self)
        self.incident_tasks = IncidentTasks(self)
        self.wallet_tasks = WalletTasks(self)
        self.pager_tasks = PagerTasks(self)
        self.race_tasks = RaceTasks(self)
        self.changes = Changes(self)
        self.network.slow_peers_s |= setup.delays_s
        self.lagging = setup.lagging
        self.apis = {}
        self.background = []
        self.log = []
        self.turn = 0
        self.holder = None
        self.holders = defaultdict(list)
        """By turn, the process of each run of its handler."""
        self.has_returned = defaultdict(asyncio.Event)

    def note(self, text):
        self.log.append(f"{self.loop.time():7.3f} {text}")

    def start(self, name, *, new=False):
        self.nodes[name].witness = name == WITNESS
        engine = super().start(name, new=new)
        self.apis[name] = HttpApi(engine)
        self.faults.watch(engine)
        self.users.ask_results(engine)
        return engine

    def reachable(self):
        return [name for name in self.names if self.is_up(name) and name not in self.faults.minority]

    def is_awake(self, name):
        return self.is_up(name) and not self.world(name).paused

    def in_background(self, work):
        self.background.append(self.loop.create_task(work, context=contextvars.Context()))
        return self.background[-1]

    async def request(self, name, path, body=None):
        """Send an HTTP request to a member. Return its response, or None unless that has come in time."""
        if not self.is_awake(name):
            return None
        world = self.world(name)
        request = HttpRequest("POST", path, {}, HEADERS, json.dumps(body).encode() if body else b"", True)
        self.note(f"{name} is asked: {path} {body or ''}")
        try:
            async with asyncio.timeout(PATIENCE_S):
                response = await self.apis[name](request)
                await world.alive()
        except TimeoutError:
            return None
        self.note(f"{name} answers {path}: {response.status} {response.body.decode().strip()}")
        if response.status == 500:
            self.failures.append(self.log[-1])
        return response

    async def post(self, name, path, body=None):
        """As `request`, but return the body of the answer, or None unless it has succeeded."""
        cut = self.faults.cut_around(name)
        response = await self.request(name, path, body)
        answer = json.loads(response.body) if response is not None and response.status < 300 else None
        if answer and cut and cut is self.faults.cut_around(name) and acknowledges_command(path, answer):
            self.evidence.minority_answers.append(self.log[-1])
        return answer

    async def play(self):
        """Run the program, fill in the evidence, and return whether all tasks have finished."""
        await self.form()
        await self.sure(lambda: all(map(self.has_full_roster, self.live())))
        for name, commit_s in self.setup.commit_s.items():
            self.nodes[name].disk.sync_s = (QUICKEST_COMMIT_S, commit_s)
        operator = self.loop.create_task(self.operator.settle_doubts())
        has_finished = True
        try:
            async with asyncio.timeout(self.limit_s):
                await self.run_tasks()
        except TimeoutError:
            has_finished = False
        for work in (operator, *self.background):
            if work.done() and not work.cancelled():
                work.result()
        for engine in self.live():
            self.users.ask_results(engine)
            self.evidence.replicas[engine.me.name] = self.final_state(engine)
            if self.program.wallet:
                private = read_memory(engine, ("balance", "log"), scope_of("wallet/ada"))
                self.evidence.books[engine.me.name] = private | read_memory(engine, ("total", "notes"))
        return has_finished

    def has_full_roster(self, engine):
        if self.setup.store_outage:
            return pairs.is_armed(engine)
        if self.setup.is_pair:
            return engine.electorate.is_stable
        return engine.electorate.votes and len(engine.electorate.version.voters) == len(self.names)

    async def wait(self, condition):
        await self.until(condition, self.limit_s)

    async def run_tasks(self):
        for name in self.setup.blind_sinks:
            await self.users.run_task("warm_up", name)
        for key in self.program.targets:
            await self.users.send_task("target", key)
        self.faults.is_armed = True
        if self.setup.changes_roster or self.setup.deployed_guard:
            self.in_background(self.changes.run())
        extras = (
            self.chore_tasks,
            self.cart_tasks,
            self.wallet_tasks,
            self.pager_tasks,
            self.race_tasks,
            self.incident_tasks,
        )
        await asyncio.gather(self.run_turns(), *(tasks.run() for tasks in extras))
        self.faults.is_armed = False
        self.faults.end(self.faults.outage)
        await self.wait(lambda: all(work.done() for work in self.background))
        await self.wait(self.converged)  # a late cancellation must find its target open
        for key in self.program.targets:
            await self.users.send_signal(f"target/{key}", "end")
        await self.quiet(self.limit_s)
        await self.wait(lambda: not self.services.under_way.total())
        await asyncio.sleep(SETTINGS.tick_s)  # for corrections of memory, and archiving
        await self.quiet(self.limit_s)
        await self.wait(lambda: not self.lacking_blobs())
        await self.cart_tasks.look_back()

    async def run_turns(self):
        program = self.program
        if program.is_queued:
            for key in program.turn_keys:
                await self.users.send_task("turn", key)
        for number, key in enumerate(program.turn_keys):
            if not program.is_queued:
                await self.users.send_task("turn", key)
            await self.users.until_told(key)
            self.has_returned[number].set()
            self.faults.turn_ended(number)
            if not program.bills:
                await self.operator.review(key)
        if program.bills:
            for key in program.turn_keys:
                await self.operator.review(key)

    def turn_began(self, world, number):
        self.note(f"{world.name} begins turn{number}")
        self.turn = number
        self.holder = world.name
        for bystander in self.program.bystanders:
            if bystander.turn == number and not self.holders[number]:
                name = world.name if bystander.is_on_holder else self.rng.choice(self.names.removesuffix(WITNESS))
                self.in_background(self.users.send_task(bystander.guard, bystander.key, only_at=name))
        self.holders[number].append(world.process.pid)

    def final_state(self, engine):
        conversation = f"turn/{CONVERSATION}"
        schedules = conversation_schedules(engine.memory, conversation if self.program.is_conversation else "")
        return FinalState(
            shared=read_memory(engine, PRIVATE_NAMES),
            conversation=read_memory(engine, PRIVATE_NAMES, scope_of(conversation)),
            common=read_memory(engine, COMMON_NAMES),
            chore=read_memory(engine, READS),
            schedules={schedule["name"]: schedule["payload"] for schedule in schedules},
        )


def acknowledges_command(path, answer):
    """Whether an answer says that a retry, a resolution or a cancellation counts. An earlier ending may be told."""
    return path.startswith(("/retry/", "/rewind/", "/doubts/")) or answer.get("state") == "cancelled"


def read_memory(engine, names, scope=""):
    """Read names as `actonce memory` does. One history leaves no conflicts, so any conflict is part of the result."""

    def show_whole(stored):
        ref = parse_ref(stored)
        return show_value((ref and engine.world.blobs.read(ref.digest)) or stored)

    values = {}
    for name in names:
        with patch("actonce.facade.status.memory.show_value", show_whole):
            shown = finish(recall(engine.memory, scope + name, int(engine.world.wall() * 1000)))
        if shown and shown["value"]:
            values[name] = shown["value"]
        if shown and shown["conflicts"]:
            values[f"conflicts of {name}"] = shown["conflicts"]
    return values
