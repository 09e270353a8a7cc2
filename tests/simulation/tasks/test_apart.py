"""Trials: a poison task is told from the tasks that died with it, and those are neither stalled nor quarantined."""

from __future__ import annotations

import anyio
import pytest
from tests.runtime.harness import Lab, broken, run

from actonce.core.ownership import is_first
from actonce.core.settings import LAN, Settings
from actonce.engine.status.reporting import explain
from actonce.model.agent import Agent
from actonce.tasks.children import child_key
from actonce.tasks.inbox import task_id
from actonce.tasks.poison import DEATHS_MAX, OUTLIVED_S
from actonce.tasks.slots import HEADROOM
from actonce.tasks.trials import APART_S, TRIAL_S
from actonce_crdt import Passed, unpack_value

RESUMED_S = 0.5


class Chats(Lab):
    """Replicas that run chats and poison tasks. With `restarts`, a process that a task has killed comes back."""

    def __init__(self, names="abc", seed=1, *, restarts=False, guard="available", slots=64):
        self.restarts = restarts
        self.guard = guard
        self.kills = 0
        self.calls = {}
        """Chat -> the replica and time of its latest model call."""
        super().__init__(
            self._agent, names, Settings(slots=slots), seed=seed, roster=tuple(names) if guard == "majority" else ()
        )

    def _agent(self, world, feed):
        agent = Agent("kevin")

        async def think(seconds):
            await anyio.sleep(seconds)
            await world.alive()

        async def kill():
            await world.alive()
            self.kills += 1
            world.kill()
            if self.restarts:
                self.loop.call_later(0.3, lambda: self.start(world.name))
            await world.alive()

        async def model(task, seconds):
            await world.alive()
            self.calls[task] = (world.name, self.loop.time())
            await think(seconds)

        @agent.task("chat")
        async def chat(ctx, seconds):
            await ctx.step("model", model, ctx.task, seconds)

        @agent.task("busy")
        async def busy(ctx, seconds):
            for _ in range(round(4 / seconds)):
                await ctx.step("model", model, ctx.task, seconds)

        @agent.task("after_step", guard=self.guard)
        async def after_step(ctx, steps):
            for _ in range(steps):
                await ctx.step("model", think, 0.3)
            await kill()

        @agent.task("in_tool", guard=self.guard)
        async def in_tool(ctx, _):
            await ctx.step("model", think, 0.3)
            await ctx.step("tool", kill)

        @agent.task("at_start", guard=self.guard)
        async def at_start(ctx, _):
            await kill()

        @agent.task("after_sleep")
        async def after_sleep(ctx, seconds):
            await ctx.sleep(seconds)
            await kill()

        @agent.task("after_child")
        async def after_child(ctx, seconds):
            await ctx.gather(await ctx.spawn("child", seconds))
            await kill()

        @agent.task("child")
        async def child(ctx, seconds):
            await think(seconds)

        @agent.task("later")
        async def later(ctx, seconds):
            await think(seconds)
            await kill()

        return agent

    async def chat(self, count, seconds):
        await self.form()
        for number in range(count):
            self.submit("a", "chat", seconds, str(number))
        await self.sure(lambda: len(self.calls) == count)

    async def kill_and_start(self, name):
        self.kill(name)
        await anyio.sleep(0.3)
        self.start(name)

    async def ended(self, task, limit_s=90.0):
        def done():
            return next(filter(None, (engine.ledger.task(task).done for engine in self.live())), None)

        assert await self.until(lambda: done() is not None, limit_s), self.story()
        return done()

    async def check_chats(self):
        for task in list(self.calls):
            assert (await self.ended(task)).ok, task
        assert await self.done(), self.story()
        assert broken(self) == []


def test_chats_resume_at_once_after_each_of_two_kills():
    async def scenario():
        lab = Chats()
        await lab.chat(60, 30.0)
        for name in "ab":
            await anyio.sleep(10.0)
            lab.kill(name)
            await anyio.sleep(RESUMED_S)
            assert name not in {replica for replica, _ in lab.calls.values()}
        await lab.check_chats()

    run(scenario)


