"""`Failure.effects`, in a hook and from `ctx.failures`."""

import asyncio
from unittest.mock import Mock

import pytest
from tests.agents import new_agent

from actonce import CallableSink, PastEffect, PayloadInvalid, SinkRefused, SinkUnknown
from actonce.features.endings import api, service
from actonce_crdt import unpack_value


@pytest.fixture(params=["hook", "turn"])
def fail(request, run_agent):
    """Runs a turn that does some work and fails. Returns the harness, and the failure that each run has seen."""
    agent = new_agent("travel")
    agent.sink("room", CallableSink(print))
    seen = []

    async def look(ctx, failure):
        seen.append(failure)
        await ctx.wait_for("never")

    def run(work):
        @agent.task("book", retries=0, timeout=60, conversation=lambda text: "ada")
        async def book(ctx, text):
            if text == "look":
                await look(ctx, *await ctx.failures())
            await work(ctx)
            raise ValueError("sold out")

        if request.param == "hook":
            agent.on_failure("book")(look)
        bot = run_agent(agent)
        bot.submit("book", "trip", key=1)
        bot.submit("book", "look", key=2)
        return bot, seen

    return run


def test_what_happened_is_listed_in_order(fail):
    async def work(ctx):
        await ctx.post("room", "Booking", key="z")
        await ctx.effect("hotel", lambda city: {"booking": 7}, "Rome")
        await ctx.effect("flight", Mock(side_effect=SinkRefused("full")))

    _, [failure] = fail(work)
    post, hotel = failure.effects
    key = "travel/book/1/z"
    assert post == PastEffect(
        type="post", name="room", key=key, in_doubt=False, body="Booking", result={"id": "book/1/z"}
    )
    assert (hotel.type, hotel.name, hotel.body["args"], hotel.result) == ("effect", "hotel", ["Rome"], {"booking": 7})
    assert failure.has_all_effects


@pytest.mark.parametrize("error", [SinkUnknown("no answer"), OSError("reset"), None])
@pytest.mark.modes(on_doubt="skip")
def test_a_doubt_is_marked(fail, error):
    async def pay():
        raise error or await asyncio.Event().wait()

    _, [failure] = fail(lambda ctx: ctx.effect("pay", pay))
    assert [(one.name, one.in_doubt, one.result) for one in failure.effects] == [("pay", True, None)]


@pytest.mark.modes(on_doubt="skip")
def test_a_rerun_gets_the_same_list(fail):
    bot, seen = fail(lambda ctx: ctx.effect("pay", Mock(side_effect=SinkUnknown("no answer"))))
    bot.task("book/1").resolve("posted")
    bot.crash()
    bot.tasks()[1].signal("never")
    assert seen[0].effects[0].in_doubt
    assert seen[0] == seen[1]


@pytest.mark.parametrize("fail", ["turn"], indirect=True)
def test_the_list_of_a_turn_is_bounded(fail):
    async def work(ctx):
        for number in range(101):
            await ctx.post("room", "x" * 2000, key=number)
        await ctx.post("room", "x" * 200_000, key=101)

    _, [failure] = fail(work)
    assert [one.result["id"].rpartition("/")[2] for one in failure.effects] == list(map(str, range(2, 102)))
    assert [failure.effects[index].body for index in (0, -2, -1)] == [None, "x" * 2000, None]
    assert not failure.has_all_effects


@pytest.mark.parametrize("fail", ["hook"], indirect=True)
@pytest.mark.parametrize(
    "bodies", [list(range(120)), ["x" * 40_000] * 4, ["x" * 200_000]], ids=["many", "long", "blob"]
)
def test_a_hook_gets_all_effects_with_their_values_in_each_run(fail, bodies):
    async def work(ctx):
        for body in bodies:
            await ctx.post("room", body)

    bot, seen = fail(work)
    bot.crash()
    bot.tasks()[1].signal("never")
    assert [one.body for one in seen[0].effects] == bodies
    assert all(one.result for one in seen[0].effects)
    assert seen[0].has_all_effects
    assert seen[0] == seen[1]


@pytest.mark.parametrize("fail", ["hook"], indirect=True)
def test_a_hook_that_has_begun_with_a_short_list_keeps_it(fail, monkeypatch):
    async def as_in_release_0_9_0(services, steps, task, latest):
        return latest

    monkeypatch.setattr(api, "_whole_list", as_in_release_0_9_0)
    bot, seen = fail(lambda ctx: ctx.post("room", "x" * 200_000))
    monkeypatch.undo()
    bot.crash()
    hook = bot.tasks()[1]
    hook.signal("never")
    assert (hook.state, seen[1]) == ("done", seen[0])


def test_a_result_that_could_not_be_stored_raises_when_it_is_used(fail):
    _, [failure] = fail(lambda ctx: ctx.effect("hotel", object))
    with pytest.raises(PayloadInvalid, match="is unknown"):
        failure.effects[0].result["booking"]


def test_a_failure_that_release_0_3_0_has_stored_lists_no_effects(fail, monkeypatch):
    monkeypatch.setattr(service.Endings, "effects_of", lambda self, task: [])
    bot, seen = fail(lambda ctx: ctx.post("room", "Booking"))
    monkeypatch.undo()
    reader = bot.tasks()[1]
    ledger = bot._replica.engine.ledger
    if reader.id == "book/2":
        [step] = [one for one in ledger.state.steps_of(reader.id) if one.name == "ctx.failures"]
        [(failed, _)] = unpack_value(step.result)
        assert len(failed) == 4
    else:
        assert set(unpack_value(ledger.task(reader.id).task.payload)) == {"task", "cause", "error"}
    bot.crash()
    reader.signal("never")
    assert [(one.effects, one.has_all_effects) for one in seen[:2]] == [([], False)] * 2
