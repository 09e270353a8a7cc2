"""What the starter's model and page learn of a tool's result or failure."""

import asyncio
import json
from dataclasses import dataclass
from datetime import date
from decimal import Decimal

import pytest
from tests.starter.chatting import Chat, events_of
from tests.starter.provider import call, text

from actonce import CallableSink, Context, SinkRefused, TaskFailed
from actonce.testing import Harness

pytestmark = pytest.mark.slow


@pytest.fixture
def app(load, provider):
    return load("app.bot")


@pytest.fixture
def chat(app):
    with Harness(app.agent, strict=True) as bot:
        yield Chat(bot)


@dataclass
class Booking:
    day: date
    euros: Decimal


def test_rows_reach_the_model_as_json_and_again_with_the_next_message(app, chat, provider):
    async def bookings(ctx: Context):
        return [Booking(date(2030, 1, 4), Decimal("3.50"))]

    app.TOOLS.append(bookings)
    provider.replies = [call("bookings")]
    chat.say("What have I booked?")
    chat.say("Cancel it")
    assert [one["role"] for one in provider.messages] == ["user", "assistant", "tool", "assistant", "user"]
    assert json.loads(provider.messages[2]["content"]) == [{"day": "2030-01-04", "euros": "3.50"}]


def test_a_huge_result_is_shortened_and_says_so(app, chat, provider):
    async def dump(ctx: Context):
        return "€" * 500_000

    app.TOOLS.append(dump)
    provider.replies = [call("dump")]
    assert chat.say("All of it") == "Done."
    assert len(provider.messages[-1]["content"]) < 21_000
    assert "left out" in provider.messages[-1]["content"]


def test_after_a_tool_error_the_model_may_try_again_and_the_page_sees_both_calls(chat, provider):
    provider.replies = [call("buy", item="car"), call("buy", item="tea")]
    turn = chat.send("A car")
    turn.signal("approval", True)
    turn.result()
    calls, results = events_of(turn, "tool_call"), events_of(turn, "tool_result")
    assert [(one["failed"], one["result"][:12]) for one in results] == [(True, "The menu has"), (False, "One tea is o")]
    assert [one["id"] for one in calls] == [one["id"] for one in results]
    assert calls[0]["id"] != calls[1]["id"]


def test_the_text_of_an_unexpected_error_goes_only_to_the_log(app, chat, provider, caplog):
    async def lookup(ctx: Context):
        raise OSError("the password hunter2 is wrong")

    app.TOOLS.append(lookup)
    provider.replies = [call("lookup")]
    turn = chat.send("Look")
    assert turn.result() == "Done."
    assert "has failed" in provider.messages[-1]["content"]
    assert events_of(turn, "tool_result")[0]["failed"]
    assert "hunter2" not in str([provider.requests, turn.events()])
    assert "hunter2" in caplog.text


def test_a_tool_that_fails_after_its_order_is_not_called_again(app, chat, provider):
    async def order(ctx: Context):
        receipt = await ctx.post("orders", {"item": "tea"})
        return receipt["no such field"]

    app.TOOLS.append(order)
    provider.script = lambda messages: call("order")
    assert "have already run" in chat.say("A tea")
    assert len(chat.bot.posts()) == 1
    assert [request.get("tool_choice") for request in provider.requests] == [None, "none"]


def test_an_effect_that_a_tool_has_timed_out_is_not_made_again(app, chat, provider):
    charges = []

    async def charge_slowly():
        charges.append(40)
        await asyncio.Event().wait()

    async def pay(ctx: Context):
        await asyncio.wait_for(ctx.effect("charge", charge_slowly), 5)

    app.TOOLS.append(pay)
    provider.script = lambda messages: call("pay")
    turn = chat.send("Pay")
    chat.bot.skip("2m")
    turn.resolve("skip")
    assert "have already run" in turn.result()
    assert charges == [40]


def test_the_model_cannot_order_again_after_an_order_was_given_up(app, provider):
    def lose(body, key):
        raise ConnectionError("the shop has hung up")

    provider.script = lambda messages: call("buy", item="tea")
    with Harness(app.agent, sinks={"orders": CallableSink(lose)}) as bot:
        turn = Chat(bot).send("A tea")
        turn.signal("approval", True)
        turn.resolve("skip")
        assert "have already run" in turn.result()
        assert len(events_of(turn, "approval")) == 1


