"""Signals keep their order, each one counts, and none is lost without a word."""

import asyncio
import json
import logging
import re
from contextlib import suppress
from dataclasses import replace

import pytest
from tests.agents import new_agent
from tests.simulation.waits.waiting import ARCHIVING, QUICK, Desk, compact

from actonce import CallableSink, NonRetryable, WaitTimeout, WrongState
from actonce.core.http_protocol import http_token
from actonce.facade.status.reporting import explain
from actonce.features.waits import signals
from actonce.server.http.api import HttpApi, HttpRequest
from actonce.sim.cluster import simulate
from actonce.tasks.replication.barrier import ReplicationBarrier
from actonce.tasks.replication.confirmed import Confirmations
from actonce.testing import Harness

SECRET = b"a secret that all three replicas share"
GUARDS = ["available", "majority"]


def declare_collect(agent):
    @agent.task("collect")
    async def collect(ctx, is_busy):
        if is_busy:
            await ctx.wait_for("ready")
        rows = []
        while True:
            event, row = await ctx.first(end=ctx.wait_for("end"), row=ctx.wait_for("row"))
            if event == "end":
                return rows
            rows.append(row)


def owner_and_others(desk, task):
    owner = desk.engine("a").ledger.task(task).claim.claimant[0]
    return owner, *sorted(set("abc") - {owner})


def slow_down(desk, one, other):
    desk.network.slow_s[frozenset((one, other))] = 0.2


# Order


async def rows_and_end_by_a_wrong_clock(guard="available", behind_s=3600):
    desk = await Desk(declare_collect, guard=guard).form()
    task = desk.put("collect", True)
    await desk.asleep(task)
    desk.force_skew("b", -behind_s)
    for row in range(3):
        assert await desk.send(task, row, name="row", at="a") is True
    assert await desk.send(task, None, name="end", at="b") is True
    await desk.send(task, None, name="ready")
    assert await desk.outcome(task) == [0, 1, 2]


@pytest.mark.parametrize("behind_s", [0.05, 3600])
@pytest.mark.parametrize("guard", GUARDS)
def test_the_end_does_not_overtake_the_rows_if_its_replicas_clock_is_behind(guard, behind_s):
    simulate(lambda: rows_and_end_by_a_wrong_clock(guard, behind_s))


async def row_on_a_slow_link(guard="available"):
    desk = await Desk(declare_collect, guard=guard, settings=replace(QUICK, unload_after_s=60.0)).form()
    task = desk.put("collect", False)
    await desk.waiting(task)
    owner, far, _ = owner_and_others(desk, task)
    slow_down(desk, owner, far)
    await desk.send(task, "row", name="row", at=far)
    await desk.send(task, None, name="end", at=owner)
    assert await desk.outcome(task) == ["row"]


@pytest.mark.parametrize("guard", GUARDS)
def test_the_end_does_not_overtake_a_row_on_a_slow_link(guard):
    simulate(lambda: row_on_a_slow_link(guard))


async def end_at_a_replica_that_was_frozen():
    desk = await Desk(declare_collect, guard="available").form()
    task = desk.put("collect", True)
    await desk.asleep(task)
    desk.force_skew("b", -30)
    desk.pause("b")
    await desk.sure(lambda: len(desk.engine("a").membership.in_play()) == 2)
    slow_down(desk, "a", "b")
    slow_down(desk, "c", "b")
    for row in range(2):
        assert await desk.send(task, row, name="row", at="a") is True
    desk.resume("b")
    assert await desk.send(task, None, name="end", at="b") is True
    await desk.settle()
    await desk.send(task, None, name="ready")
    assert await desk.outcome(task) == [0, 1]


def test_a_replica_that_was_away_reads_the_rows_before_it_takes_the_end():
    simulate(end_at_a_replica_that_was_frozen)


