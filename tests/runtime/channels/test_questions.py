"""`Channel.ask` through crashes, retries and deploys, on a virtual clock. `test_clicks.py` has the buttons."""

import asyncio
import itertools

import pytest
from tests.agents import new_agent

from actonce import Step, TaskFailed
from actonce.channels import Channel, Message
from actonce.channels.api import Api
from actonce.channels.sink import ChatSink
from actonce.integrations.approvals import ApprovalRequest


class Sink(ChatSink):
    """Like Telegram's, it cannot resolve a doubt."""

    size_max = 2000
    _send = None
    _ping = None

    def render(self, text, *, markup):
        return text


class Chat(Channel):
    escape = str

    def _declare_source(self, *, guard):
        pass


def bot(body):
    agent = new_agent("bot")
    api = Api("http://127.0.0.1:9", service="chat", tokens=[], timeout_s=1, proxy=None, keeps=False)
    channel = Chat(agent, name="chat", sink=Sink(api), allow="anyone")

    @channel.on_message(retries=0)
    async def answer(ctx, message: Message):
        return await body(channel, ctx, message)

    return agent


def refund(text="Refund 40?", options=("Yes", "No"), **more):
    return bot(lambda channel, ctx, message: channel.ask(ctx, message, text, options, **more))


def start(harness):
    return harness.submit("chat", Message(id="1", chat="7", sender="8"))


def choose(harness, task, choice, post=-1):
    task.signal(harness.posts()[post]["signal"], choice)


async def twice(channel, ctx, message):
    return [await channel.ask(ctx, message, "Sure?", ["Yes", "No"]) for _ in range(2)]


@pytest.mark.parametrize("body", [twice, lambda *arguments: asyncio.ensure_future(twice(*arguments))])
def test_each_of_two_equal_questions_keeps_its_answer_through_any_crash(run_agent, body):
    def play(harness):
        task = start(harness)
        choose(harness, task, "Yes")
        harness.skip("20m")
        choose(harness, task, "No")
        return task.result(), len({post["signal"] for post in harness.posts()})

    calm = run_agent(bot(body))
    assert play(calm) == (["Yes", "No"], 2)
    for point in calm.points:
        harness = run_agent(bot(body))
        harness.crash(at=point)
        assert play(harness) == (["Yes", "No"], 2), point


def test_parallel_questions_keep_their_answers(run_agent):
    def both(channel, ctx, message):
        return asyncio.gather(*(channel.ask(ctx, message, text, ["Yes", "No"]) for text in "ab"))

    harness = run_agent(bot(both))
    task = start(harness)
    signals = {post["text"]: post["signal"] for post in harness.posts()}
    task.signal(signals["b"], "No")
    harness.crash()
    task.signal(signals["a"], "Yes")
    assert (task.result(), len(harness.posts())) == (["Yes", "No"], 2)


@pytest.mark.parametrize("change", [{"text": "Refund 400?"}, {"options": ["No", "Yes"]}, {"who": "9"}])
def test_an_answer_does_not_count_for_a_question_that_a_deploy_has_changed(run_agent, change):
    harness = run_agent(refund())
    task = start(harness)
    harness.deploy(refund(**change))
    choose(harness, task, "Yes")
    harness.crash()
    choose(harness, task, "No")
    assert (task.result(), len(harness.posts())) == ("No", 2)


def paying(word, *, is_parallel):
    async def body(channel, ctx, message):
        async def pay(order):
            choice = await channel.ask(ctx, message, f"{word} {order}?", ["Yes", "No"])
            return await ctx.step(Step("pay", key=order), str, choice)

        return await asyncio.gather(pay("a"), pay("b")) if is_parallel else [await pay("a"), await pay("b")]

    return bot(body)


@pytest.mark.parametrize("is_parallel", [False, True])
def test_a_change_to_a_question_that_was_acted_on_stops_the_task_until_a_rollback(run_agent, is_parallel):
    harness = run_agent(paying("Pay", is_parallel=is_parallel))
    task = start(harness)
    choose(harness, task, "Yes", post=0)
    harness.deploy(paying("Refund", is_parallel=is_parallel))
    with pytest.raises(TaskFailed, match=r"'Pay a\?' was answered"):
        task.result()
    harness.deploy(paying("Pay", is_parallel=is_parallel))
    task.retry()
    choose(harness, task, "No")
    assert (task.result(), len(harness.posts())) == (["Yes", "No"], 2)


def test_equal_questions_to_two_chats_keep_their_answers_in_any_order(run_agent):
    def poll(chats):
        async def body(channel, ctx, message):
            choices = await asyncio.gather(*(channel.ask(ctx, chat, "Go?", ["Yes", "No"], who=8) for chat in chats))
            return dict(zip(chats, choices, strict=True))

        return bot(body)

    harness = run_agent(poll("12"))
    task = start(harness)
    harness.deploy(poll("21"))
    for post in harness.posts():
        task.signal(post["signal"], "Yes" if post["chat"] == "1" else "No")
    assert task.result() == {"1": "Yes", "2": "No"}


def test_a_question_in_a_node_is_not_posted(run_agent):
    async def node(channel, ctx, message):
        with ctx.skippable("a node"):
            await channel.ask(ctx, message, "Go?", ["Yes"], key="go")

    harness = run_agent(bot(node))
    assert (start(harness).state, harness.posts()) == ("failed", [])


def test_a_question_that_never_stays_the_same_fails(run_agent):
    euros = itertools.count()
    harness = run_agent(bot(lambda channel, ctx, message: channel.ask(ctx, message, f"{next(euros)}?", ["Yes"])))
    task = start(harness)
    for _ in range(3):
        harness.skip("1m")
        choose(harness, task, "Yes")
    with pytest.raises(TaskFailed, match="make it in a step"):
        task.result()


@pytest.mark.parametrize(
    "bad",
    [{"options": one} for one in ("Yes", [], ["a", "a"], ["a" * 65], [1], list(map(str, range(26))))]
    + [{"who": []}, {"text": " "}, {"timeout": "soon"}],
)
def test_a_bad_question_is_not_posted(run_agent, bad):
    harness = run_agent(refund(**bad))
    assert (start(harness).state, harness.posts()) == ("failed", [])


@pytest.mark.parametrize(
    ("choice", "answer"), [("Approve", True), ("Deny", False), (None, "Nobody approved this call in time.")]
)
def test_an_approver_shows_the_whole_call(run_agent, choice, answer):
    request = ApprovalRequest(tool="mail", arguments="x" * 3000, signal="approval:1", item=None)
    harness = run_agent(bot(lambda channel, ctx, message: channel.approver(ctx, message)(request)))
    task = start(harness)
    assert "".join(post["text"] for post in harness.posts()) == f"Run mail?\n{request.arguments}"
    if choice:
        choose(harness, task, choice)
    harness.skip("2h")
    assert task.result() == answer
