"""The loop with the tools of a real MCP server, in this process and in another."""

import asyncio
import json
import sys
from pathlib import Path

import pytest
from tests.docs import examples
from tests.marks import require
from tests.starter.provider import call
from tests.starter.tool_turns import agent_of, turn_of

from actonce import Effect, NonRetryable, Replica, TaskFailed
from actonce.integrations.effects import CONFIRMED
from actonce.testing import Harness, explore

pytestmark = pytest.mark.slow

SEARCH = ("search", {"name": "ada"})
SEND = ("send_mail", {"to": "ada"})


@pytest.fixture(autouse=True)
def empty_outbox(tmp_path, monkeypatch):
    require("mcp")
    monkeypatch.chdir(tmp_path)
    Path("sent").touch()


def sent():
    return [line.split()[0] for line in Path("sent").read_text().splitlines()]


def find_mail(key):
    return key in Path("sent").read_text() and "Sent."


def mailing(*calls, is_process=False, effects=("send_mail",), reads=("search",), error=None):
    mcp = require("mcp")
    mail = require("tests.starter.mail_server")
    server = mcp.StdioServerParameters(command=sys.executable, args=[mail.__file__]) if is_process else mail.server

    async def reply(ctx, _):
        async with require("actonce.loop").mcp_tools(ctx, mcp.Client(server), effects=effects, reads=reads) as tools:
            if error:
                raise error
            return await turn_of(ctx, tools, *calls)

    return agent_of(reply)


def answer(agent):
    with Harness(agent, strict=True) as bot:
        return bot.submit("reply").result(within="5m")


@pytest.mark.soak
@pytest.mark.parametrize("lookup", [None, find_mail])
def test_a_mail_is_sent_once_under_every_fault(lookup):
    def scenario(bot):
        Path("sent").write_text("")
        assert json.loads(bot.submit("reply").result(within="1h"))[-1] == "Sent."
        assert sent() == ["ada"], "not one mail"

    explore(mailing(SEARCH, SEND, effects=[Effect("send_mail", lookup=lookup)]), scenario)


def test_a_mail_is_sent_once_despite_a_crash():
    with Harness(mailing(SEND, effects=[Effect("send_mail", lookup=find_mail)]), strict=True) as bot:
        bot.crash(at="during effect send_mail")
        assert (bot.submit("reply").result(within="5m"), sent()) == ('["Sent."]', ["ada"])


@pytest.mark.parametrize(
    ("wrong", "told"),
    [
        (("send_mail", {"to": "ada", "is_urgent": True}), "'is_urgent' was unexpected"),
        (("send_mail", {"to": 7}), "$.to: 7 is not of type 'string'"),
        (("search", {"name": "nobody"}), "no such person"),
        (("delete_all", {}), "no tool named"),
    ],
)
def test_the_model_goes_on_after_a_call_that_cannot_have_acted(wrong, told):
    first, *others = json.loads(answer(mailing(wrong, SEARCH, SEND)))
    assert told in first
    assert (others, sent()) == (["ada@example.com", "Sent."], ["ada"])


def check_error_after_a_mail():
    with Harness(mailing(*[("send_mail", {"to": "full"})] * 2), strict=True) as bot:
        turn = bot.submit("reply")
        bot.skip("5m")
        assert sent() == ["full"], "not one mail"
        assert turn.state == "failed"  # the model has given no answer, and this kind is no chat


def test_the_model_cannot_repeat_an_effect_that_has_reported_an_error():
    check_error_after_a_mail()


def test_an_error_that_is_taken_for_a_refusal_is_caught(bug_patch):
    module = require("actonce.loop.mcp")
    bug_patch.setattr(module, "FinalToolError", module.ToolError)
    with pytest.raises(AssertionError, match="not one mail"):
        check_error_after_a_mail()


def test_the_error_of_an_effect_that_is_not_atomic_pauses_the_turn():
    with Harness(mailing(("send_mail", {"to": "full"}), effects=[Effect("send_mail", atomic=False)])) as bot:
        turn = bot.submit("reply")
        turn.resolve("posted")
        assert (json.loads(turn.result()), sent()) == ([CONFIRMED], ["full"])


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"reads": ["find"]}, r"no tools named \['find'\], only \['delete_all'"),
        ({"reads": ["send_mail"]}, "either an effect or a read"),
        ({"reads": "search"}, "lists of names"),
        ({"reads": [Effect("search")]}, "lists of names"),
        ({"error": NonRetryable("no credit")}, "failed: NonRetryable: no credit"),
    ],
)
def test_an_error_leaves_the_block_as_it_is(options, message):
    with pytest.raises(TaskFailed, match=message):
        answer(mailing(**options))


@pytest.mark.soak
@pytest.mark.anyio
async def test_a_server_that_dies_is_asked_again_for_a_read_but_not_for_a_mail(tmp_path):
    calls = ("search", {"name": "fatal"}), ("send_mail", {"to": "fatal"}), SEND
    agent = mailing(*calls, is_process=True, effects=[Effect("send_mail", lookup=find_mail, timeout=3)])
    async with Replica(agent, new=True, name="a", data=tmp_path / "data", listen="127.0.0.1:0") as replica:
        turn = await replica.submit("reply", None)
        result = await asyncio.wait_for(turn.result(), 120)
    assert (json.loads(result), sent()) == (["fatal@example.com", "Sent.", "Sent."], ["fatal", "ada"])


def test_the_agent_of_the_guide_sends_a_mail(provider, monkeypatch, run_agent):
    monkeypatch.setenv("OPENAI_API_KEY", "none")
    monkeypatch.setenv("MAIL_SERVER_URL", "")
    guide = examples.load("models")
    guide["mail"].__globals__["MAIL"] = require("tests.starter.mail_server").server
    provider.replies = [call("send_mail", to="ada")]
    assert run_agent(guide["agent"], strict=True).submit("mail", "Hi").result() == "Done."
    assert [one["function"]["name"] for one in provider.requests[0]["tools"]] == ["search", "send_mail"]
    assert sent() == ["ada"]
