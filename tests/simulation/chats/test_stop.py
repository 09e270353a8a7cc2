"""A user's Stop asks for no operator, unless it leaves an effect in doubt."""

import asyncio

import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, run
from tests.simulation.chats.chatting import SETTINGS, User

MESSAGE = {"role": "user", "id": "1", "content": "hang"}


async def start_shop(causes):
    """Each text but "hi" hangs: in the turn, in an effect, or in a grandchild."""
    agent = new_agent("shop")
    agent.chat("reply", stop_on_close=True)

    async def hang():
        await asyncio.sleep(500)

    async def hook(ctx, failure):
        causes.append(failure.cause)

    @agent.task("research")
    async def research(ctx, depth):
        if depth:
            await ctx.spawn("research", depth - 1, cancel_with_parent=True)
        await hang()

    @agent.task("reply", retries=0)
    async def reply(ctx, message):
        match message["text"]:
            case "hi":
                return
            case "fail":
                raise ValueError("no")
            case "buy":
                await ctx.effect("buy", hang)
            case "research":
                await ctx.spawn("research", 1, cancel_with_parent=True)
        await hang()

    for kind in ("reply", "research"):
        agent.on_failure(kind)(hook)
    lab = Lab(agent, "abc", SETTINGS)
    await lab.form()
    return User(lab)


async def dead_letters(user):
    """Their kinds, once the list, the dashboard's count and the metric agree on every replica."""
    await asyncio.sleep(5)
    for user.at in "abc":
        rows = await user.ask("GET /dead")
        lines = (await user.request("GET /metrics")).body.decode().splitlines()
        counted = sum(float(line.split()[-1]) for line in lines if line.startswith("actonce_mesh_dead_letters"))
        assert len(rows) == counted == (await user.ask("GET /activity"))["dead_letters"]
    return sorted(row["task"].partition("/")[0] for row in rows)


async def stop(user, text):
    task = await user.send(text)
    await asyncio.sleep(2)
    await user.ask(f"POST /cancel/{task}", {})
    return task


@pytest.mark.parametrize(
    ("path", "body"),
    [
        ("/v1/chat/completions", {"model": "reply", "user": "ada", "stream": True, "messages": [MESSAGE]}),
        ("/ag-ui/reply", {"threadId": "ada", "runId": "1", "messages": [MESSAGE]}),
        ("/ai-sdk/reply", {"id": "ada", "messages": [MESSAGE | {"parts": [{"type": "text", "text": "hang"}]}]}),
    ],
)
def test_a_closed_stream_leaves_no_dead_letter(path, body):
    async def scenario():
        user = await start_shop([])
        (await user.request(f"POST {path}", body)).on_leave()
        assert await dead_letters(user) == []
        assert await user.turns("state") == [("stopped",)]

    run(scenario)


def test_only_what_the_user_has_stopped_is_left_out_also_in_the_archive():
    async def scenario():
        causes = []
        user = await start_shop(causes)
        await user.follow(await user.send("fail"))
        stopped = await stop(user, "research")
        user.lab.submit("a", "research", 1, "of an operator")
        await asyncio.sleep(2)
        await user.ask("POST /cancel/research/of an operator", {})
        assert await dead_letters(user) == ["reply", "research", "research"]
        assert sorted(causes) == ["cancelled"] * 5 + ["error"]
        for number in range(20):  # which moves them to the archive
            await user.follow(await user.send("hi", conversation=number))
        assert await dead_letters(user) == ["reply", "research", "research"]
        assert stopped not in user.lab.engine(user.at).ledger.tasks.resident
        assert stopped in [row["task"] for row in await user.ask("GET /tasks?state=cancelled")]
        assert (await user.ask(f"POST /retry/{stopped}", {}))["state"] == "retried"

    run(scenario)


def test_a_stop_in_the_middle_of_an_effect_asks_for_an_operator():
    async def scenario():
        user = await start_shop([])
        await stop(user, "buy")
        assert await dead_letters(user) == []
        assert (await user.ask("GET /activity"))["attention"]["doubts"] == 1

    run(scenario)
