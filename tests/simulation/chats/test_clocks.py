"""A chat keeps its order whatever the clocks show, and one wrong clock of three moves no reminder."""

import asyncio
from datetime import timedelta
from itertools import cycle

import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, run
from tests.simulation.chats.chatting import SETTINGS, User
from tests.simulation.chats.ui_pages import Page

from actonce.facade.status.health import troubles
from actonce.mesh.clock_vote import ClockVote
from actonce.tasks.turns.queues import TurnQueues
from actonce_crdt import stamp_wall_s

HOUR_S = 3600
WRONG = pytest.mark.parametrize(
    "offset_s", [3 * HOUR_S, -3 * HOUR_S, *(pytest.param(one, marks=pytest.mark.slow) for one in (120, -120))]
)


async def reply(ctx, message):
    text = message["text"]
    if text == "remind":
        await ctx.schedule("tea", "reminder", "Tea!", at=await ctx.now() + timedelta(seconds=10))
    elif text == "sleep":
        await ctx.sleep(await ctx.now() + timedelta(seconds=10))
    elif text == "forget me":
        await ctx.erase_conversation()
    elif text == "ask twice":
        for question in ("Name?", "Town?"):
            ctx.emit(question)
            await ctx.next_message()
    return f"re: {text}"


async def reminder(ctx, text):
    return text


async def start(names="abc", **offsets_s):
    agent = new_agent("shop")
    agent.task("reply", retries=0)(reply)
    agent.task("reminder")(reminder)
    agent.chat("reply", history="client")
    lab = Lab(agent, names, SETTINGS)
    for name, offset_s in offsets_s.items():
        lab.skew(name, offset_s)
    await lab.form()
    return User(lab)


async def say(user, texts, names):
    """Each message goes to the next replica, after the answer to the one before."""
    for text, user.at in zip(texts, cycle(names)):
        await user.follow(await user.send(text))
        await asyncio.sleep(0.2)


async def answers(user):
    return [answer for (answer,) in await user.turns("answer")]


async def assert_order(user, expected):
    """On every replica, in each form in which a chat is read."""
    await asyncio.sleep(0.5)
    for name in user.lab.names:
        user.at = name
        assert await answers(user) == expected, "the chat is shuffled"
        messages = (await Page(user).read())["messages"]
        assert [one["parts"][-1]["text"] for one in messages if one["role"] == "assistant"] == expected
        paged, query = [], "limit=2"
        while query:
            page = await user.ask(f"GET /chat/reply/ada?{query}")
            paged = page["turns"] + paged
            query = page["earlier"] and f"limit=2&cursor={page['earlier']}"
        assert paged == await user.turns()
        listed = await user.ask("GET /tasks?conversation=reply/ada")
        tasks = [turn["task"] for turn in paged]
        assert [row["task"] for row in reversed(listed) if row["task"] in tasks] == tasks


async def six_messages(names, **offsets_s):
    user = await start(names, **offsets_s)
    await say(user, "123456", names[::-1])
    await assert_order(user, [f"re: {text}" for text in "123456"])
    return user


@WRONG
@pytest.mark.parametrize("names", ["ab", "abc"])
def test_turns_are_shown_in_the_order_in_which_they_ran(names, offset_s):
    async def scenario():
        user = await six_messages(names, b=offset_s, **({"c": -offset_s} if "c" in names else {}))
        task = await user.send("7")
        history = (await user.ask(f"GET /explain/{task}"))["payload"]["messages"]
        assert [one["content"] for one in history if one["role"] == "user"] == list("1234567")

    run(scenario)


def test_an_order_by_the_clocks_is_caught(bug_patch):
    bug_patch.setattr(TurnQueues, "stamp_after_turns", lambda self, conversation, stamp: stamp)
    with pytest.raises(AssertionError, match="shuffled"):
        run(lambda: six_messages("ab", b=HOUR_S))


def test_messages_that_come_at_once_keep_their_order():
    async def scenario():
        user = await start("ab", b=HOUR_S)
        await say(user, "0", "b")
        user.at = "a"
        await asyncio.gather(*(user.send(text, key=text) for text in "123456"))
        assert await user.lab.done()
        await assert_order(user, [f"re: {text}" for text in "0123456"])

    run(scenario)


def test_a_chat_goes_on_behind_the_archived_turns_of_an_earlier_release(monkeypatch):
    async def scenario():
        with monkeypatch.context() as earlier:
            earlier.setattr(TurnQueues, "stamp_after_turns", lambda self, conversation, stamp: stamp)
            user = await start("ab", b=HOUR_S)
            await say(user, "12", "ab")
        for number in range(30):
            await user.send("hi", conversation=number)
        await user.lab.sure(lambda: not user.lab.engine("a").turns.resident_turns("reply/ada"), 60)
        user.lab.skew("b", 0)
        for name in "ab":
            user.lab.restart(name)
        assert await user.lab.whole()
        await say(user, "34", "ab")
        await assert_order(user, [f"re: {text}" for text in "1234"])

    run(scenario)


