"""A message that stays in doubt is sent again, says so, and floods nobody. Real libraries, in virtual time."""

import asyncio
import contextlib

import pytest
from tests.agents import new_agent
from tests.runtime.channels.bots import only
from tests.runtime.channels.loop_bot import make_bot
from tests.runtime.channels.matrix_server import FILE_POST, ROOM, Server, sink_at

from actonce import EffectFailed, TaskFailed
from actonce.channels import File, Message, repeats
from actonce.channels.repeats import ANNOUNCEMENT, MARK
from actonce.core.sending import Progress, sending
from actonce.engine.handler.messengers import FAILED
from actonce.model.agent import TaskSpec
from actonce.sinks.sink import no_gate
from actonce.testing import Harness

pytestmark = pytest.mark.slow

CODE = "Your code is 4711"
FILE = File("code.txt", b"4711")


def marked(text):
    return f"{MARK}\n\n{text}"


async def reply(channel, ctx, message):
    return await channel.reply(ctx, message, CODE)


@contextlib.contextmanager
def chatting(server, handle=reply, **options):
    """Yield a harness, and a function with which the user writes a message."""
    server.keeps_connections = False  # a harness waits in real time while a socket is open
    agent = new_agent("bot")
    channel = server.declare(agent)

    @channel.on_message(**options)
    async def answer(ctx, message: Message):
        return await handle(channel, ctx, message)

    with Harness(agent, sinks=agent.sinks) as bot:
        yield bot, lambda id="1": bot.submit(server.name, Message(id=id, chat=server.chat(1), sender="8", text="hi"))


def bad_gateway(server):
    return type(server.blocked())(status=502)


@only("telegram")
@pytest.mark.parametrize("is_delivered", [False, True])
def test_a_reply_in_doubt_is_sent_again_and_says_so(server, is_delivered):
    server.faults.append(500 if is_delivered else bad_gateway(server))
    with chatting(server) as (_, say):
        (receipt,) = say().result(within="10s")
    assert server.texts() == [CODE] * is_delivered + [marked(CODE)]
    assert receipt["id"] == server.posts[-1].id


@only("slack", "discord")
@pytest.mark.parametrize("is_delivered", [False, True])
def test_a_service_that_looks_up_or_deduplicates_shows_no_repeat(server, is_delivered):
    server.faults.extend([None, 500 if is_delivered else bad_gateway(server)])
    with chatting(server) as (bot, say):
        say().result()  # the lookup's control must find this post
        bot.skip("1m")
        say("2").result(within="1m")
    assert server.texts() == [CODE, CODE]


@only("slack")
def test_slack_repeats_if_the_bot_may_not_read_the_history(server):
    server.history_status = 403
    server.faults.append(500)
    with chatting(server) as (_, say):
        say().result(within="1m")
    assert server.texts() == [CODE, marked(CODE)]


def test_an_outage_of_any_length_costs_at_most_one_repeat(server):
    server.faults.append("outage")
    with chatting(server) as (bot, say):
        turn = say()
        bot.skip("1h")
        assert turn.state != "done"
        server.is_down = False
        getattr(server, "nonces", {}).clear()  # Discord keeps them for a few minutes
        turn.result(within="6m")
    assert server.texts() == ([CODE] if server.name == "slack" else [CODE, marked(CODE)])


@only("telegram")
def test_a_service_that_delivers_and_never_confirms_gets_three_repeats_and_the_chat_goes_on(server):
    assert copies_without_confirmation(server) == [CODE] + [marked(CODE)] * 3


def copies_without_confirmation(server):
    server.faults.extend([500] * 100)
    with chatting(server) as (bot, say):
        began = bot.now
        turn = say()
        with pytest.raises(TaskFailed):
            turn.result(within="20m")
        assert (bot.now - began).total_seconds() > 110
        copies = server.texts()
        server.faults.clear()
        say("2").result(within="1m")
    return copies