def test_automatic_slots_let_all_chats_of_a_dead_replica_resume_together():
    async def scenario():
        lab = Chats("ab", slots="auto")
        await lab.chat(4 * HEADROOM, 30.0)
        await anyio.sleep(2 * OUTLIVED_S)
        taken = [task for task, (replica, _) in lab.calls.items() if replica == "b"]
        assert len(taken) > HEADROOM + 2
        lab.kill("b")
        await anyio.sleep(RESUMED_S)
        assert {lab.calls[task][0] for task in taken} == {"a"}
        times = [lab.calls[task][1] for task in taken]
        assert max(times) - min(times) < LAN.tick_s / 5

    run(scenario)


def test_kills_in_quick_succession_convict_no_chat_that_had_run_for_long():
    async def scenario():
        lab = Chats()
        await lab.chat(12, 10.0)
        await anyio.sleep(2 * OUTLIVED_S)
        lab.kill("a")
        await anyio.sleep(TRIAL_S / 2)
        lab.kill("b")
        lab.kill("c")
        for name in "abc":
            lab.start(name)
        await lab.check_chats()

    run(scenario)


@pytest.mark.parametrize("names", ["ab", "abc"])
@pytest.mark.seeds(quick=[1], soak=range(2, 20))
def test_a_kill_of_all_replicas_during_a_trial_convicts_no_chat(seed, names):
    async def scenario():
        lab = Chats(names, seed)
        await lab.chat(12, 10.0)
        lab.kill("a")
        await anyio.sleep(TRIAL_S / 2)
        assert any(engine.executor.trials.is_trying for engine in lab.live())
        for name in names[1:]:
            lab.kill(name)
        for name in names:
            lab.start(name)
        await lab.check_chats()

    run(scenario)


def test_after_a_third_kill_chats_wait_for_a_bounded_time():
    async def scenario():
        lab = Chats("a")
        await lab.chat(20, 60.0)
        for _ in range(DEATHS_MAX):
            await anyio.sleep(2.0)
            await lab.kill_and_start("a")
        restarted_at = lab.loop.time()
        await anyio.sleep(2.0)
        waiting = [task for task, (_, at) in lab.calls.items() if at < restarted_at]
        assert "a process died while it ran" in explain(lab.engine("a"), waiting[-1])["waits"]
        await anyio.sleep(APART_S[0] - 1.0)
        assert all(at > restarted_at for _, at in lab.calls.values())
        await lab.check_chats()

    run(scenario)


@pytest.mark.parametrize(
    ("kind", "payload", "where"),
    [
        ("after_step", 1, "after step 'model'"),
        ("after_step", 5, "after step 'model"),
        ("in_tool", None, "after step 'model'"),
        ("at_start", None, "before it had finished a step"),
        ("after_sleep", 2.0, ""),
    ],
)
@pytest.mark.parametrize("names", ["a", "abc"])
@pytest.mark.seeds(quick=[1], soak=range(2, 20))
def test_a_poison_task_kills_two_processes(seed, names, kind, payload, where):
    async def scenario():
        lab = Chats(names, seed, restarts=names == "a")
        await lab.chat(12, 5.0)
        await anyio.sleep(0.5)
        lab.submit("a", kind, payload, "k", conversation="c")
        done = await lab.ended(f"{kind}/k")
        assert done.how == "aside"
        assert unpack_value(done.result).startswith(f"set aside: it ended its process 2 times, {where}")
        assert lab.kills == lab.live()[0].ledger.task(f"{kind}/k").deaths == 2
        await lab.check_chats()

    run(scenario)


@pytest.mark.parametrize("kind", ["after_step", "at_start"])
@pytest.mark.seeds(slow=range(4), soak=range(4, 20))
def test_a_poison_task_kills_two_processes_among_chats_that_finish_steps(seed, kind):
    async def scenario():
        lab = Chats(seed=seed, restarts=True)
        await lab.form()
        for number in range(60):
            lab.submit("a", "busy", 0.4 + number / 100, str(number))
        await anyio.sleep(1.5 + seed / 30)
        lab.submit("a", kind, 1, "k", conversation="c")
        assert (await lab.ended(f"{kind}/k")).how == "aside"
        assert lab.kills == 2
        await lab.check_chats()

    run(scenario)


