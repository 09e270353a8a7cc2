"""Trials: a poison task is told from the tasks that died with it, and those are neither stalled nor quarantined."""

from __future__ import annotations

import re

import anyio
import pytest
from tests.agents import new_agent
from tests.marks import others_soak
from tests.runtime.harness import Lab, broken, dice, run

from actonce.core.ownership import is_first
from actonce.core.settings import LAN, Settings
from actonce.facade.status.reporting import explain
from actonce.tasks.children import child_key
from actonce.tasks.intake.inbox import task_id
from actonce.tasks.poison import deaths as poison
from actonce.tasks.poison import trials
from actonce.tasks.poison.deaths import DEATHS_MAX, OUTLIVED_S, Poison
from actonce.tasks.poison.trials import APART_S, LAST_UP_S, TURN_S
from actonce.tasks.worker_slots import HEADROOM
from actonce_crdt import Note, Passed, read_note, unpack_value

RESUMED_S = 0.5
KILLS_MAX = 4
"""Of a task that kills at its start or after a step."""
SLOW_RESTART_S = (1.0, 3.0)
"""As long as a real process takes, so that two of three replicas are often down together."""


class Chats(Lab):
    """Replicas that run chats and poison tasks. With `restarts`, a process that a task has killed comes back."""

    restart_s = (0.3, 0.3)
    """The range of the time after which it comes back."""

    def __init__(self, names="abc", seed=1, *, restarts=False, guard=None, slots=64):
        self.restarts = restarts
        self.restart_dice = dice(seed, "restarts")
        self.guard = guard
        self.kills = 0
        self.outages = 0
        """Kills by a task that left no replica up."""
        self.given_up = []
        self.was_anybody_on_trial = False
        self.calls = {}
        """Chat -> the replica and time of its latest model call."""
        super().__init__(
            self._agent, names, Settings(slots=slots), seed=seed, roster=tuple(names) if guard == "majority" else ()
        )

    def _agent(self, world, feed):
        agent = new_agent("kevin", guard=self.guard)

        async def think(seconds):
            await anyio.sleep(seconds)
            await world.alive()

        async def kill():
            await world.alive()
            self.kills += 1
            world.kill()
            self.outages += not self.live()
            if self.restarts:
                self.loop.call_later(self.restart_dice.uniform(*self.restart_s), lambda: self.start(world.name))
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

    async def poison(self, kind, payload=None, key="k", **terms):
        """Submit until that is acknowledged, as a client does. Returns the task's outcome."""
        while f"{kind}/{key}" not in self.acknowledged:
            await self.sure(self.live)
            self.submit(self.live()[0].me.name, kind, payload, key, **terms)
            await self.until(lambda: f"{kind}/{key}" in self.acknowledged, 0.5)
        return await self.ended(f"{kind}/{key}")

    def is_anybody_on_trial(self):
        views = [engine.ledger.state for engine in self.live()]
        return any(
            read_note(step)[0] is Note.TRIAL for view in views for task in view.tasks for step in view.steps_of(task)
        )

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


async def takeover_s():
    """How long the chats of a killed replica wait at most, some of which had only just started."""
    lab = Chats()
    await lab.chat(30, 5.0)
    taken = [task for task, (replica, _) in lab.calls.items() if replica == "a"]
    killed_at = lab.loop.time()
    lab.kill("a")
    await lab.sure(lambda: all(lab.calls[task][0] != "a" for task in taken))
    return max(lab.calls[task][1] for task in taken) - killed_at


@pytest.mark.modes(guard="available")
def test_no_chat_waits_for_another_after_one_kill():
    assert run(takeover_s) < TURN_S / 2


@pytest.mark.modes(guard="available")
def test_turns_after_one_kill_would_delay_the_takeover(bug_patch):
    bug_patch.setattr(Poison, "_has_died_before", lambda *_: True)
    assert run(takeover_s) > 2 * TURN_S


async def two_kills(seed, names, count, apart_s, *, restarts=True):
    """The second kill hits a replica this long after it has resumed a chat. Returns the lab."""
    lab = Chats(names, seed, slots="auto")
    await lab.chat(count, 3.0)
    first = lab.calls["chat/0"][0]
    lab.kill(first)
    killed_at = lab.loop.time()
    taken = [task for task, (replica, _) in lab.calls.items() if replica == first]
    if restarts:
        lab.loop.call_later(0.3, lambda: lab.start(first))
    await lab.sure(lambda: any(lab.calls[task][1] > killed_at for task in taken))
    second = next(lab.calls[task][0] for task in taken if lab.calls[task][1] > killed_at)
    await anyio.sleep(apart_s)
    lab.was_anybody_on_trial = lab.is_anybody_on_trial()
    lab.kill(second)
    if restarts:
        lab.loop.call_later(0.3, lambda: lab.start(second))
    lab.given_up = [task for task in list(lab.calls) if not (await lab.ended(task)).ok]
    assert await lab.done(), lab.story()
    assert broken(lab) == []
    return lab