async def row_of_a_handler_on_a_slow_link():
    has_row = []

    def declare(agent):
        declare_collect(agent)

        @agent.task("feed")
        async def feed(ctx, receiver):
            await ctx.wait_for("go")
            await ctx.signal(receiver, "row", "row")
            has_row.extend(bool(engine.signals.mailbox(receiver).named("row")) for engine in desk.live())

    desk = Desk(declare, guard="majority", settings=replace(QUICK, unload_after_s=60.0))
    await desk.form()
    feeder = desk.put("feed", desk.put("collect", False))
    await desk.waiting(feeder)
    owner, far, _ = owner_and_others(desk, feeder)
    slow_down(desk, owner, far)
    await desk.send(feeder, None, name="go", at=owner)
    await desk.outcome(feeder)
    assert has_row == [True] * 3


def test_a_handler_goes_on_only_once_every_member_has_its_signal():
    simulate(row_of_a_handler_on_a_slow_link)


def shop(handler, **others):
    agent = new_agent("shop")
    agent.sink("desk", CallableSink(lambda body, key: None))
    for kind, function in {"order": handler, **others}.items():
        agent.task(kind)(function)
    return Harness(agent)


def test_signals_and_calls_of_one_millisecond_keep_their_order():
    async def order(ctx, _):
        await ctx.wait_for("ready")
        events = []
        for _ in range(5):
            event, _ = await ctx.first(a=ctx.wait_for("a"), b=ctx.wait_for("b"), call=ctx.next_call("c"))
            events.append(event)
        return events

    with shop(order) as bot:
        task = bot.submit("order")
        sent = ["b", "call", "a", "b", "a"]
        for event in sent:
            with suppress(TimeoutError):
                task.call("c") if event == "call" else task.signal(event)
        task.signal("ready")
        assert task.result() == sent


def test_the_end_of_a_child_does_not_overtake_its_signals():
    async def child(ctx, parent):
        for percent in (50, 100):
            await ctx.signal(parent, "progress", percent)

    async def order(ctx, _):
        spawned = await ctx.spawn("child", ctx.task)
        await ctx.sleep("1m")
        seen = []
        while (event := await ctx.first(done=ctx.gather(spawned), more=ctx.wait_for("progress")))[0] == "more":
            seen.append(event[1])
        return seen

    with shop(order, child=child) as bot:
        assert bot.submit("order").result(within="1h") == [50, 100]


# Repeats


async def post_signal(desk, replica, **body):
    headers = {"content-type": "application/json", "authorization": f"Bearer {http_token(SECRET)}"}
    request = HttpRequest("POST", "/signal", {}, headers, json.dumps(body).encode(), True)
    response = await HttpApi(desk.engine(replica), SECRET)(request)
    return response.status, json.loads(response.body)


@pytest.mark.parametrize("guard", GUARDS)
def test_each_of_several_equal_signals_counts(guard):
    async def scenario():
        desk = await Desk(declare_collect, guard=guard).form()
        task = desk.put("collect", True)
        await desk.waiting(task)
        answers = await asyncio.gather(*(post_signal(desk, name, task=task, name="row") for name in "aabc"))
        assert [status for status, _ in answers] == [202] * 4
        for name in ("end", "ready"):
            await desk.send(task, None, name=name)
        assert await desk.outcome(task) == [None] * 4

    simulate(scenario)


def test_an_unknown_result_names_the_key_with_which_the_signal_counts_once():
    async def scenario():
        desk = await Desk(declare_collect, guard="majority").form()
        task = desk.put("collect", True)
        await desk.asleep(task)
        desk.isolate("a")
        status, answer = await post_signal(desk, "a", task=task, name="row")
        assert (status, len(desk.engine("a").signals.mailbox(task).named("row"))) == (503, 1)
        [key] = re.findall(r"send it again with key='(.+?)'", answer["error"])
        assert (await post_signal(desk, "b", task=task, name="row", key=key))[0] == 202  # b has not heard of it
        desk.heal()
        await desk.settle()
        assert (await post_signal(desk, "a", task=task, name="row", key=key))[0] == 200
        for name in ("end", "ready"):
            await desk.send(task, None, name=name)
        assert await desk.outcome(task) == [None]

    simulate(scenario)


# Dead letters


