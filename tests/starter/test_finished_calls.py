"""A replay skips the finished tool calls of `actonce.loop`, and loses nothing that they have done."""

import asyncio
import json
import random
from operator import delitem
from pathlib import Path

import pytest
from tests.agents import new_agent
from tests.marks import require
from tests.starter.chatting import Chat, events_of
from tests.starter.provider import call

from actonce import Effect, FileSink, Replica, Step, TaskFailed
from actonce.engine.dry_run.findings import Verdict
from actonce.features.memory.transaction import Transaction
from actonce.features.steps.attempt import Replay
from actonce.server.dry_run import check_mesh
from actonce.testing import Harness

pytestmark = pytest.mark.slow


def make_agent(*tools, beside=None):
    """Its model calls the tools that the message names, and then repeats all results that it has read."""
    require("openai")
    from actonce.loop import approve, run_turn

    agent = new_agent("loop")
    agent.chat("reply")
    agent.sink("out", FileSink("unused"))
    agent.task("child")(lambda ctx, payload: payload)

    async def ask(ctx):
        return await approve(ctx, "Go on?")

    async def model(ctx, messages):
        names = messages[-1]["content"].split() if messages[-1]["role"] == "user" else []
        calls = [{"id": name, "function": {"name": name, "arguments": "{}"}} for name in names]
        results = [one["content"] for one in messages if one["role"] == "tool"]
        return {"tool_calls": calls} if calls else {"content": "|".join(results)}

    @agent.task("reply", conversation=lambda text: "c")
    async def reply(ctx, text):
        turn = run_turn(ctx, text, client=model, model="m", prompt="", tools=[ask, *tools])
        return await turn if beside is None else (await asyncio.gather(turn, beside(ctx)))[0]

    return agent


def answer(bot, text):
    turn = bot.submit("reply", text)
    for _ in range(text.count("ask")):
        bot.skip("10s")
        turn.signal("approval", True, question=turn.question())
    return turn.result(within="5m")


def check_equal_calls(point=None):
    charges = []
    numbers = iter(range(100))

    async def charge():
        charges.append(1)

    async def draw():
        return next(numbers)

    async def work(ctx):
        await asyncio.gather(ctx.post("out", "a"), ctx.effect("charge", charge))
        await ctx.gather(await ctx.spawn("child", 1))
        await ctx.sleep(1)
        ctx.memory.counter("calls").add(1)
        return await ctx.step(Step("draw", key="same"), draw)

    with Harness(make_agent(work), strict=True) as bot:
        if point:
            bot.crash(at=point)
        first, _, second, _ = answer(bot, "work ask work ask").split("|")
        assert first != second
        assert (len(bot.posts()), len(charges), len(bot.tasks("child")), bot.memory("calls")) == (2, 2, 2, 2)
        return bot.points


def test_an_equal_call_takes_nothing_from_a_skipped_one():
    check_equal_calls()


@pytest.mark.soak
def test_that_holds_with_a_crash_around_each_step():
    points = [point for point in check_equal_calls() if " step " in point]
    assert "during step tool" in " ".join(points)
    for point in points:
        check_equal_calls(point)


def test_a_replay_that_keeps_the_records_of_a_skipped_call_is_caught(bug_patch):
    bug_patch.setattr(Replay, "skip", lambda *_: None)
    with pytest.raises(AssertionError, match="failed"):
        check_equal_calls()


WRITES = (
    lambda memory, n: memory.list("list").append(n),
    lambda memory, n: memory.list("list").append(1),
    lambda memory, n: memory.list("list").trim(n + 1),
    lambda memory, n: len(memory.list("list")) and memory.list("list").pop(),
    lambda memory, n: memory.list("list").clear(),
    lambda memory, n: memory.counter("counter").add(n - 1),
    lambda memory, n: memory.counter("counter").clear(),
    lambda memory, n: memory.map("map").put(str(n), len(memory.list("list"))),
    lambda memory, n: str(n) in memory.map("map") and delitem(memory.map("map"), str(n)),
    lambda memory, n: memory.map("map").clear(),
    lambda memory, n: memory.text("text").append(f"{n}\n"),
    lambda memory, n: memory.text("text").set("x\n" * n),
)


def memory_after(seed, message):
    """The tool draws other writes each time that it runs, so a repeated call shows too."""
    rng = random.Random(seed)

    async def write(ctx):
        for _ in range(8):
            rng.choice(WRITES)(ctx.conversation if seed % 2 else ctx.memory, rng.randrange(3))

    with Harness(make_agent(write), strict=True) as bot:
        for _ in range(2):
            assert "failed" not in answer(bot, message)
        where = ("reply", "c") if seed % 2 else None
        return [bot.memory(name, conversation=where) for name in ("list", "counter", "map", "text")]


@pytest.mark.parametrize("seed", [0, 1, *(pytest.param(seed, marks=pytest.mark.soak) for seed in range(2, 24))])
def test_skipped_calls_leave_memory_as_an_uninterrupted_turn_does(seed):
    assert memory_after(seed, "write ask write ask") == memory_after(seed, "write write")


def test_a_replay_that_loses_their_writes_is_caught(bug_patch):
    bug_patch.setattr(Transaction, "redo", lambda *_: None)
    assert memory_after(0, "write ask write ask") != memory_after(0, "write write")


