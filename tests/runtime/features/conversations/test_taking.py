"""`ctx.take_messages`, `interrupt=` and `ctx.failures`, as users write them, through crashes, retries and deploys."""

import asyncio
from dataclasses import dataclass

import pytest
from tests.agents import new_agent

from actonce import CallableSink, ConfigError, PayloadInvalid, TaskFailed, WrongState
from actonce.testing import Harness


@dataclass
class Message:
    text: str
    sender: str = "ada"


def bot(handler, **options):
    agent = new_agent("kevin")
    agent.sink("room", CallableSink(print, dedupe_window_s=3600))
    agent.task("chat", **{"conversation": lambda message: "7", "retries": 0, **options})(handler)
    return agent


def burst(harness, *texts):
    tasks = [harness.submit("chat", {"text": text}, key=text, run=False) for text in texts]
    harness.skip(0)
    return tasks


def join(messages):
    return "".join(message.text for message in messages)


async def merge(ctx, message: Message):
    text = await ctx.step("model", join, [message, *await ctx.take_messages(quiet="0.5s", limit=2)])
    await ctx.post("room", text)
    return text


def merge_sync(ctx, message: Message):
    text = ctx.step("model", join, [message, *ctx.take_messages(quiet="0.5s", limit=2)])
    ctx.post("room", text)
    return text


@pytest.mark.parametrize("handler", [merge, merge_sync])
def test_a_burst_gets_one_answer_whatever_the_crash(handler):
    def answer(crash=None):
        with Harness(bot(handler)) as harness:
            if crash is not None:
                harness.crash(at=crash)
            tasks = burst(harness, *"abcd")
            assert [task.result() for task in tasks] == ["abc", "abc", "abc", "d"]
            assert harness.posts() == ["abc", "d"]
            return harness.points

    points = answer()
    assert "during step ctx.take_messages" in points
    for point in points:
        if "#" not in point:
            answer(point)


def test_a_turn_is_steered_between_its_calls(run_agent):
    async def steer(ctx, message: Message):
        first = await ctx.take_messages()
        await ctx.wait_for("go")
        return [join(first), join(await ctx.take_messages()), join(await ctx.take_messages())]

    harness = run_agent(bot(steer))
    [task] = burst(harness, "a")
    burst(harness, "b", "c")
    later = harness.submit("chat", {"text": "later"}, delay="1m")
    harness.skip("1h")
    task.signal("go")
    assert task.result() == ["", "bc", ""]
    assert later.state == "held"


def test_a_full_batch_ends_the_wait_for_quiet(run_agent):
    async def patient(ctx, message: Message):
        began = await ctx.now()
        await ctx.spawn("say", "b", delay=1)
        return [join(await ctx.take_messages(quiet=60, limit=1)), (await ctx.now() - began).seconds]

    agent = bot(patient)
    agent.task("say")(lambda ctx, text: ctx.spawn("chat", Message(text)).id)
    assert burst(run_agent(agent), "a")[0].result() == ["b", 1]


def test_parallel_calls_share_no_message(run_agent):
    async def both(ctx, message: Message):
        await ctx.sleep(1)
        return sorted(map(join, await asyncio.gather(*(ctx.take_messages(limit=1, key=key) for key in "xy"))))

    assert burst(run_agent(bot(both)), *"abc")[2].result(within=2) == ["b", "c"]


def test_another_sender_ends_the_batch(run_agent):
    async def own(ctx, message: Message):
        return join([message, *await ctx.take_messages(quiet=1, same="sender")])

    harness = run_agent(bot(own))
    said = zip("abcd", ["ada", "ada", "bo", "ada"], strict=True)
    tasks = [harness.submit("chat", Message(*one), run=False) for one in said]
    assert [task.result() for task in tasks] == ["ab", "ab", "c", "d"]


def test_a_batch_has_a_size_limit(run_agent, monkeypatch):
    monkeypatch.setattr("actonce.features.conversations.taking_api.BATCH_BYTES_MAX", 50_000)
    harness = run_agent(bot(merge))
    tasks = [harness.submit("chat", Message(letter * 30_000), run=False) for letter in "abc"]
    assert [len(task.result()) for task in tasks] == [60_000, 60_000, 30_000]


async def merge_and_fail(ctx, message: Message):
    await ctx.step("model", join, [message, *await ctx.take_messages(quiet="0.5s", limit=2)])
    raise ValueError("no model")