def failing_order(bugs, signal):
    def reserve():
        if bugs:
            raise NonRetryable(bugs.pop())

    async def order(ctx, _):
        await ctx.step("reserve", reserve)
        await ctx.post("desk", "Please answer")
        return await ctx.wait_for(signal, timeout="1h")

    async def forward(ctx, signal):
        return await ctx.signal("order/7", signal, True)

    return shop(order, forward=forward)


@pytest.mark.parametrize("failure", ["bug", "timeout"])
@pytest.mark.parametrize("sender", ["client", "handler"])
def test_a_signal_to_a_dead_letter_waits_for_its_retry(sender, failure, caplog):
    with failing_order(["no stock"] if failure == "bug" else [], "paid") as bot:
        task = bot.submit("order", key=7)
        bot.skip("2h")
        assert task.state == "failed"
        assert task.signal("paid", True) if sender == "client" else bot.submit("forward", "paid").result()
        assert task.state == "failed"
        assert "task order/7 has failed, and keeps signal 'paid' for its retry" in caplog.messages
        task.retry()
        assert task.result() is True
    assert "without reading" not in caplog.text


@pytest.mark.parametrize("failure", ["bug", "timeout"])
@pytest.mark.parametrize("name", ["approval", "approval:refund"])
def test_a_dead_letter_takes_no_answer(name, failure):
    with failing_order(["no stock"] if failure == "bug" else [], name) as bot:
        task = bot.submit("order", key=7)
        bot.skip("2h")
        with pytest.raises(WrongState, match="takes no answer: retry it"):
            task.signal(name, True)
        assert bot.submit("forward", name).result() is False
        task.retry()
        assert task.state != "done"
        task.signal(name, False, question=task.question(name))
        assert task.result() is False


def test_a_dead_letter_takes_no_signal_for_a_wait_that_has_closed_and_no_call():
    with failing_order([], "paid") as bot:
        task = bot.submit("order", key=7)
        wait = task.question("paid")
        bot.skip("2h")
        for identity in ({"question": wait}, {"key": wait}):
            with pytest.raises(WrongState, match="takes no answer"):
                task.signal("paid", True, **identity)
        with pytest.raises(WrongState, match="takes no call"):
            task.call("add")


def test_a_cancelled_task_takes_no_signal():
    with failing_order([], "paid") as bot:
        task = bot.submit("order", key=7)
        task.cancel()
        with pytest.raises(WrongState, match="cancelled"):
            task.signal("paid", True)
        assert bot.submit("forward", "paid").result() is False


@pytest.mark.parametrize("command", ["retry", "drop"])
@pytest.mark.parametrize("guard", GUARDS)
def test_an_archived_dead_letter_keeps_its_signals_through_a_restart(guard, command, caplog):
    bugs = ["no stock"]

    def declare(agent):
        @agent.task("order")
        async def order(ctx, _):
            if bugs:
                raise NonRetryable(bugs.pop())
            return [await ctx.wait_for("paid"), await ctx.wait_for("paid")]

    async def archive(desk):
        await asyncio.sleep(2)
        await compact(desk)
        await desk.sure(lambda: not any("order/k" in engine.ledger.state.tasks for engine in desk.live()))

    async def scenario():
        desk = await Desk(declare, guard=guard, settings=ARCHIVING).form()
        task = desk.put("order")
        await desk.outcome(task)
        for name in "bc":
            await archive(desk)
            assert await desk.send(task, name, name="paid", at=name) is True
        await archive(desk)
        await desk.restart_all()
        getattr(desk.engine("a").commands, command)(task, lambda word: None)
        await asyncio.sleep(3)
        if command == "retry":
            assert await desk.outcome(task) == ["b", "c"]
        else:
            assert unread_in(caplog) == ["task order/k has ended without reading signal 'paid' (2 times)"]
            assert isinstance(await desk.send(task, "late", name="paid"), WrongState)

    simulate(scenario)


# Signals that are never read


def unread_in(caplog):
    return [one.message for one in caplog.records if one.levelno == logging.WARNING and "reading" in one.message]