@pytest.mark.parametrize("apart_s", others_soak([0.0, TURN_S / 2, 1.5 * TURN_S, 0.5, 2.5], but=[0.0, 2.5]))
@pytest.mark.parametrize(("names", "count"), [("a", 1), ("a", 12), ("abc", 1), ("abc", 12)])
@pytest.mark.seeds(quick=[1], soak=range(2, 20))
@pytest.mark.draws_modes
def test_two_kills_convict_no_chat(seed, names, count, apart_s):
    lab = run(two_kills, seed, names, count, apart_s)
    assert lab.given_up == []
    assert not lab.was_anybody_on_trial, "a replica of 0.4.0 would have convicted it"


@pytest.mark.parametrize("names", ["a", "abc"])
@pytest.mark.seeds(slow=[1], soak=range(2, 10))
def test_two_kills_convict_none_of_many_chats(seed, names):
    assert run(two_kills, seed, names, 120, 0.0).given_up == []


def begin_trials_after_one_death(monkeypatch):
    """As a replica of 0.4.0 does."""
    monkeypatch.setattr(Poison, "_has_died_before", lambda *_: True)
    monkeypatch.setattr(trials, "DEATHS_MAX", 2)


@pytest.mark.seeds(quick=[1], soak=range(2, 20))
@pytest.mark.draws_modes
def test_a_trial_that_an_older_release_began_after_one_kill_convicts_no_chat(seed, monkeypatch):
    begin_trials_after_one_death(monkeypatch)
    lab = run(two_kills, seed, "abc", 12, 0.0)
    assert lab.was_anybody_on_trial
    assert lab.given_up == []


def test_a_verdict_from_two_deaths_is_caught(catch, bug_patch, monkeypatch):
    begin_trials_after_one_death(monkeypatch)
    bug_patch.setattr(poison, "DEATHS_MAX", 2)
    catch(1, lambda seed: run(two_kills, seed, "abc", 12, 0.0).given_up)


@pytest.mark.modes(guard="available")
def test_the_last_replica_waits_for_another_for_a_bounded_time():
    async def scenario():
        lab = Chats()
        await lab.chat(30, 5.0)
        for name in "ab":
            lab.kill(name)
            await anyio.sleep(TURN_S)
        await anyio.sleep(1.0)
        waiting = [task for task, (replica, _) in lab.calls.items() if replica != "c"]
        assert "This replica is the last" in explain(lab.engine("c"), waiting[0])["waits"]
        lab.submit("c", "chat", 0.1, "new")
        assert (await lab.ended("chat/new", RESUMED_S)).ok
        await anyio.sleep(LAST_UP_S)
        assert {replica for replica, _ in lab.calls.values()} == {"c"}
        await lab.check_chats()

    run(scenario)


@pytest.mark.modes(guard="available")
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
        await anyio.sleep(TURN_S / 2)
        lab.kill("b")
        lab.kill("c")
        for name in "abc":
            lab.start(name)
        await lab.check_chats()

    run(scenario)


