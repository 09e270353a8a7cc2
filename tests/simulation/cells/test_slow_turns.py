"""A split lets running turns end, so it repeats no model call. An aborted one leaves the mesh as it was."""

import asyncio
import itertools
from collections import Counter

import anyio
import pytest
from tests.agents import new_agent
from tests.runtime.harness import dice
from tests.simulation.cells.chatting import MOVING, STAYING, people
from tests.simulation.cells.deployment import AGENT, Deployment

from actonce.core.cells import slot_of
from actonce.core.errors import NotSettled, WrongState
from actonce.features.cells.split import DRAIN_S, DRAINING, PAUSE_S
from actonce.features.cells.stopping import Stopping
from actonce.sim.cluster import simulate

ADA, BOB = MOVING[:2]
MODEL_S = 10
TOOL_S = 8
SWITCH_S = 2


class Busy(Deployment):
    """A turn's payload lists its calls, as pairs of a type and seconds."""

    def __init__(self, **options):
        super().__init__(self._agent, **options)
        self.calls = Counter()
        self.sent_at = {}
        self.began_at = {}
        self.ended = set()

    def _agent(self, world, feed):
        agent = new_agent(AGENT)

        @agent.task("chat", timeout=3600)
        async def chat(ctx, calls):
            async def call(number, seconds):
                self.calls[ctx.task, number] += 1
                await anyio.sleep(seconds)

            self.began_at.setdefault(ctx.task, anyio.current_time())
            for number, (what, seconds) in enumerate(calls):
                if what == "sleep":
                    await ctx.sleep(seconds)
                elif what == "unrecorded":
                    await call(number, seconds)
                else:
                    await (ctx.effect if what == "tool" else ctx.step)(what, call, number, seconds)
            self.ended.add(ctx.task)

        @agent.task("learn")
        async def learn(ctx, fact):
            ctx.memory.list("facts").append(fact)
            return list(ctx.memory.list("facts"))

        return agent

    async def begin(self, home="ab", two="d"):
        self.home = await self.add("home", home)
        self.two = await self.add("two", two)
        return self

    async def say(self, person, *calls):
        key = str(len(self.sent_at))
        self.sent_at[f"chat/{key}"] = anyio.current_time()

        def serving():
            return [one.me.name for one in self.live() if slot_of(f"chat/{person}") in one.ledger.slots.served]

        await self.home.sure(serving)
        name = serving()[0]
        self.mesh_of(name).submit(name, "chat", [list(call) for call in calls], key, conversation=person)
        await anyio.sleep(0.05)
        return f"chat/{key}"

    async def start_draining(self, **options):
        command = asyncio.create_task(self.split(**options))
        await self.home.sure(lambda: self.count(DRAINING))
        return command

    async def pause_of(self, task):
        await self.home.sure(lambda: task in self.began_at, 100)
        return self.began_at[task] - self.sent_at[task]

    def count(self, step):
        return sum(one.step == step for one in self.progress)

    async def finish(self, repeats=0):
        await self.home.sure(lambda: self.ended == set(self.sent_at), 300)
        assert self.failures == []
        assert self.calls.total() - len(self.calls) == repeats, "a call was repeated"


