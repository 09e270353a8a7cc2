"""What a turn does while an MCP server fails, and what a replay needs of that server."""

import asyncio
import json
from contextlib import AsyncExitStack, asynccontextmanager

import anyio
import pytest
from tests.agents import new_agent
from tests.integrations.loop.mcp_servers import SEARCH, SEND, Server, agent_with, offering, wait
from tests.marks import require
from tests.starter.tool_turns import agent_of, turn_of

from actonce import Effect, TaskFailed
from actonce.channels import Message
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


@pytest.mark.parametrize("on_doubt", ["pause", "skip"])
@pytest.mark.parametrize("fault", [404, 429, "ConnectError"])
def test_a_call_that_has_not_reached_its_tool_is_sent_again(server, fault, on_doubt):
    if fault == "ConnectError":
        fault = server.httpx.ConnectError("refused")
    server.faults["send_mail"] = [fault] * 7  # more than an effect's own tries
    agent = agent_with([offering(server, effects=[Effect("send_mail", atomic=False, on_doubt=on_doubt)])], SEND)
    assert (answer(agent), server.ran) == (["Done."], ["send_mail"])


def test_no_check_comes_between_a_429_and_the_next_try(server):
    def allow_the_check_and_then_only_calls():
        server.faults["send_mail"] = [429]
        server.faults["tools/list"] = [None] + [429] * 100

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
        turn.resolve("posted", result="Found.")
        assert (turn.result(within="2m"), server.ran) == (["Found."], [])


@pytest.mark.parametrize(
    ("on_doubt", "told", "ran"), [("skip", "may have done", []), ("repeat", "Done.", ["send_mail"])]
)
def test_a_tool_inherits_the_policy_of_its_kind_for_a_lost_answer(server, on_doubt, told, ran):
    agent = new_agent("shop")

    @agent.task("reply", conversation=lambda _: "ada", retries=0, on_doubt=on_doubt)
    async def reply(ctx, _):
        async with offering(server)(ctx) as tools:
            return await turn_of(ctx, tools, SEND)

    server.faults["send_mail"] = [server.httpx.ReadError("reset")]
    assert (told in answer(agent), server.faults["send_mail"], server.ran) == (True, [], ran)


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


@pytest.mark.parametrize("optional", [False, True])
@pytest.mark.parametrize(
    "report", [(200, -32603), (200, -32602), (200, -32600), (200, -32000), (200, 7), (500, -32603)]
)
@pytest.mark.parametrize("call", [SEARCH, SEND])
def test_a_lost_session_is_renewed_whatever_its_code(server, call, report, optional):
    server.lost_session = report
    agent = agent_with([offering(server, optional=optional)], call, turn=then(server.sessions.clear))
    assert (answer(agent), server.ran, server.opened) == (["Done."], [call[0]], 2)


def test_a_tools_own_error_keeps_the_session_and_is_not_repeated(server):
    server.results["search"] = {"code": -32603, "message": "Session not found"}
    assert answer(agent_with([offering(server)], SEARCH)) == ["The tool has failed, and has changed nothing."]
    assert (server.ran, server.opened) == (["search"], 1)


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
    hang(server, lambda body: True)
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


def hang(server, is_hung):
    """Give no answer to the requests whose body fits."""
    respond = server.respond

    async def respond_or_hang(request):
        if is_hung(request.content):
            await anyio.sleep_forever()
        return respond(request)

    server.respond = respond_or_hang


def test_a_turn_goes_on_if_an_optional_server_falls_silent_in_a_read(server):
    calls = []

    def is_hung(body):
        if b"tools/call" in body:
            calls.append(body)
        return bool(calls)

    hang(server, is_hung)
    with Harness(agent_with([offering(server, optional=True)], SEARCH), strict=True) as bot:
        assert DOWN in bot.submit("reply").result(within="90s")[0]


def test_reads_that_hang_on_a_live_optional_server_leave_the_turn_time_to_answer(server):
    hang(server, lambda body: b"tools/call" in body)
    assert [DOWN in said for said in answer(agent_with([offering(server, optional=True)], SEARCH, SEARCH))] == [
        True
    ] * 2


def test_a_slow_read_is_awaited_while_its_optional_server_answers(server):
    respond = server.respond

    async def respond_slowly(request):
        if b"tools/call" in request.content:
            server.faults["tools/list"] = [429]
            await anyio.sleep(500)
        return respond(request)

    server.respond = respond_slowly
    assert answer(agent_with([offering(server, optional=True)], SEARCH)) == ["Done."]


def rerun(bot, server, *, is_down):
    server.outage = server.httpx.ConnectError("refused") if is_down else None
    bot.crash()


async def directly(ctx, tools, *calls):
    """Make the calls without `run_turn`, which would skip the finished ones in a replay."""
    by_name = {tool.__name__: tool for tool in tools}
    results = []
    for name, arguments in calls:
        try:
            results.append(await by_name[name](ctx, **arguments))
        except require("actonce.loop").ToolError as error:
            results.append(str(error))
    return json.dumps(results)


