"""Any legal MCP tool works: its name, its schema, its result, and what a program declares of it."""

import json
import re

import pytest
from tests.integrations.loop import providers
from tests.integrations.loop.mcp_servers import SEARCH, SEND, Server, agent_with, offering, text
from tests.marks import require
from tests.starter.tool_turns import turn_of

from actonce import Effect, TaskFailed
from actonce.testing import Harness

pytestmark = pytest.mark.slow

TEXT = {"type": "string"}
OBJECT = {"type": "object"}
PROVIDERS = [providers.Client, providers.Completions, providers.Responses, providers.Anthropic, providers.Gemini]


@pytest.fixture(autouse=True)
def sdk():
    require("mcp")


def answer(agent):
    with Harness(agent, strict=True) as bot:
        return bot.submit("reply").result(within="5m")


def only(server, **options):
    return [offering(server, effects=list(server.schemas), reads=[], **options)]


def tools_in(body):
    """Return the schemas in a request by their names, in any provider's form."""
    tools = body["tools"][0].get("functionDeclarations", body["tools"])
    described = [tool.get("function", tool) for tool in tools]
    keys = ("parameters", "input_schema", "parametersJsonSchema", "parameters_json_schema")
    return {tool["name"]: next(tool[key] for key in keys if key in tool) for tool in described}


@pytest.mark.parametrize("make_provider", PROVIDERS)
def test_each_provider_gets_a_name_and_a_schema_that_all_accept(make_provider):
    async def turn(ctx, tools):
        run_turn = require("actonce.loop").run_turn
        return json.dumps(await run_turn(ctx, "Go", prompt="Help.", tools=tools, **provider.options()))

    properties = {
        "$top": {"type": "string", "pattern": r"^\p{L}+$"},
        "fields": OBJECT,
        "any": {"type": "array"},
        "pair": {"type": "array", "items": [TEXT, TEXT]},
        "far": {"$ref": "other.json#/far"},
    }
    alternatives = [{"properties": {"url": TEXT}, "required": ["url"]}, {"required": ["fields"]}]
    server = Server(**{"gmail.send": OBJECT | {"properties": properties, "anyOf": alternatives}})
    provider = make_provider()
    given = {"_top": "é", "fields": {"a": 1}}
    provider.script = lambda chat: chat[-1][1] if chat[-1][0] == "tool" else ("gmail_send", given)
    assert "Done." in answer(agent_with(only(server), turn=turn))
    assert server.calls == [("gmail.send", {"$top": "é", "fields": {"a": 1}})]
    schema = tools_in(provider.bodies[0])["gmail_send"]
    assert "anyOf" not in schema
    assert not schema.get("required")
    assert list(schema["properties"]) == ["_top", "fields", "any", "pair", "far", "url"]
    assert schema["properties"]["fields"]["additionalProperties"] is True
    assert schema["properties"]["any"]["items"] == schema["properties"]["pair"]["items"] == {}
    assert not re.search(r"pattern|other\.json", json.dumps(schema))


def test_names_stay_apart_and_accepted_ones_stay_as_they_are():
    async def turn(ctx, tools):
        offered.extend(tool["function"]["name"] for tool in require("actonce.loop.tools").describe_all(tools[1:]))
        return await turn_of(ctx, tools, *((name, {}) for name in offered))

    names = ["a_b", "2-fa", "a.b", "x" * 100 + "1", "x" * 100 + "2"]
    offered = []
    server = Server(**dict.fromkeys(names, OBJECT))
    answer(agent_with(only(server), turn=turn))
    assert (server.ran, offered[:2]) == (names, names[:2])
    assert all(re.fullmatch(r"[\w-]{1,64}", name) for name in offered)


def test_a_stored_call_by_the_servers_own_name_still_runs():
    assert answer(agent_with(only(Server(**{"gmail.send": OBJECT})), ("gmail.send", {}))) == ["Done."]


def test_a_prefix_tells_two_servers_apart():
    mail, crm = Server(), Server()
    with pytest.raises(TaskFailed, match="prefix="):
        answer(agent_with([offering(mail), offering(crm)]))
    answer(agent_with([offering(mail), offering(crm, prefix="crm_")], ("crm_search", {}), SEND, ("crm_send_mail", {})))
    assert (mail.ran, crm.ran) == (["send_mail"], ["search", "send_mail"])


LETTERS = {"type": "string", "pattern": r"^\p{L}+$"}
EITHER = {"properties": {"a": TEXT, "b": TEXT}, "anyOf": [{"required": ["a"]}, {"required": ["b"]}]}