@pytest.mark.parametrize("names", ["ab", "abc"])
@pytest.mark.seeds(quick=[1], soak=range(2, 20))
@pytest.mark.draws_modes
def test_a_kill_of_all_replicas_during_a_takeover_convicts_no_chat(seed, names):
    async def scenario():
        lab = Chats(names, seed)
        await lab.chat(12, 10.0)
        lab.kill("a")
        await anyio.sleep(TURN_S / 2)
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
        restarted_at = 0.0
        for _ in range(DEATHS_MAX):
            await lab.sure(lambda since=restarted_at: all(at >= since for _, at in lab.calls.values()))
            await lab.kill_and_start("a")
            restarted_at = lab.loop.time()
        await anyio.sleep(2.0)
        waiting = [task for task, (_, at) in lab.calls.items() if at < restarted_at]
        assert "a process died while it ran" in explain(lab.engine("a"), waiting[len(waiting) // 2])["waits"]
        await anyio.sleep(APART_S[0] - 1.0)
        assert all(at > restarted_at for _, at in lab.calls.values())
        await lab.check_chats()

    run(scenario)


@pytest.mark.promise("A task keeps killing its process")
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
@pytest.mark.draws_modes
def test_a_poison_task_kills_at_most_four_processes(seed, names, kind, payload, where):
    async def scenario():
        lab = Chats(names, seed, restarts=True)
        await lab.chat(12, 5.0)
        await anyio.sleep(0.5)
        done = await lab.poison(kind, payload, conversation="c")
        assert done.how == "aside"
        assert re.match(rf"set aside: it ended its process [34] times, {where}", unpack_value(done.result))
        assert lab.kills <= KILLS_MAX
        assert names == "a" or not lab.outages
        await lab.check_chats()

    run(scenario)


async def among_busy_chats(seed, names, kind, count, restart_s=Chats.restart_s):
    """Returns the number of processes that a poison task kills. With an even seed, the first may leave no trace."""
    lab = Chats(names, seed, restarts=True, slots="auto")
    lab.restart_s = restart_s
    await lab.form()
    for number in range(count):
        lab.submit("a", "busy", 1.4 + number % 60 / 100, str(number))
    await anyio.sleep(1.2 + seed % 30 / 30)
    assert (await lab.poison(kind, 1, **({"conversation": "c"} if seed % 2 else {}))).how == "aside"
    await lab.check_chats()
    return lab.kills


@pytest.mark.parametrize("kind", ["after_step", "at_start"])
@pytest.mark.parametrize("names", ["a", "abc"])
@pytest.mark.seeds(slow=[0], soak=range(1, 20))
def test_a_poison_task_is_found_among_ten_times_as_many_chats_that_finish_steps(seed, names, kind):
    assert run(among_busy_chats, seed, names, kind, 120) <= KILLS_MAX


@pytest.mark.seeds(slow=[1], soak=range(2, 20))
def test_a_poison_task_is_found_as_soon_if_restarts_are_so_slow_that_the_majority_is_lost(seed):
    assert run(among_busy_chats, seed, "abc", "after_step", 40, SLOW_RESTART_S) <= KILLS_MAX


def with_turns_shorter_than_the_votes(seed, monkeypatch):
    """Raises unless each chat succeeds. The votes of a mesh with long leases take longer than any turn."""
    monkeypatch.setattr(trials, "LAGGING_S_MAX", 0.5)
    run(among_busy_chats, seed, "abc", "after_step", 40, SLOW_RESTART_S)


@pytest.mark.seeds(slow=[1], soak=range(100, 120))
def test_no_chat_is_quarantined_for_a_poison_task_that_starts_after_its_turn(seed, monkeypatch):
    with_turns_shorter_than_the_votes(seed, monkeypatch)


@pytest.mark.slow
def test_a_late_lead_that_is_no_suspect_is_caught(bug_patch, monkeypatch):
    bug_patch.setattr(trials.Trials, "_starts_as_lead", lambda self, task: task == self._lead)

    def try_seeds():  # about one seed in three shows the bug, so a shift in timing does not matter
        for seed in range(4, 12):
            with_turns_shorter_than_the_votes(seed, monkeypatch)

    with pytest.raises(AssertionError, match="busy/"):
        try_seeds()


@pytest.mark.slow
def test_a_poison_task_kills_more_processes_without_turns(catch, bug_patch):
    bug_patch.setattr(trials, "TURNS_S_MAX", 0.0)
    catch(1, lambda seed: run(among_busy_chats, seed, "a", "after_step", 12) > KILLS_MAX)


@pytest.mark.seeds(quick=[1], soak=range(2, 20))
@pytest.mark.draws_modes
def test_a_task_that_kills_before_its_claim_is_read_kills_at_most_four_processes(seed):
    async def scenario():
        lab = Chats(seed=seed, restarts=True)
        a = await lab.form()
        key = next(key for key in "klmnopq" if not is_first(a.me, f"at_start/{key}", a.membership.in_play()))
        assert (await lab.poison("at_start", key=key)).how == "aside"
        assert lab.kills <= KILLS_MAX

    run(scenario)


def test_a_task_that_kills_after_a_gather_kills_at_most_four_processes():
    """On one replica, whose disk has the child's outcome. A peer may not have read it."""

    async def scenario():
        lab = Chats("a", restarts=True)
        await lab.chat(12, 5.0)
        assert (await lab.poison("after_child", 2.0)).how == "aside"
        assert lab.kills <= KILLS_MAX
        await lab.check_chats()

    run(scenario)


def test_a_guarded_poison_task_kills_at_most_four_processes():
    async def scenario():
        lab = Chats("abcde", guard="majority", restarts=True)
        await lab.chat(12, 5.0)
        await anyio.sleep(2.0)  # for the roster
        assert (await lab.poison("after_step", 1)).how == "aside"
        assert lab.kills <= KILLS_MAX
        await lab.check_chats()

    run(scenario)


@pytest.mark.parametrize(
    "seconds", others_soak([TURN_S + 0.01, 1.5 * TURN_S, 2 * TURN_S, 1.0, 15.0], but=[TURN_S + 0.01, 15.0])
)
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


async def outlives_poison_tasks():
    """Whether a chat in one long model call does, although their deaths count against it."""
    lab = Chats("a", restarts=True)
    await lab.chat(1, 60.0)
    for key in "123":
        await anyio.sleep(1.0)
        assert (await lab.poison("after_step", 1, key)).how == "aside"
    return (await lab.ended("chat/0")).ok and lab.kills <= 3 * KILLS_MAX


def test_a_conviction_clears_the_other_suspects():
    assert run(outlives_poison_tasks)


@pytest.mark.parametrize(("name", "bug"), [("is_explained", False), ("_advanced_leads", lambda *_: [])])
def test_the_next_poison_task_convicts_a_chat_without_each_rule(name, bug, bug_patch):
    bug_patch.setattr(Poison, name, bug)
    assert not run(outlives_poison_tasks)


def test_a_child_starts_beside_its_waiting_parent():
    """Or a child that saw a process die would wait for its parent, and that for the child."""
    agent = new_agent("kevin")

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