def test_work_beside_a_call_is_not_skipped_with_it():
    async def slow(ctx):
        await ctx.step("work", asyncio.sleep, 2)
        await ctx.post("out", "tool")

    async def beside(ctx):
        await ctx.step("pause", asyncio.sleep, 1)
        await ctx.post("out", "beside")
        ctx.memory.counter("beside").add(1)

    with Harness(make_agent(slow, beside=beside), strict=True) as bot:
        answer(bot, "slow ask")
        assert (bot.posts(), bot.memory("beside")) == (["beside", "tool"], 1)


@pytest.mark.parametrize("is_post", [True, False])
def test_a_key_that_a_skipped_call_has_used_is_refused(is_post):
    async def pay(ctx):
        await (ctx.post("out", 1, key="k") if is_post else ctx.effect(Effect("pay", key="k"), asyncio.sleep, 0))

    with Harness(make_agent(pay), strict=True) as bot, pytest.raises(TaskFailed, match="KeyReused"):
        answer(bot, "pay ask pay")


def test_a_skipped_call_still_erases_its_conversation():
    async def forget(ctx):
        await ctx.erase_conversation()

    with Harness(make_agent(forget), strict=True) as bot:
        bot.crash(at="after step tool")
        turn = bot.submit("reply", "forget")
        bot.skip("1m")
        assert turn.id not in json.dumps(bot.export_conversation("reply", "c"), default=str)


async def pay(ctx):
    await ctx.post("out", "paid")
    await ctx.sleep("1m")
    return "Paid."


def test_a_deploy_may_remove_the_tool_of_a_finished_call():
    with Harness(make_agent(pay)) as bot:
        turn = bot.submit("reply", "pay ask")
        bot.skip("2m")
        bot.deploy(make_agent())
        turn.signal("approval", True, question=turn.question())
        assert (turn.result(), bot.posts()) == ("Paid.|true", ["paid"])


@pytest.mark.parametrize(("after", "told"), [("1s", "had been carried out"), ("2m", "Paid.|This call was not")])
def test_later_turns_read_what_a_stopped_turn_has_done(after, told):
    with Harness(make_agent(pay), strict=True) as bot:
        turn = bot.submit("reply", "pay ask")
        bot.skip(after)
        turn.cancel()
        assert [answer(bot, "").count(told) for _ in range(2)] == [1, 1]
        assert bot.posts() == ["paid"]


def test_the_next_turn_learns_that_a_stopped_turn_has_saved_nothing():
    async def save(ctx):
        ctx.memory["name"] = "Ada"

    with Harness(make_agent(save), strict=True) as bot:
        assert "is lost" not in answer(bot, "save")
        bot.submit("reply", "save ask").cancel()
        assert answer(bot, "").count("memory is lost") == 1


@pytest.mark.parametrize("is_asleep", [True, False])
def test_new_prices_leave_a_bought_coffee_alone_and_ask_again_for_the_tea(load, provider, is_asleep):
    provider.replies = [call("buy", item="coffee"), call("buy", item="tea")]
    with Harness(load("app.bot").agent, strict=is_asleep) as bot:
        turn = Chat(bot).send("Both")
        turn.signal("approval", True, question=turn.question())
        edit_bot("3.50", "3.90")
        edit_bot("2.80", "3.10")
        bot.deploy(load("app.bot").agent)
        if is_asleep:  # it still shows the old price
            turn.signal("approval", True, question=turn.question())
        assert (len(bot.posts()), events_of(turn, "approval")[-1]["question"]) == (1, "Buy one tea for €3.10?")
        turn.signal("approval", True, question=turn.question())
        turn.result()
        assert [order["euros"] for order in bot.posts()] == [3.5, 3.1]
    assert "for €3.50" in str(provider.messages)


@pytest.mark.anyio
@pytest.mark.parametrize("option", ["", pytest.param('executor="process",', marks=pytest.mark.soak)])
async def test_the_check_passes_a_new_price_of_what_is_bought(load, provider, option):
    provider.replies = [call("buy", item="coffee"), call("buy", item="tea")]
    edit_bot('retry_for="2h",', option)
    options = {"name": "a", "data": "actonce-data/a", "listen": "127.0.0.1:0"}
    async with asyncio.timeout(120):
        async with Replica(load("app.bot").agent, new=True, **options) as replica:
            turn = await replica.submit("reply", {"chat": "c", "text": "Both"})
            await turn.signal("approval", True)
            async for event in turn.stream():
                if "Buy one tea" in str(event):
                    break
            edit_bot("3.50", "3.90")
            agent = load("app.bot").agent
            checked = await check_mesh(agent, at=replica.address, secret=None, tls=None, limit_s=20)
        assert [one.finding.verdict for one in checked] == [Verdict.FITS], checked
        async with Replica(agent, **options) as replica:
            await replica.settled()
            waits = []
            while not waits:
                await asyncio.sleep(0)
                waits = (await replica.explain(turn.id))["waiting_for"]
            await replica.handle(turn.id).signal("approval", True, question=waits[0]["id"])
            await replica.handle(turn.id).result()
    assert [one["content"][-5:] for one in provider.messages if one["role"] == "tool"] == ["3.50.", "2.80."]


def edit_bot(old, new):
    file = Path("app/bot.py")
    file.write_text(file.read_text().replace(old, new))
