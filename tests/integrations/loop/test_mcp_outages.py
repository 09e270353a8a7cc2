"""What a turn does while an MCP server fails, and what a replay needs of that server."""

import asyncio
import json
from contextlib import asynccontextmanager

import anyio
import pytest
from tests.agents import OLDER_MODES, new_agent
from tests.integrations.loop.mcp_servers import SEARCH, SEND, Server, agent_with, offering
from tests.marks import require
from tests.starter.test_tool_checks import agent_of, turn_of

from actonce import Effect, TaskFailed
from actonce.channels import Message
from actonce.channels.telegram import Telegram
from actonce.testing import Harness, explore

pytestmark = pytest.mark.slow

WAIT = ("wait", {})
DOWN = "its server is down"


@pytest.fixture
def server():
    require("mcp")
    return Server()


def answer(agent):
    with Harness(agent, strict=True) as bot:
        return bot.submit("reply").result(within="30m")


@pytest.mark.parametrize("status", [429, 502, 503])
@pytest.mark.parametrize("failing", ["initialize", "tools/list", "search"])
def test_a_status_is_an_outage_and_its_wait_is_kept(server, failing, status):
    server.faults[failing] = [server.httpx.Response(status, headers={"retry-after": "600"})]
    with Harness(agent_with([offering(server)], SEARCH, SEND), strict=True) as bot:
        turn = bot.submit("reply")
        bot.skip("9m")
        assert server.ran == []
        assert turn.result(within="10m") == ["Done.", "Done."]


def test_a_short_wait_costs_no_attempt_and_leaves_the_programs_client_usable(server):
    async def reply(ctx, _):
        client = server.client()
        async with require("actonce.loop").mcp_tools(ctx, client, reads=["search"]):
            return ctx.attempt, len((await client.list_tools()).tools)

    server.faults["initialize"] = [server.httpx.Response(503, headers={"retry-after": "1"})]
    assert answer(agent_of(reply)) == [1, 2]


def test_a_refused_key_is_no_outage(server):
    server.outage = 401
    with pytest.raises(TaskFailed):
        answer(agent_with([offering(server)], SEARCH))


def test_a_tools_own_500_is_no_outage(server):
    error = {"jsonrpc": "2.0", "id": None, "error": {"code": -32603, "message": "a bug"}}
    server.faults["search"] = [server.httpx.Response(500, json=error)]
    assert answer(agent_with([offering(server)], SEARCH)) == ["The tool has failed, and has changed nothing."]


@pytest.mark.parametrize("modes", [{}, OLDER_MODES], ids=["pausing", "older"])
@pytest.mark.parametrize("fault", [404, 429, "ConnectError"])
def test_a_call_that_has_not_reached_its_tool_is_sent_again(server, fault, modes):
    if fault == "ConnectError":
        fault = server.httpx.ConnectError("refused")
    server.faults["send_mail"] = [fault] * 7  # more than an effect's own tries
    assert answer(agent_with([offering(server, effects=[Effect("send_mail", atomic=False)])], SEND, **modes)) == [
        "Done."
    ]
    assert server.ran == ["send_mail"]


def test_no_check_comes_between_a_429_and_the_next_try(server):
    def allow_the_check_and_then_only_calls():
        server.faults["send_mail"] = [429]
        server.faults["tools/list"] = [422] + [429] * 100  # an error that is no outage shows that the server is there

    assert answer(agent_with([offering(server)], SEND, turn=then(allow_the_check_and_then_only_calls))) == ["Done."]


def test_a_call_whose_key_is_refused_is_not_done(server):
    server.faults["send_mail"] = [401]
    assert "refused by its service" in answer(agent_with([offering(server)], SEND))[0]


def broken_stream(server):
    """A resumable stream that ends after its first event."""
    headers = {"content-type": "text/event-stream"}
    return server.httpx.Response(200, headers=headers, content=b"id: 1\nretry: 1\ndata: \n\n")