@pytest.mark.parametrize("turn", [turn_of, directly])
@pytest.mark.parametrize("is_down_first", [False, True])
def test_finished_calls_keep_their_outcomes_if_an_optional_server_comes_or_goes(is_down_first, turn):
    require("mcp")
    odd = {"type": "object", "properties": {"$filter": {"type": "string"}}}
    server = Server(search=odd, send_mail=odd)
    search, send = ("search", {"_filter": "a"}), ("send_mail", {"_filter": "b"})
    if is_down_first:
        server.go_down()
    agent = agent_with([offering(server, optional=True)], search, send, WAIT, search, send, turn=turn)
    with Harness(agent, strict=True) as bot:
        task = bot.submit("reply")
        rerun(bot, server, is_down=not is_down_first)
        task.signal("go", "Went.")
        were_down = [DOWN in said for said in task.result(within="1m")]
    assert were_down == [is_down_first] * 2 + [False] + [not is_down_first] * 2
    assert server.calls == [("search", {"$filter": "a"}), ("send_mail", {"$filter": "b"})]


@pytest.mark.parametrize("turn", [turn_of, directly])
def test_a_call_in_doubt_keeps_its_outcome_between_two_outages_of_an_optional_server(server, turn):
    server.go_down()
    server.faults["send_mail"] = [504]
    with Harness(agent_with([offering(server, optional=True)], SEND, WAIT, SEND, turn=turn), strict=True) as bot:
        task = bot.submit("reply")
        rerun(bot, server, is_down=False)
        task.signal("go", "Went.")
        rerun(bot, server, is_down=True)
        task.resolve("posted", result="Found.")
        first, *later = task.result(within="1m")
    assert (DOWN in first, later, server.ran) == (True, ["Went.", "Found."], [])


@pytest.mark.parametrize("on_doubt", ["pause", "skip", "repeat"])
@pytest.mark.parametrize("window", [None, "1h"])
def test_only_a_new_call_of_an_effect_is_reported_as_not_run(server, window, on_doubt):
    effect = Effect("send_mail", dedupe_window=window, on_doubt=on_doubt)
    agent = agent_with([offering(server, effects=[effect], optional=True)], SEND)
    server.go_down()
    assert "has not run" in answer(agent)[0]

    def is_hung(body):
        if b"tools/call" in body:
            server.go_down()
        return b"tools/call" in body

    server.outage = None
    hang(server, is_hung)
    with Harness(agent) as bot:
        task = bot.submit("reply", run=False)
        bot.skip("1s")
        assert server.outage is not None
        bot.crash()
        bot.skip("10m")
        assert task.state != "done" or "may have done" in task.result()[0]


@pytest.mark.parametrize("turn", [turn_of, directly])
def test_an_approval_is_asked_only_if_the_calls_first_run_has_found_its_server(server, turn):
    offer = offering(server, approvals={"send_mail": "user"}, optional=True)
    server.go_down()
    with Harness(agent_with([offer], SEND, WAIT, SEND, WAIT, turn=turn), strict=True) as bot:
        task = bot.submit("reply")
        rerun(bot, server, is_down=False)
        task.signal("go", "Went.")
        task.signal("approval", True)
        rerun(bot, server, is_down=True)
        task.signal("go", "Went.")
        first, *later = task.result(within="1m")
    assert (DOWN in first, later, server.ran) == (True, ["Went.", "Done.", "Went."], ["send_mail"])


def test_a_rerun_enters_the_block_only_with_a_connected_client(server):
    async def reply(ctx, _):
        client = server.client()
        async with require("actonce.loop").mcp_tools(ctx, client, reads=["search"]):
            await wait(ctx)
            return client.server_info.name

    with Harness(agent_of(reply), strict=True) as bot:
        task = bot.submit("reply")
        rerun(bot, server, is_down=True)
        task.signal("go")
        bot.skip("5m")
        server.outage = None
        assert task.result(within="20m") == "mail"


def test_a_rerun_checks_new_calls_against_the_servers_new_schema(server):
    server.schemas["search"] = {"type": "object", "required": ["query"]}
    with Harness(agent_with([offering(server)], WAIT, SEARCH), strict=True) as bot:
        task = bot.submit("reply")
        server.schemas["search"] = {"type": "object"}
        bot.crash()
        task.signal("go", "Went.")
        assert task.result(within="1m") == ["Went.", "Done."]


@pytest.mark.parametrize("is_down_first", [False, True])
def test_a_program_may_catch_the_outage_of_each_run(server, is_down_first):
    async def reply(ctx, _):
        async with AsyncExitStack() as stack:
            try:
                tools = await stack.enter_async_context(offering(server)(ctx))
            except Exception:
                tools = []
            await wait(ctx)
            return len(tools)

    if is_down_first:
        server.go_down()
    with Harness(agent_of(reply), strict=True) as bot:
        task = bot.submit("reply")
        rerun(bot, server, is_down=not is_down_first)
        task.signal("go")
        assert task.result(within="1m") == (2 if is_down_first else 0)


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

    @require("actonce.channels.telegram").Telegram(agent, "123456:ABC", allow=[7]).on_message
    async def reply(ctx, message: Message):
        async with offering(server)(ctx) as tools:
            await turn_of(ctx, tools)

    server.go_down()
    with Harness(agent) as bot:
        bot.submit("telegram", Message(id="1", chat="7", sender="7", text="Hello"))
        bot.skip("2m")
        assert ["could not finish" in post["text"] for post in bot.posts()] == [True]