@pytest.mark.parametrize("from_step", [None, "ctx.take_messages"])
def test_a_retry_answers_the_messages_that_failed_with_the_turn(run_agent, from_step):
    harness = run_agent(bot(merge_and_fail))
    first, second = burst(harness, "a", "b")
    assert [first.state, second.state] == ["failed", "merged"]
    with pytest.raises(TaskFailed, match="merged into chat/a: ValueError: no model"):
        second.result()
    with pytest.raises(WrongState, match="merged into 'chat/a': retry that one"):
        second.retry()
    harness.deploy(bot(merge))
    first.retry(from_step=from_step)
    assert second.result() == "ab"
    assert harness.posts() == ["ab"]


async def echo(ctx, message: Message):
    return message.text


def test_messages_run_alone_when_a_deploy_stops_taking_them(run_agent):
    harness = run_agent(bot(merge))
    harness.deploy(bot(echo), at="after step ctx.take_messages")
    assert [task.result() for task in burst(harness, *"abc")] == list("abc")


def test_so_do_those_of_a_turn_that_had_failed(run_agent):
    harness = run_agent(bot(merge_and_fail))
    tasks = burst(harness, *"abc")
    harness.deploy(bot(echo))
    tasks[0].retry()
    assert [task.result() for task in tasks] == list("abc")


async def ask(ctx, message: Message):
    await ctx.post("room", "sure?")
    return (await ctx.next_message()).text


def test_a_new_call_ahead_of_a_question_does_not_swallow_its_answer(run_agent):
    async def take_and_ask(ctx, message: Message):
        await ctx.take_messages()
        return await ask(ctx, message)

    harness = run_agent(bot(ask))
    [task] = burst(harness, "order")
    harness.skip("1h")
    harness.deploy(bot(take_and_ask, on_changed="adapt"))
    burst(harness, "yes")
    assert task.result() == "yes"


def test_cancelling_a_taken_message_cancels_its_turn(run_agent):
    async def slow(ctx, message):
        await ctx.take_messages(quiet=1)
        await ctx.sleep("1h")

    first, second = burst(run_agent(bot(slow)), "a", "b")
    with pytest.raises(AssertionError, match="was merged into chat/a"):
        second.result()
    second.cancel()
    assert [first.state, second.state] == ["cancelled", "merged"]


def test_every_message_may_interrupt_and_the_last_sees_them_all(run_agent):
    async def patient(ctx, message: Message):
        earlier = [failure.payload for failure in await ctx.failures()]
        await ctx.sleep("1m")
        return join([*earlier, message])

    harness = run_agent(bot(patient, interrupt=lambda message: True))
    tasks = [*burst(harness, "a"), *burst(harness, *"bcd")]
    assert tasks[-1].result(within="2m") == "abcd"
    assert [task.state for task in tasks] == ["interrupted"] * 3 + ["done"]
    assert burst(harness, "e")[0].result(within="2m") == "e"


def test_a_child_does_not_interrupt_its_parent(run_agent):
    async def follow_up(ctx, message: Message):
        if message.text == "a":
            await ctx.spawn("chat", Message("b"))
            await ctx.sleep(1)
        return message.text

    harness = run_agent(bot(follow_up, interrupt=lambda message: True))
    burst(harness, "a")
    assert [task.result(within=2) for task in harness.tasks()] == ["a", "b"]


def test_a_predicate_that_raises_refuses_the_message_and_stops_nothing(run_agent):
    harness = run_agent(bot(ask, interrupt=lambda message: message.text[0] == "/"))
    [task] = burst(harness, "order")
    with pytest.raises(PayloadInvalid, match="the interrupt function of 'chat' raised IndexError"):
        harness.submit("chat", Message(""))
    burst(harness, "yes")
    assert task.result() == "yes"


@pytest.mark.parametrize("interrupt", ["stop", echo, lambda: True])
def test_a_predicate_is_a_sync_function_of_the_payload(interrupt):
    with pytest.raises(ConfigError, match=r"interrupt=.*sync function of the payload"):
        bot(echo, interrupt=interrupt)


@pytest.mark.parametrize(
    ("call", "says"),
    [
        (lambda ctx: ctx.take_messages(limit=0), "from 1 to 100"),
        (lambda ctx: ctx.take_messages(limit=101), "from 1 to 100"),
        (lambda ctx: ctx.take_messages(quiet="2m"), "at most 60 s"),
        (lambda ctx: ctx.take_messages(quiet="soon"), "soon"),
        (lambda ctx: ctx.take_messages(same="user"), "no field of that name"),
        (lambda ctx: ctx.step("model", lambda: ctx.take_messages()), "between steps"),
    ],
)
def test_a_wrong_call_says_how_to_correct_it(run_agent, call, says):
    async def wrong(ctx, message):
        await call(ctx)

    for task in burst(run_agent(bot(wrong)), "a", "b"):
        with pytest.raises(TaskFailed, match=says):
            task.result()
        assert task.state == "failed"