@pytest.mark.parametrize("fault", [400, 502, 503, 504, "ReadError", "GET 404", "GET 429", "GET refused"])
def test_a_call_that_may_have_reached_its_tool_stays_in_doubt(server, fault):
    refused = server.httpx.ConnectError("refused")
    if isinstance(fault, int):
        server.faults["send_mail"] = [server.httpx.Response(fault, headers={"retry-after": "1"})]
    elif fault == "ReadError":
        server.faults["send_mail"] = [server.httpx.ReadError("reset")]
    else:
        server.faults["send_mail"] = [broken_stream(server)]
        server.faults["GET"] = {"GET 404": 404, "GET 429": 429, "GET refused": refused}[fault]
    with Harness(agent_with([offering(server)], SEND), strict=True) as bot:
        turn = bot.submit("reply")
        bot.skip("5m")
        server.go_down()
        turn.resolve("posted", result="Found.")
        assert (turn.result(within="2m"), server.ran) == (["Found."], [])


def test_a_lost_answer_is_a_doubt_in_an_agent_that_does_not_pause(server):
    server.faults["send_mail"] = [server.httpx.ReadError("reset")]
    with pytest.raises(TaskFailed, match="may or may not have happened"):
        answer(agent_with([offering(server)], SEND, **OLDER_MODES))


def then(action):
    """A turn that does this once before its model begins."""
    pending = [action]

    def turn(ctx, tools, *calls):
        while pending:
            pending.pop()()
        return turn_of(ctx, tools, *calls)

    return turn


@pytest.mark.parametrize("call", [SEARCH, SEND])
def test_a_lost_session_is_renewed(server, call):
    assert answer(agent_with([offering(server)], call, turn=then(server.sessions.clear))) == ["Done."]
    assert (server.ran, server.opened) == ([call[0]], 2)


def test_a_proxy_that_is_down_before_a_call_causes_no_doubt(server):
    agent = agent_with([offering(server)], SEND, turn=then(lambda: setattr(server, "outage", 502)))
    with Harness(agent, strict=True) as bot:
        turn = bot.submit("reply")
        bot.skip("2m")
        server.outage = None
        assert (turn.result(within="10m"), server.ran) == (["Done."], ["send_mail"])


@pytest.mark.parametrize("call", [SEARCH, SEND])
@pytest.mark.parametrize("fault", ["lost session", "refused"])
def test_a_transport_that_cannot_be_watched_heals_by_a_rerun(server, call, fault):
    @asynccontextmanager
    async def own_transport():
        async with server.client().server as streams:
            yield streams

    def offer(ctx):
        client = require("mcp").Client(own_transport())
        return require("actonce.loop").mcp_tools(ctx, client, effects=["send_mail"], reads=["search"])

    with Harness(
        agent_with([offer], call, turn=then(server.go_down if fault == "refused" else server.sessions.clear))
    ) as bot:
        turn = bot.submit("reply")
        bot.skip("1m")
        server.outage = None
        assert (turn.result(within="10m"), server.ran) == (["Done."], [call[0]])


def test_a_turn_goes_on_without_an_optional_server_and_tells_its_model(server, caplog):
    async def turn(ctx, tools, *calls):
        offered.extend(tool["function"] for tool in require("actonce.loop.tools").describe_all(tools[1:]))
        return await turn_of(ctx, tools, *calls)

    offered = []
    server.go_down()
    results = answer(agent_with([offering(server, optional=True)], SEARCH, SEND, turn=turn))
    assert [DOWN in said for said in results + [tool["description"] for tool in offered]] == [True] * 4
    assert "an optional MCP server is down" in caplog.text


def test_a_turn_goes_on_without_an_optional_server_that_hangs(server):
    async def hang(request):
        await anyio.sleep_forever()

    server.respond = hang
    with Harness(agent_with([offering(server, optional=True)], SEARCH), strict=True) as bot:
        assert DOWN in bot.submit("reply").result(within="40s")[0]


def test_a_turn_goes_on_if_an_optional_server_goes_down_midway(server):
    agent = agent_with([offering(server, optional=True)], SEARCH, SEND, SEARCH, turn=then(server.go_down))
    with Harness(agent, strict=True) as bot:
        assert [DOWN in said for said in bot.submit("reply").result(within="1s")] == [True] * 3


def test_an_optional_servers_lost_answer_is_still_a_doubt(server):
    server.faults["send_mail"] = [504]
    with Harness(agent_with([offering(server, optional=True)], SEND), strict=True) as bot:
        turn = bot.submit("reply")
        turn.resolve("posted", result="Found.")
        assert turn.result() == ["Found."]