@pytest.mark.seeds(quick=[1], soak=range(2, 20))
def test_a_task_that_kills_before_its_claim_is_read_kills_two_processes(seed):
    async def scenario():
        lab = Chats(seed=seed)
        a = await lab.form()
        key = next(key for key in "klmnopq" if not is_first(a.me, f"at_start/{key}", a.membership.in_play()))
        lab.submit("a", "at_start", None, key)
        assert (await lab.ended(f"at_start/{key}")).how == "aside"
        assert lab.kills == 2

    run(scenario)


def test_a_task_whose_submission_died_with_it_kills_two_processes():
    async def scenario():
        lab = Chats()
        a = await lab.form()
        await anyio.sleep(0.5)
        key = next(key for key in "klmnopq" if is_first(a.me, f"at_start/{key}", a.membership.in_play()))
        lab.kills += 1
        lab.kill("a")  # as if that task had been submitted there, and had killed it before anything was sent
        await anyio.sleep(0.5)
        lab.submit("b", "at_start", None, key)
        assert (await lab.ended(f"at_start/{key}", 5.0)).how == "aside"
        assert lab.kills == 2

    run(scenario)


def test_a_task_that_kills_after_a_gather_kills_two_processes():
    """On one replica, whose disk has the child's outcome. A peer may not have read it."""

    async def scenario():
        lab = Chats("a", restarts=True)
        await lab.chat(12, 5.0)
        lab.submit("a", "after_child", 2.0, "k")
        assert (await lab.ended("after_child/k")).how == "aside"
        assert lab.kills == 2
        await lab.check_chats()

    run(scenario)


def test_a_guarded_poison_task_kills_two_processes():
    async def scenario():
        lab = Chats("abcde", guard="majority")
        await lab.chat(12, 5.0)
        await anyio.sleep(2.0)  # for the roster
        lab.submit("a", "after_step", 1, "k")
        assert (await lab.ended("after_step/k", 10.0)).how == "aside"
        assert lab.kills == 2
        await lab.check_chats()

    run(scenario)


@pytest.mark.parametrize("seconds", [TRIAL_S + 0.01, 1.5 * TRIAL_S, 2 * TRIAL_S, 1.0, 15.0])
@pytest.mark.parametrize("names", ["a", "abc"])
@pytest.mark.seeds(slow=[1], soak=range(2, 20))
def test_a_task_that_kills_later_gets_no_other_task_quarantined(seed, names, seconds):
    async def scenario():
        lab = Chats(names, seed, restarts=True)
        await lab.form()
        for number in range(20):
            lab.submit("a", "chat", 2.0, str(number))
        lab.submit("a", "later", seconds, "k")
        assert (await lab.ended("later/k")).how == "aside"
        assert lab.kills <= DEATHS_MAX + 3
        await lab.sure(lambda: len(lab.calls) == 20)
        await lab.check_chats()

    run(scenario)


def test_a_death_that_convicts_a_task_is_not_counted_against_others():
    async def scenario():
        lab = Chats("a", restarts=True)
        await lab.chat(1, 60.0)
        await anyio.sleep(0.5)
        for key in "12":
            lab.submit("a", "after_step", 1, key)
            assert (await lab.ended(f"after_step/{key}")).how == "aside"
            await anyio.sleep(1.0)
        assert lab.kills == 4
        assert lab.state("chat/0").deaths == 2
        await lab.check_chats()

    run(scenario)


def test_a_child_starts_beside_its_waiting_parent():
    """Or a child that saw a process die would wait for its parent, and that for the child."""
    agent = Agent("kevin")

    @agent.task("child")
    async def child(ctx, payload):
        return "grown"

    @agent.task("parent")
    async def parent(ctx, payload):
        return await ctx.gather(await ctx.spawn("child", None, key="c"))

    async def scenario():
        lab = Lab(agent)
        ledger = (await lab.form()).ledger
        for task in ("parent/k", task_id("child", child_key("parent/k", "c"))):
            ledger.write(Passed(task, ledger.stamp(), "b", 0, DEATHS_MAX))
        assert await lab.outcome("parent") == (True, ["grown"])

    run(scenario)