@pytest.mark.parametrize(("permanent", "told"), [(True, "refused"), (False, "One tea is ordered")])
def test_the_model_hears_of_a_refused_order_but_not_of_a_shop_that_is_down(app, provider, permanent, told):
    refusals = [SinkRefused("no", permanent=permanent) for _ in range(1 if permanent else 12)]
    orders = []

    async def take(body, key):
        if refusals:
            raise refusals.pop()
        orders.append(body)

    provider.replies = [call("buy", item="tea")]
    with Harness(app.agent, sinks={"orders": CallableSink(take)}) as bot:
        turn = Chat(bot).send("A tea")
        bot.crash(at="before return reply")
        turn.signal("approval", True)
        bot.skip("10m")
        assert turn.result() == "Done."
    assert told in provider.messages[-1]["content"]
    assert len(orders) == (0 if permanent else 1)


def test_a_replay_gets_the_same_failure_although_the_tool_would_now_succeed(app, chat, provider):
    errors = [TimeoutError("slow")]

    async def fetch():
        if errors:
            raise errors.pop()

    async def lookup(ctx: Context):
        return await ctx.step("fetch", fetch)

    app.TOOLS.append(lookup)
    provider.replies = [call("lookup"), text("It failed.")]
    chat.bot.crash(at="after step model#2")
    turn = chat.send("Look")
    assert turn.result() == "It failed."
    assert [one["failed"] for one in events_of(turn, "tool_result")] == [True]


async def charge():
    return "paid"


async def plain(ctx: Context):
    return await ctx.effect("charge", charge)


async def wrapped(ctx: Context):
    try:
        return await plain(ctx)
    except Exception:
        raise RuntimeError("no payment") from None


async def grouped(ctx: Context):
    async with asyncio.TaskGroup() as group:
        group.create_task(plain(ctx))


@pytest.mark.parametrize("tool", [plain, wrapped, grouped])
def test_an_effect_in_doubt_never_reaches_the_model(app, chat, provider, tool):
    app.TOOLS.append(tool)
    provider.script = lambda messages: call(tool.__name__)
    chat.bot.crash(at="during effect charge")
    turn = chat.send("Pay")
    chat.bot.skip("1m")
    assert len(provider.requests) == 1
    turn.resolve("skip")
    assert "have already run" in turn.result()


def test_changed_steps_never_reach_the_model(app, provider, caplog):
    amounts = iter(range(10))

    async def pay(ctx: Context):
        await ctx.post("orders", {"euros": next(amounts)})
        await ctx.post("orders", {"tip": 1})

    app.TOOLS.append(pay)
    provider.replies = [call("pay")]
    with Harness(app.agent) as bot:
        bot.crash(at="after post orders")
        with pytest.raises(TaskFailed, match="StepsChanged"):
            Chat(bot).say("Pay")
    assert len(provider.requests) == 1
    assert "the tool pay has failed" not in caplog.text


def test_an_order_outlasts_a_short_outage_of_the_shop(app, provider):
    refusals = [SinkRefused("the shop is down")] * 6

    def shop(body, key):
        if refusals:
            raise refusals.pop()
        return {"id": 1}

    provider.replies = [call("buy", item="tea")]
    with Harness(app.agent, sinks={"orders": CallableSink(shop)}) as bot:
        turn = Chat(bot).send("A tea")
        turn.signal("approval", True)
        turn.result()
    assert provider.messages[-1]["content"].startswith("One tea is ordered")


def test_a_model_that_never_stops_calling_is_asked_to_answer(chat, provider):
    provider.script = lambda messages: call("buy", item="car")
    assert "could not finish" in chat.say("A car")
    assert [request.get("tool_choice") for request in provider.requests] == [None] * 10 + ["none"]


def test_a_card_expires_after_a_day_and_is_not_shown_again(chat, provider):
    provider.replies = [call("buy", item="tea")]
    turn = chat.send("A tea")
    chat.bot.skip("25h")
    assert (turn.result(), chat.bot.posts()) == ("Done.", [])
    assert "Nobody approved" in provider.messages[-1]["content"]
    assert provider.requests[-1]["tool_choice"] == "none"


@pytest.mark.parametrize(("open_for", "then"), [("40m", "21m"), ("3h", "1m")])
def test_a_reminder_counts_from_the_message_however_long_a_card_was_open(chat, provider, open_for, then):
    provider.replies = [call("buy", item="tea"), call("remind", text="leave", in_seconds=3600)]
    turn = chat.send("A tea, and remind me in an hour")
    chat.bot.skip(open_for)
    turn.signal("approval", True)
    chat.bot.skip(then)
    assert [task.result() for task in chat.bot.tasks("reminder")] == ["Reminder: leave"]