@pytest.mark.parametrize("optional", [False, True])
def test_a_replay_offers_the_same_tools_and_needs_no_server_for_finished_calls(server, optional):
    async def turn(ctx, tools, *calls):
        offered.add(json.dumps(require("actonce.loop.tools").describe_all(tools)))
        return await turn_of(ctx, tools, *calls)

    offered = set()
    with Harness(agent_with([offering(server, optional=optional)], SEARCH, SEND, WAIT, turn=turn), strict=True) as bot:
        task = bot.submit("reply")
        server.go_down()
        bot.crash()
        task.signal("go", "Went.")
        assert (task.result(within="1m"), len(offered)) == (["Done.", "Done.", "Went."], 1)


def test_a_replay_keeps_an_optional_server_down_that_has_come_back(server):
    server.go_down()
    with Harness(agent_with([offering(server, optional=True)], WAIT, SEND), strict=True) as bot:
        turn = bot.submit("reply")
        server.outage = None
        bot.crash()
        turn.signal("go", "Went.")
        assert DOWN in turn.result(within="1m")[1]


@pytest.mark.parametrize("change", ["add", "remove", "other tools"])
def test_a_deploy_may_change_the_servers_of_an_open_turn(server, change):
    one_server = [offering(server)]
    two_servers = [offering(Server(), prefix="crm_"), offering(server)]
    before, after = {
        "add": (one_server, two_servers),
        "remove": (two_servers, one_server),
        "other tools": (one_server, [offering(server, reads=[])]),
    }[change]
    calls = SEARCH, SEND, WAIT, SEND
    with Harness(agent_with(before, *calls), strict=True) as bot:
        turn = bot.submit("reply")
        bot.deploy(agent_with(after, *calls))
        turn.signal("go", "Went.")
        assert turn.result(within="1m") == ["Done.", "Done.", "Went.", "Done."]
        assert server.ran == ["search", "send_mail", "send_mail"]


def test_concurrent_blocks_may_name_the_same_tools(server):
    async def count(ctx):
        async with offering(server)(ctx) as tools:
            return len(tools)

    async def reply(ctx, _):
        return await asyncio.gather(count(ctx), count(ctx))

    assert answer(agent_of(reply)) == [2, 2]


@asynccontextmanager
async def tools_of_0_8_0(ctx):
    """They make the records of that release: none for the list of tools, and a `send` that captures the name."""
    name = "send_mail"

    async def send(arguments):
        raise TimeoutError(name)

    async def send_mail(ctx):
        return await ctx.effect(Effect(name), send, {})

    yield [send_mail]


@pytest.mark.parametrize("is_down", [False, True])
def test_a_call_that_0_8_0_has_left_in_doubt_gets_its_outcome(server, is_down):
    with Harness(agent_with([tools_of_0_8_0], SEND), strict=True) as bot:
        turn = bot.submit("reply")
        if is_down:
            server.go_down()
        bot.deploy(agent_with([offering(server, optional=is_down)], SEND))
        turn.resolve("posted", result="Found.")
        assert (turn.result(within="1m"), server.ran) == (["Found."], [])


@pytest.mark.soak
def test_a_mail_is_sent_once_under_every_fault_after_a_refusal(server):
    def scenario(bot):
        server.calls.clear()
        server.faults["send_mail"] = [404]
        bot.submit("reply").result(within="1h")
        assert server.ran == ["send_mail"]

    effect = Effect("send_mail", lookup=lambda _: "Done." if server.calls else None)
    explore(agent_with([offering(server, effects=[effect])], SEND), scenario)


def test_a_messengers_user_hears_that_the_turn_has_failed(server):
    agent = new_agent("bot")

    @Telegram(agent, "123456:ABC", allow=[7]).on_message
    async def reply(ctx, message: Message):
        async with offering(server)(ctx) as tools:
            await turn_of(ctx, tools)

    server.go_down()
    with Harness(agent) as bot:
        bot.submit("telegram", Message(id="1", chat="7", sender="7", text="Hello"))
        bot.skip("2m")
        assert ["could not finish" in post["text"] for post in bot.posts()] == [True]