@only("telegram")
def test_the_repeats_fail_the_post_with_a_cure_and_hold_back_the_later_parts(server):
    async def handle(channel, ctx, message):
        try:
            await channel.reply(ctx, message, "a" * 3000 + "\n" + "b" * 3000)
        except EffectFailed as error:
            return str(error)

    server.faults.extend([500] * 100)
    with chatting(server, handle) as (_, say):
        assert 'on_doubt="skip"' in say().result(within="5m")
    assert [text.strip()[-1] for text in server.texts()] == ["a"] * 4


@only("telegram")
def test_an_operators_retry_sends_it_once_more(server):
    server.faults.extend([500] * 4)
    with chatting(server) as (_, say):
        turn = say()
        with pytest.raises(TaskFailed):
            turn.result(within="20m")
        turn.retry()
        turn.result(within="1m")
    assert server.texts() == [CODE] + [marked(CODE)] * 4


@only("telegram")
def test_a_sync_handler_repeats_too(server):
    agent = new_agent("bot")
    channel = server.declare(agent)

    @channel.on_message
    def answer(ctx, message: Message):
        channel.reply(ctx, message, CODE)

    server.faults.append(500)
    with Harness(agent, sinks=agent.sinks) as bot:
        bot.submit("telegram", Message(id="1", chat="7")).result(within="1m")
    assert server.texts() == [CODE, marked(CODE)]


@only("telegram")
def test_only_the_part_in_doubt_is_repeated_and_a_full_one_is_announced(server):
    full = "a" * server.size_max
    server.faults.extend([500, None, server.rate_limit(3), None, 500])
    with chatting(server, lambda channel, ctx, message: channel.reply(ctx, message, full + "b")) as (_, say):
        assert None not in say().result(within="1m")
    assert server.texts() == [full, ANNOUNCEMENT, full, "b", marked("b")]


@only("telegram")
def test_a_file_is_announced_in_its_thread(server):
    def handle(channel, ctx, message):
        return channel.send(ctx, message.chat, thread=5, files=[FILE])

    server.faults.append(500)
    with chatting(server, handle) as (_, say):
        say().result(within="1m")
    assert [post.file or post.text for post in server.posts] == [
        ("code.txt", b"4711"),
        ANNOUNCEMENT,
        ("code.txt", b"4711"),
    ]
    assert {post.arguments["message_thread_id"] for post in server.posts} == {5}


@only("telegram")
def test_both_copies_of_a_question_have_the_same_buttons(server):
    server.faults.append(500)
    with chatting(server, lambda channel, ctx, message: channel.ask(ctx, message, "Pay?", ["Yes"])) as (bot, say):
        turn = say()
        bot.skip(10)
        turn.signal(bot.posts("telegram")[-1]["signal"], "Yes")
        assert turn.result() == "Yes"
    first, second = server.posts
    assert (first.text, second.text, second.buttons) == ("Pay?", marked("Pay?"), first.buttons)


@only("telegram")
def test_a_notice_is_repeated(server):
    agent = make_bot(server.declare)[0]
    server.faults.append(bad_gateway(server))
    with Harness(agent, sinks={"telegram": agent.sinks["telegram"]}) as bot:
        bot.submit("telegram", Message(id="1", chat="7", sender="8", text="fail"))
        bot.skip("1m")
    assert server.texts() == [marked(FAILED)]


@only("telegram")
@pytest.mark.parametrize(("on_doubt", "state"), [("skip", "done"), ("pause", "running")])
def test_a_kind_that_names_another_policy_gets_no_repeat(server, on_doubt, state):
    server.faults.append(500)
    with chatting(server, on_doubt=on_doubt) as (bot, say):
        turn = say()
        bot.skip("1h")
        assert turn.state == state
    assert server.texts() == [CODE]


