"""A web chat shows what its reminders say, also while a turn waits for an approval."""

import asyncio
import json
from contextlib import aclosing

import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, run
from tests.simulation.chats.chatting import SETTINGS, User, text_of

from actonce import CallableSink

ACTIONS = {
    "post": lambda ctx: ctx.post("staff", "Please review Ada."),
    "effect": lambda ctx: ctx.effect("flag", nothing),
    "child": lambda ctx: ctx.spawn("audit", "ada"),
}


async def nothing(ctx=None, payload=None):
    return None


async def start(kind, result, *, shares_a_value=False, send_result="auto", action=None, is_chat=False):
    agent = new_agent("shop")
    agent.sink("staff", CallableSink(lambda body, key: None))
    agent.task("audit")(nothing)

    @agent.task("remind", retries=0, send_result=send_result)
    async def remind(ctx, message):
        ctx.conversation["state" if shares_a_value else "other"] = "reminded"
        if action is not None:
            await action(ctx)
        if kind == "remind":
            ctx.emit("for operators")
        if isinstance(result, Exception):
            raise result
        return result

    @agent.task("reply")
    async def reply(ctx, message):
        if not message:
            return await remind(ctx, message)
        ctx.conversation["state"] = "asked"
        await ctx.schedule("tea", kind, {}, at=(await ctx.now()).timestamp() + 2)
        return str(await ctx.wait_for("approval"))

    agent.chat("reply")
    if is_chat:
        agent.chat("remind")
    user = User(Lab(agent, "ab", SETTINGS))
    await user.lab.form()
    await user.become_end_user()
    user.avoid_owner(await waiting_turn(user))
    return user


async def waiting_turn(user):
    task = await user.send("buy")
    await user.follow(task, until="approval")
    return task


async def next_reminder(user):
    response = await user.request("GET /chat-reminders/reply/ada")
    async with asyncio.timeout(4), aclosing(response.stream) as parts:
        async for part in parts:
            if part.startswith(b"data: ") and (row := json.loads(part[6:]))["state"] == "done":
                return row
    return None


@pytest.mark.parametrize("shares_a_value", [False, True])
@pytest.mark.parametrize("kind", ["reply", "remind"])
def test_a_reminder_is_shown_while_the_question_stays_open(kind, shares_a_value):
    async def scenario():
        user = await start(kind, "Tea!", shares_a_value=shares_a_value)
        row = await next_reminder(user)
        assert text_of(await user.follow(row["task"])) == row["answer"] == "Tea!"
        turn, listed = await user.turns()
        assert listed == row == await next_reminder(user)
        answer = {"task": turn["task"], "name": "approval", "key": turn["approvals"][0]["key"], "value": True}
        await user.ask("POST /signal", answer)
        assert await user.lab.quiet()
        await user.lab.lapse(1)
        assert await user.turns("text", "answer") == [("buy", "True"), (None, "Tea!")]

        await user.become_end_user(conversation="bob")
        for path in ("/chat-reminders/reply/ada", f"/chat-stream/{row['task']}"):
            assert (await user.request(f"GET {path}")).status == 403

    run(scenario)


@pytest.mark.parametrize("result", [None, {"margin": 40}, ValueError("a secret")])
def test_another_kind_shows_nothing_but_text(result):
    async def scenario():
        user = await start("remind", result)
        with pytest.raises(TimeoutError):
            await next_reminder(user)
        assert await user.turns("text") == [("buy",)]

    run(scenario)


def test_a_kind_can_keep_its_text_out_of_the_chat():
    async def scenario():
        user = await start("remind", "Risk 0.93", send_result="never")
        with pytest.raises(TimeoutError):
            await next_reminder(user)
        assert await user.turns("text") == [("buy",)]
        (row,) = await user.operator().ask("GET /tasks?kind=remind")
        assert (await user.request(f"GET /chat-stream/{row['task']}")).status in (403, 404)

    run(scenario)


@pytest.mark.parametrize("is_chat", [False, True], ids=["plain kind", "another chat's kind"])
@pytest.mark.parametrize("action", ACTIONS)
def test_the_text_of_a_job_that_has_acted_is_withheld(action, is_chat, caplog):
    async def scenario():
        user = await start("remind", "Risk 0.93", action=ACTIONS[action], is_chat=is_chat)
        with pytest.raises(TimeoutError):
            await next_reminder(user)
        (row,) = await user.operator().ask("GET /tasks?kind=remind")
        assert row["state"] == "done"
        assert await user.turns("text") == [("buy",)]
        assert "Risk" not in json.dumps(await user.ask("GET /ai-sdk/reply/ada/messages"))
        assert (await user.request(f"GET /chat-stream/{row['task']}")).status in (403, 404)

    run(scenario)
    assert caplog.text.count('send_result="always"') == 1


@pytest.mark.parametrize(
    ("kind", "send_result", "action"),
    [
        pytest.param("remind", "always", ACTIONS["post"], id="its kind says so"),
        pytest.param("reply", "auto", ACTIONS["post"], id="a turn of the chat itself"),
        pytest.param("remind", "auto", lambda ctx: ctx.step("look", nothing), id="a step"),
        pytest.param("remind", "auto", lambda ctx: ctx.schedule("next", "audit", 1, every="1d"), id="a schedule"),
    ],
)
def test_a_reminder_that_does_more_than_speak_is_still_shown(kind, send_result, action, caplog):
    async def scenario():
        user = await start(kind, "Tea!", send_result=send_result, action=action)
        assert (await next_reminder(user))["answer"] == "Tea!"

    run(scenario)
    assert "send_result" not in caplog.text
