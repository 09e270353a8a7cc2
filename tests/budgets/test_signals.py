"""A signal or call costs the same, however many came before it and however many callers wait beside it."""

import asyncio
from dataclasses import replace

import pytest
from tests.agents import new_agent
from tests.budgets.growth import NAMED_MAX, calls_of
from tests.runtime.harness import Lab, run
from tests.simulation.waits.waiting import compact

from actonce.core.settings import LAN
from actonce.features.waits import bursts
from actonce.features.waits.signals import Signals
from actonce.testing import Harness
from actonce_crdt import State, pack_value, unpack_value

WINDOW = 4
HISTORY = 40
GROWTH_MAX = 1.03
"""One search of a history of this length, at each arrival, would exceed it."""


async def answers(ctx):
    call = await ctx.next_call("take")
    await call.answer(call.value)


async def reads(ctx):
    await ctx.wait_for("take", returns=int)


async def races(ctx):
    await ctx.first(take=ctx.wait_for("take"), end=ctx.wait_for("end"))


async def converses(ctx):
    await ctx.next_message()


def desk(one_round):
    agent = new_agent("desk")

    @agent.task("loop", conversation=lambda _: "room")
    async def loop(ctx, _):
        while True:
            await one_round(ctx)

    return agent


def check_level(early, late):
    __tracebackhide__ = True
    assert late.total() <= GROWTH_MAX * early.total(), (late - early).most_common(NAMED_MAX)


@pytest.mark.parametrize("one_round", [answers, reads, races, converses])
def test_a_late_arrival_costs_what_an_early_one_does(one_round):
    with Harness(desk(one_round), timeout=None) as bot:
        task = bot.submit("loop")
        keys = iter(range(10_000_000, 20_000_000))  # eight digits, as the id of a question may have

        def send(count):
            for _ in range(count):
                if one_round is converses:
                    bot.submit("loop", 1)
                else:
                    (task.call if one_round is answers else task.signal)("take", 1, key=next(keys))

        send(WINDOW)
        early = calls_of(lambda: send(WINDOW))
        send(HISTORY)
        check_level(early, calls_of(lambda: send(WINDOW)))


async def crowd(size):
    """Make so many calls in one turn of the event loop, and check their answers."""
    lab = Lab(desk(answers), settings=replace(LAN, unload_after_s=60))
    lab.traces_entries = False
    engine = await lab.form()
    lab.put("loop")
    await lab.sure(lambda: engine.ledger.task("loop/k").current_wait)
    replies = {}

    def call(key):
        def accepted(_):
            engine.calls.await_reply(lambda reply: replies.update({key: reply}), task="loop/k", name="take", key=key)

        engine.signals.send(task="loop/k", name="take", value=pack_value(key), key=key, reply=accepted, is_call=True)

    for key in range(size):
        call(key)
    await lab.sure(lambda: len(replies) == size)
    assert [unpack_value(replies[key].stored) for key in range(size)] == list(range(size))
    return lab


def test_a_caller_in_a_crowd_costs_what_one_among_few_does():
    run(crowd, 1)  # the first run reads the handler's source
    alone, few, many = (calls_of(lambda size=size: run(crowd, size)).total() for size in (1, 11, 61))
    assert (many - alone) / 60 <= 1.1 * (few - alone) / 10


def test_compaction_does_not_read_all_entries_of_a_running_task(monkeypatch):
    searched = []
    entries_about = State.entries_about

    async def scenario():
        lab = await crowd(5)
        monkeypatch.setattr(State, "entries_about", lambda *args: searched.append(args[1]) or entries_about(*args))
        before = lab.engine("a").ledger.document.entry_count
        await compact(lab)
        assert lab.engine("a").ledger.document.entry_count < before

    run(scenario)
    assert searched == []


def test_a_burst_is_stored_in_several_turns(monkeypatch):
    monkeypatch.setattr(bursts, "PER_TURN", 4)
    write = Signals._write
    in_this_turn, sizes = [], []

    def end_turn():
        sizes.append(len(in_this_turn))
        in_this_turn.clear()

    def counted(self, request, state, answers):
        if not in_this_turn:
            asyncio.get_running_loop().call_soon(end_turn)
        in_this_turn.append(request)
        write(self, request, state, answers)

    monkeypatch.setattr(Signals, "_write", counted)
    run(crowd, 20)
    assert sum(sizes) == 20
    assert max(sizes) <= 8  # a turn's count may end after the next batch