@pytest.mark.parametrize(
    ("schema", "arguments", "is_sent"),
    [
        (EITHER, {"b": "x"}, True),
        (EITHER, {}, False),
        ({"properties": {"a": LETTERS}}, {"a": "é"}, True),
        ({"properties": {"a": LETTERS}}, {"a": 1}, False),
        ({"properties": {"a": {"oneOf": [LETTERS, {"pattern": r"^\d+$"}]}}}, {"a": "1"}, True),
        ({"properties": {"pattern": {"pattern": "^a"}}}, {"pattern": "b"}, False),
        ({"properties": {}, "patternProperties": {r"\p{L}": TEXT}}, {"é": "x"}, True),
        ({"properties": {"a": {"$ref": "other.json"}}}, {"a": 1}, True),
        ({"$ref": "#/definitions/a", "definitions": {"a": {"required": ["a"]}}}, {}, False),
    ],
)
def test_arguments_are_checked_against_all_of_the_schema_that_python_can_apply(schema, arguments, is_sent):
    server = Server(attach=OBJECT | schema)
    (said,) = answer(agent_with(only(server), ("attach", arguments)))
    assert said.startswith("Done." if is_sent else "The arguments are wrong")


LINK = {"type": "resource_link", "name": "May", "uri": "https://files.example/may.pdf"}
PHOTO = {"type": "image", "data": "QUJD", "mimeType": "image/png"}
HIDDEN = "(a file that you cannot see)"


@pytest.mark.parametrize(
    ("content", "data", "read"),
    [
        ([LINK], None, "Link to May: https://files.example/may.pdf"),
        ([text("Found 2.")], {"ids": [7, 9]}, 'Found 2.\n{"ids": [7, 9]}'),
        ([text('{ "id": 7 }')], {"id": 7}, '{ "id": 7 }'),
        ([text("7")], {"result": "7"}, "7"),
        ([text("a"), text("b")], {"result": ["a", "b"]}, "a\nb"),
        ([], {"id": 7}, '{"id":7}'),
        ([PHOTO], {"data": "QUJD"}, f'{HIDDEN}\n{{"data": "{HIDDEN}"}}'),
    ],
)
def test_the_model_reads_links_and_the_data_that_the_text_lacks(content, data, read):
    server = Server()
    server.results["search"] = {"content": content, "structuredContent": data}
    assert answer(agent_with([offering(server)], SEARCH)) == [read]


def test_the_model_reads_an_error_that_has_only_data():
    server = Server()
    server.results["search"] = {"content": [], "structuredContent": {"why": "closed"}, "isError": True}
    assert answer(agent_with([offering(server)], SEARCH)) == ['{"why": "closed"}']


@pytest.mark.parametrize("atomic", [True, False])
def test_the_model_may_try_again_after_an_error_that_is_declared_a_refusal(atomic):
    server = Server()
    server.results["send_mail"] = {"content": [text("No match.")], "isError": True}
    offer = offering(server, effects=[Effect("send_mail", atomic=atomic)], errors_are_refusals=["send_mail"])
    assert answer(agent_with([offer], SEND, SEND)) == ["No match."] * 2


def test_invalid_parameters_prove_no_refusal():
    """An operator's retry would send a refused effect again."""

    async def turn(ctx, tools, *calls):
        said = await turn_of(ctx, tools, *calls)
        if ctx.attempt == 1:
            raise ConnectionError
        return said

    server = Server()
    server.results["send_mail"] = {"code": -32602, "message": "Invalid result"}
    (said,) = answer(agent_with([offering(server)], SEND, turn=turn))
    assert re.search("may have done.*Invalid result", said, re.DOTALL)
    assert server.ran == ["send_mail"]
    with Harness(agent_with([offering(server, effects=[Effect("send_mail", atomic=False)])], SEND)) as bot:
        bot.submit("reply").resolve("posted")


@pytest.mark.parametrize("is_approved", [True, False])
def test_a_tool_runs_only_after_its_users_approval(is_approved):
    server = Server()
    agent = agent_with([offering(server, approvals={"send_mail": "user"})], SEARCH, ("send_mail", {"to": "ada"}))
    with Harness(agent, strict=True) as bot:
        turn = bot.submit("reply")
        assert server.ran == ["search"]
        assert r"Run send_mail with {\"to\": \"ada\"}?" in json.dumps(turn.events())
        bot.crash()
        turn.signal("approval", is_approved)
        assert ("not approved" in turn.result(within="1m")[1]) is not is_approved
        assert server.ran == ["search"] + ["send_mail"] * is_approved


def test_a_user_cannot_give_an_operators_approval():
    server = Server()
    with Harness(agent_with([offering(server, approvals={"send_mail": "operator"})], SEND), strict=True) as bot:
        turn = bot.submit("reply")
        turn.signal("approval", True)
        assert server.ran == []
        bot.skip("2d")
        assert (turn.result(), server.ran) == (["Nobody approved this call in time."], [])


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"approvals": {"sendmail": "user"}}, r"approvals names \['sendmail'\]"),
        ({"approvals": {"send_mail": "staff"}}, '"user" or "operator"'),
        ({"approvals": ["send_mail"]}, '"user" or "operator"'),
        ({"errors_are_refusals": "send_mail"}, "a list of names"),
        ({"errors_are_refusals": True}, "a list of names"),
        ({"optional": "no"}, "optional=True"),
        ({"optional": True, "reads": ["find"]}, "no tools named"),
    ],
)
def test_a_wrong_option_names_its_cure(options, message):
    with pytest.raises(TaskFailed, match=message):
        answer(agent_with([offering(Server(), **options)]))