@pytest.mark.parametrize("guard", GUARDS)
def test_an_unread_signal_is_named_once_in_the_log_and_in_explain(guard, caplog):
    async def scenario():
        desk = await Desk(declare_collect, guard=guard).form()
        task = desk.put("collect", True)
        await desk.waiting(task)
        for name in ("row", "end", "row", "row", "rwo", "ready"):
            await desk.send(task, "secret", name=name)
        assert await desk.outcome(task) == ["secret"]
        await asyncio.sleep(5)
        text = "has ended without reading signal 'row' (2 times), signal 'rwo'"
        assert unread_in(caplog) == [f"task collect/k {text}"]
        for engine in desk.live():
            assert explain(engine, task)["notes"][-1].endswith(f"the task {text}")

    simulate(scenario)


def test_a_signal_that_crosses_the_outcome_is_named(caplog):
    async def scenario():
        desk = await Desk(declare_collect, guard="available", settings=replace(QUICK, unload_after_s=60.0)).form()
        task = desk.put("collect", False)
        await desk.waiting(task)
        owner, far, _ = owner_and_others(desk, task)
        desk.network.slow_peers_s[far] = 0.2
        await desk.send(task, None, name="end", at=owner)
        await desk.sure(lambda: desk.engine(owner).ledger.task(task).done)
        assert await desk.send(task, "late", name="row", at=far) is True
        assert unread_in(caplog) == ["task collect/k has ended without reading signal 'row'"]

    simulate(scenario)


async def reads_in_turn(ctx, _):
    await ctx.wait_for("x")
    await ctx.wait_for("x")


async def reads_in_branches(ctx, _):
    await asyncio.gather(ctx.wait_for("x"), ctx.wait_for("x"))


async def reads_in_races(ctx, _):
    for _ in range(2):
        await ctx.first(x=ctx.wait_for("x"), late=ctx.sleep("1d"))


async def reads_after_a_sleep(ctx, _):
    await ctx.sleep("1h")
    with suppress(WaitTimeout):
        while True:
            await ctx.wait_for("x", timeout=0)


def reads_in_a_thread(ctx, _):
    ctx.wait_for("x", returns=int)
    ctx.wait_for("x", returns=int)


@pytest.mark.parametrize(
    "handler", [reads_in_turn, reads_in_branches, reads_in_races, reads_after_a_sleep, reads_in_a_thread]
)
def test_a_handler_that_reads_all_its_signals_gets_no_warning(handler, caplog):
    with shop(handler) as bot:
        task = bot.submit("order")
        assert [task.signal("x", 1, key="first"), task.signal("x", 1, key="first")] == [True, False]
        bot.crash()
        task.signal("x", 1)
        task.result(within="2h")
    assert unread_in(caplog) == []


# Planted bugs


def wall_clocks_decide(patch):
    def wakeup_of(self, run, signal):
        return signals.Wakeup(value=signal.key, sent_ms=signal.sent_ms, stamp=signal.sent_ms)

    patch.setattr(signals.Signals, "wakeup_of", wakeup_of)


def one_reader_is_enough(patch):
    patch.setattr(Confirmations, "when_read", lambda self, reply: self._ledger.when_durable(reply))


def a_lagging_replica_writes(patch):
    patch.setattr(Confirmations, "may_write", lambda self: True)


def a_handler_waits_for_a_majority(patch):
    patch.setattr(ReplicationBarrier, "when_all_read", lambda self, run, reply, **_: reply())


PLANTED = {
    wall_clocks_decide: rows_and_end_by_a_wrong_clock,
    one_reader_is_enough: row_on_a_slow_link,
    a_lagging_replica_writes: end_at_a_replica_that_was_frozen,
    a_handler_waits_for_a_majority: row_of_a_handler_on_a_slow_link,
}


@pytest.mark.slow
@pytest.mark.parametrize("plant", PLANTED, ids=lambda plant: plant.__name__)
def test_a_planted_bug_is_caught(plant, bug_patch):
    plant(bug_patch)
    with pytest.raises(AssertionError):
        simulate(PLANTED[plant])