@pytest.mark.anyio
async def test_matrix_marks_a_repeat_in_its_text_its_html_or_before_its_file():
    server = Server()
    token = sending.set(Progress("task", is_repeat=True))
    async with sink_at(server, shared_device=True) as sink:
        for body in ({"chat": ROOM, "text": "a"}, {"chat": ROOM, "text": "<b>a</b>", "markup": True}, FILE_POST):
            await sink.publish(body, str(body), 1, no_gate)
    sending.reset(token)
    sent = [server.sent.get_nowait() for _ in range(server.sent.qsize())]
    shown = [event.get("formatted_body", event["body"]) for event in sent]
    assert shown == [marked("a"), f"<p>{MARK}</p><b>a</b>", ANNOUNCEMENT, "a.png"]


# Correct programs, which must get each message through once or twice, and must do nothing else twice.


async def after_a_step(channel, ctx, message):
    await channel.reply(ctx, message, await ctx.step("draft", lambda: CODE))


async def between_effects(channel, ctx, message):
    await ctx.effect("first", acted.append, "first")
    await reply(channel, ctx, message)
    await ctx.effect("second", acted.append, "second")


async def inside_a_step(channel, ctx, message):
    await ctx.step("answer", lambda: reply(channel, ctx, message))


async def under_a_timeout(channel, ctx, message):
    await asyncio.wait_for(reply(channel, ctx, message), 30)


async def beside_a_slow_step(channel, ctx, message):
    await asyncio.gather(channel.reply(ctx, message, CODE, key="code"), ctx.step("think", asyncio.sleep, 20))


async def with_a_fallback(channel, ctx, message):
    try:
        await reply(channel, ctx, message)
    except Exception:
        await channel.reply(ctx, message, "Sorry")


async def with_a_farewell(channel, ctx, message):
    try:
        await reply(channel, ctx, message)
    finally:
        await ctx.effect("log", acted.append, "log")


async def counting_turns(channel, ctx, message):
    ctx.conversation["turns"] = ctx.conversation.get("turns", 0) + 1
    await reply(channel, ctx, message)
    assert ctx.conversation.get("turns") == 1


async def as_markdown(channel, ctx, message):
    await channel.reply(ctx, message, CODE, markdown=True)


async def before_a_sleep(channel, ctx, message):
    await reply(channel, ctx, message)
    await ctx.sleep("1m")


acted = []


@only("telegram")
@pytest.mark.parametrize(
    "handle",
    [
        after_a_step,
        between_effects,
        inside_a_step,
        under_a_timeout,
        beside_a_slow_step,
        with_a_fallback,
        with_a_farewell,
        counting_turns,
        as_markdown,
        before_a_sleep,
    ],
)
def test_a_correct_program_goes_on_after_a_repeat(server, handle):
    acted.clear()
    server.faults.append(500)
    with chatting(server, handle, retries=0) as (_, say):
        say().result(within="2m")
    assert server.texts() == [CODE, marked(CODE)]
    assert len(acted) == len(set(acted))


@only("telegram")
def test_a_text_that_no_step_keeps_stops_its_turn_as_after_a_crash(server):
    texts = iter(["One wording", "Another wording"])
    server.faults.append(500)
    with (
        chatting(server, lambda channel, ctx, message: channel.reply(ctx, message, next(texts))) as (_, say),
        pytest.raises(TaskFailed, match="take what varies from a step"),
    ):
        say().result(within="1m")
    assert server.texts() == ["One wording"]


@only("telegram")
def test_repeats_without_a_limit_are_caught(server, bug_patch):
    bug_patch.setattr(repeats, "WAITS_S", (10.0,) * 50)
    with pytest.raises(AssertionError):
        assert len(copies_without_confirmation(server)) == 4


@only("telegram")
def test_a_skipped_reply_is_caught(server, bug_patch):
    bug_patch.setattr(TaskSpec, "on_doubt_of", lambda spec, sink: "skip")
    with pytest.raises(AssertionError):
        test_a_reply_in_doubt_is_sent_again_and_says_so(server, is_delivered=False)