@pytest.mark.parametrize("offset_s", [HOUR_S, -HOUR_S])
@pytest.mark.parametrize("wrong", "ab")
def test_each_reply_stands_below_its_question(wrong, offset_s):
    async def scenario():
        user = await start("ab", **{wrong: offset_s})
        for text, user.at in zip(["ask twice", "Ada", "London"], "aba", strict=True):
            await user.send(text)
            await asyncio.sleep(1)
        shown = [one["parts"][-1]["text"] for one in (await Page(user).read())["messages"]]
        assert shown == ["ask twice", "Name?", "Ada", "Town?", "London", "re: ask twice"]

    run(scenario)


def test_an_erasure_covers_the_turns_behind_a_wrong_clock_and_no_later_ones():
    async def scenario():
        user = await start("ab", b=HOUR_S)
        await say(user, ["1", "2", "forget me"], "baa")
        await asyncio.sleep(10)
        await say(user, "34", "ab")
        await assert_order(user, ["re: 3", "re: 4"])

    run(scenario)


@pytest.mark.parametrize("names", ["ac", "abc"])
def test_status_names_the_wrong_clock_and_no_other(names):
    async def scenario():
        user = await six_messages(names, c=HOUR_S)
        for name in names[:-1]:
            told = [fact.partition(".")[0] for fact in troubles(user.lab.engine(name))]
            assert told == ["stamps of c are 60 minutes ahead of the local clock"]

    run(scenario)


async def assert_comes_after_ten_seconds(user, answer):
    await asyncio.sleep(8)
    assert answer not in await answers(user), "it came early"
    await asyncio.sleep(3)
    assert (await answers(user))[-1] == answer, "it did not come in time"


async def reminder_and_sleep(wrong, offset_s):
    user = await start(**{wrong: offset_s})
    await say(user, ["remind", "1"], wrong + "a")
    await assert_comes_after_ten_seconds(user, "Tea!")
    await user.send("sleep")
    await assert_comes_after_ten_seconds(user, "re: sleep")
    await assert_order(user, ["re: remind", "re: 1", "Tea!", "re: sleep"])


@WRONG
@pytest.mark.parametrize("wrong", "abc")
def test_one_wrong_clock_of_three_moves_no_reminder_and_no_sleep(wrong, offset_s):
    run(lambda: reminder_and_sleep(wrong, offset_s))


def test_a_replica_that_keeps_its_wrong_time_is_caught(bug_patch):
    bug_patch.setattr(ClockVote, "count", lambda self: None)
    with pytest.raises(AssertionError, match="in time"):  # noqa: PT012
        for wrong in "abc":
            run(reminder_and_sleep, wrong, HOUR_S)


@pytest.mark.parametrize("offset_s", [HOUR_S, -HOUR_S])
@pytest.mark.parametrize("dead", "ab")
def test_a_wrong_clock_stays_outvoted_while_another_replica_is_down(dead, offset_s):
    async def scenario():
        user = await start(c=offset_s)
        user.lab.kill(dead)
        await say(user, ["remind"], "c")
        await assert_comes_after_ten_seconds(user, "Tea!")

    run(scenario)


@pytest.mark.parametrize("offset_s", [HOUR_S, -HOUR_S])
def test_a_token_counts_on_every_replica_wherever_it_was_minted(offset_s):
    async def scenario():
        user = await start(c=offset_s)
        for minter in "ac":
            user.at = minter
            await user.become_end_user(expires_in="10m")
            assert [(await user.request("GET /chat/reply/ada")).status for user.at in "abc"] == [200] * 3

    run(scenario)


@pytest.mark.parametrize("offset_s", [HOUR_S, -HOUR_S])
def test_the_stamps_of_an_outvoted_replica_agree_with_its_time(offset_s):
    """Timeouts and retries compare the two."""

    async def scenario():
        lab = (await start(c=offset_s)).lab
        assert stamp_wall_s(lab.engine("c").ledger.stamp()) == pytest.approx(lab.world("a").wall(), abs=1)

    run(scenario)


def test_a_replica_returns_to_its_own_clock_and_follows_a_step_of_all_clocks():
    async def scenario():
        lab = (await start(c=-HOUR_S)).lab
        assert lab.world("c").wall_base is not None
        lab.skew("c", 0)
        assert lab.world("c").wall() == pytest.approx(lab.world("a").wall(), abs=0.1)
        await asyncio.sleep(1)
        for name in "abc":
            lab.skew(name, HOUR_S)
        assert not await lab.until(lambda: any(lab.world(name).wall_base is not None for name in "abc"), 3)

    run(scenario)


def test_heartbeats_that_have_waited_for_a_frozen_replica_do_not_set_its_time_back():
    async def scenario():
        lab = (await start()).lab
        lab.pause("c")
        await asyncio.sleep(30)
        lab.resume("c")
        assert await lab.whole()
        assert not [text for _, text in lab.engine("c").notes if "clock" in text]

    run(scenario)