async def under_slow_calls(seed, count=40):
    """Each of `count` people says one thing, within 20 s. Returns the longest pause of a moving and a staying turn."""
    busy = await Busy(seed=seed).begin()
    rng = dice(seed, "calls")
    moving, staying = people(count * 3 // 4, range(130, 256)), people(count // 4, range(120))
    tasks = {}
    for number, person in enumerate(rng.sample(moving + staying, count)):
        if number == count // 4:
            command = asyncio.create_task(busy.split())
        tasks[person] = await busy.say(person, rng.choice([("tool", TOOL_S), ("model", MODEL_S), ("unrecorded", 6)]))
        await anyio.sleep(max(0, 20 / count - 0.05))
    await command
    await busy.finish()
    assert busy.count("frozen") == 1
    return [max([await busy.pause_of(tasks[person]) for person in side]) for side in (moving, staying)]


@pytest.mark.seeds(quick=[1], soak=range(2, 30))
@pytest.mark.draws_modes
def test_a_split_waits_for_slow_calls_and_repeats_none(seed):
    moving_s, staying_s = simulate(lambda: under_slow_calls(seed))
    assert moving_s < MODEL_S + SWITCH_S
    assert staying_s < 1


async def a_turn_goes_on_and_on(what):
    busy = await Busy().begin("a")
    await busy.say(ADA, *itertools.repeat((what, 4), 12))
    await anyio.sleep(5)
    command = await busy.start_draining(pause_s=10)
    assert await busy.pause_of(await busy.say(BOB)) < 4 + SWITCH_S, "it holds up the others"
    await command
    await busy.finish()


@pytest.mark.parametrize("what", ["model", "tool"])
def test_a_long_turn_moves_between_two_calls(what):
    simulate(lambda: a_turn_goes_on_and_on(what))


def test_a_turn_that_waits_holds_up_nobody_and_begins_no_call_before_the_switch():
    async def scenario():
        busy = await Busy().begin("a")
        await busy.say(ADA, ("sleep", 2), ("model", MODEL_S))
        await busy.say(BOB, ("model", 3))
        command = await busy.start_draining()
        assert await busy.pause_of(await busy.say(MOVING[2])) < 3 + SWITCH_S
        await command
        await busy.finish()

    simulate(scenario)


@pytest.mark.slow
def test_a_step_that_outlasts_the_wait_is_repeated_once():
    async def scenario():
        busy = await Busy().begin("a")
        await busy.say(ADA, ("model", DRAIN_S + 5))
        command = await busy.start_draining()
        assert await busy.pause_of(await busy.say(BOB)) < DRAIN_S + SWITCH_S
        await command
        await busy.finish(repeats=1)

    simulate(scenario)


def test_an_effect_that_outlasts_the_wait_is_named_and_not_cut_off():
    async def scenario():
        busy = await Busy().begin("a")
        await busy.say(ADA, ("tool", 15))
        command = await busy.start_draining(pause_s=2, timeout_s=0)
        assert await busy.pause_of(await busy.say(BOB)) < 2 * 2
        with pytest.raises(NotSettled, match=r"chat/0 has an effect under way on a: .* raise --max-pause"):
            await command
        await busy.finish()

    simulate(scenario)


async def the_command_dies():
    busy = await Busy().begin()
    await busy.say(ADA, ("model", 20))
    command = await busy.start_draining()
    command.cancel()
    busy.nats.down = True
    held = await busy.say(BOB)
    assert await busy.pause_of(await busy.say(STAYING[0])) < 1
    await anyio.sleep(PAUSE_S + 1)
    assert held in busy.began_at, "new turns are held for good"
    assert await busy.pause_of(held) > PAUSE_S - 1
    await busy.finish()


def test_new_turns_start_again_without_the_command_and_the_directory():
    simulate(the_command_dies)


def test_an_abort_ends_the_wait_and_the_command():
    async def scenario():
        busy = await Busy().begin()
        await busy.say(ADA, ("model", MODEL_S))
        command = await busy.start_draining()
        held = await busy.say(BOB)
        await busy.splitting().abort()
        assert await busy.pause_of(held) < 1
        with pytest.raises(WrongState, match="was aborted"):
            await command
        await busy.finish()

    simulate(scenario)


def test_after_an_abort_a_mesh_can_leave_its_cell_and_split_later():
    async def restart_as(mesh, cell):
        mesh.cell = cell
        for name in mesh.names:
            mesh.restart(name)
            await mesh.formed()

    async def scenario():
        busy = Busy()
        home = busy.home = await busy.add("", "ab")
        assert await home.outcome("learn", "one", "1") == (True, ["one"])
        await restart_as(home, "home")
        busy.cells["home"] = busy.cells.pop("")
        await busy.add("two", "d")
        await busy.say(ADA, ("tool", TOOL_S))
        (await busy.start_draining()).cancel()
        await busy.splitting().abort()
        await busy.finish()
        await restart_as(home, "")
        assert await home.outcome("learn", "two", "2") == (True, ["one", "two"])
        assert not any("this mesh is cell" in one for one in home.engine("a").cell.warnings())
        await restart_as(home, "home")
        await busy.add("three", "g")
        assert len((await busy.split(target="three")).slots_of("three")) == 128

    simulate(scenario)


def never_lapses(self, run_max_s, drain=Stopping.drain):
    if run_max_s:
        drain(self, run_max_s)


PLANTED = {
    "no drain": ("drain", lambda *_: None, lambda: under_slow_calls(1), "was repeated"),
    "a long turn goes on": ("step_recorded", lambda *_: None, lambda: a_turn_goes_on_and_on("model"), "holds up"),
    "a drain never lapses": ("drain", never_lapses, the_command_dies, "held for good"),
}


@pytest.mark.slow
@pytest.mark.parametrize("bug", PLANTED)
def test_a_planted_bug_is_caught(bug, bug_patch):
    name, replacement, scenario, complaint = PLANTED[bug]
    bug_patch.setattr(Stopping, name, replacement)
    with pytest.raises(AssertionError, match=complaint):
        simulate(scenario)
