"""`run_turn(..., returns=...)` on each protocol."""

import json
import re
from dataclasses import dataclass
from datetime import date
from decimal import Decimal
from typing import Literal

import pytest
from tests.agents import new_agent
from tests.integrations.loop.bots import pay, say
from tests.integrations.loop.providers import PROVIDERS, Client
from tests.marks import require

from actonce import CallableSink, TaskFailed

pytestmark = pytest.mark.slow


@dataclass
class Invoice:
    number: int
    total: Decimal
    due: date


FIELDS = {"number": 7, "total": "12.50", "due": "2030-05-01"}
INVOICE = repr(Invoice(7, Decimal("12.50"), date(2030, 5, 1)))
VALID = ("final_answer", FIELDS)
INVALID = ("final_answer", FIELDS | {"due": "soon"})


@pytest.fixture(params=PROVIDERS)
def provider(request):
    return request.param()


def agent_of(returns=Invoice, **options):
    """Its handler returns the `repr` of the answer. A message that ends with "?" gets a text."""
    require("openai")
    from actonce.loop import run_turn

    agent = new_agent("office")
    agent.sink("bank", CallableSink(print))

    async def answer(ctx, text):
        wanted = str if text.endswith("?") else returns
        return repr(await run_turn(ctx, text, **{"prompt": "Read.", "tools": [pay], "returns": wanted, **options}))

    agent.task("reply", conversation=lambda _: "ada")(answer)
    agent.task("job")(answer)
    return agent


def in_turn(provider, *replies):
    """Let the provider give these replies, one for each request."""
    provider.script = lambda chat: replies[len(provider.bodies) - 1]
    return provider.options()


def stand_in(*replies):
    """Return the options for a model that gives these replies, and the list of what it was asked."""
    asked = []

    async def model(ctx, messages):
        asked.append(messages)
        reply = replies[len(asked) - 1]
        if isinstance(reply, str):
            return {"content": reply}
        functions = [{"name": name, "arguments": json.dumps(arguments)} for name, arguments in reply]
        return {"tool_calls": [{"id": str(n), "function": function} for n, function in enumerate(functions)]}

    return {"client": model, "model": "fake"}, asked


def test_a_turn_pays_mends_its_answer_and_is_remembered_without_the_tries(provider, run_agent):
    options = in_turn(provider, ("pay", {"number": 7}), "It is paid.", INVALID, VALID, "In May.")
    bot = run_agent(agent_of(**options), strict=True)
    bot.crash(at="after post bank")
    assert say(bot, "Pay invoice 7") == INVOICE
    assert "due" in provider.chat[-1][1]
    first = provider.bodies[0]
    assert re.search("required|any", str(first.get("tool_choice") or first["toolConfig"]), re.IGNORECASE)

    assert say(bot, "When is it due?") == "'In May.'"
    assert [role for role, _ in provider.chat] == ["user", "call", "tool", "assistant", "user"]
    assert json.loads(provider.chat[3][1]) == FIELDS
    assert (bot.posts("bank"), provider.refused, len(provider.bodies)) == ([7], [], 5)


def test_the_third_invalid_answer_fails_also_a_chat_and_a_retry_asks_again(provider, run_agent):
    bot = run_agent(agent_of(**in_turn(provider, INVALID, "No idea.", INVALID, VALID)))
    turn = bot.submit("reply", "Read invoice 7")
    with pytest.raises(TaskFailed, match=r"3 answers did not fit returns=.*due"):
        turn.result()
    assert len(provider.bodies) == 3
    turn.retry()
    assert turn.result() == INVOICE


def test_a_cut_answer_is_no_object_although_its_json_is_whole(provider, run_agent):
    provider.ending = provider.CUT
    with pytest.raises(TaskFailed, match="no whole answer"):
        say(run_agent(agent_of(**in_turn(provider, VALID))), "Read invoice 7")


@pytest.mark.parametrize(
    ("returns", "value", "expected"),
    [(Literal["spam", "ham"], "ham", "'ham'"), (bool, False, "False"), (list[Invoice], [FIELDS], f"[{INVOICE}]")],
)
def test_a_type_that_is_no_object_becomes_a_field(provider, run_agent, returns, value, expected):
    options = in_turn(provider, ("final_answer", {"value": value}))
    assert say(run_agent(agent_of(returns, tools=[], **options)), "Sort this", "job") == expected


def test_a_validator_of_pydantic_is_heard(run_agent):
    pydantic = require("pydantic")

    class Total(pydantic.BaseModel):
        euros: int

        @pydantic.field_validator("euros")
        @classmethod
        def is_positive(cls, euros):
            if euros < 1:
                raise ValueError("a total is positive")
            return euros

    options, asked = stand_in([("final_answer", {"euros": -3})], [("final_answer", {"euros": 3})])
    assert say(run_agent(agent_of(Total, **options)), "Add up", "job") == "Total(euros=3)"
    assert "a total is positive" in asked[1][-1]["content"]


@pytest.mark.parametrize("text", [json.dumps(FIELDS), f"```json\n{json.dumps(FIELDS)}\n```"])
def test_a_server_that_ignores_tool_choice_may_answer_in_json(run_agent, text):
    assert say(run_agent(agent_of(**in_turn(Client(), text))), "Read invoice 7") == INVOICE


@pytest.mark.parametrize(("beside", "paid"), [(("pay", {"number": 7}), [7]), (VALID, [])])
def test_an_answer_beside_another_call_is_not_taken(run_agent, beside, paid):
    options, _ = stand_in([("final_answer", FIELDS | {"number": 1}), beside], [VALID])
    bot = run_agent(agent_of(**options))
    assert (say(bot, "Pay invoice 7"), bot.posts("bank")) == (INVOICE, paid)


def test_after_a_crashed_tool_only_the_answer_is_offered(run_agent):
    async def crash(ctx):
        raise KeyError

    provider = Client()
    assert say(run_agent(agent_of(tools=[crash], **in_turn(provider, ("crash", {}), VALID))), "Try") == INVOICE
    assert [tool["function"]["name"] for tool in provider.bodies[1]["tools"]] == ["final_answer"]


def test_work_beyond_max_rounds_fails_without_running(run_agent):
    options, _ = stand_in([("pay", {"number": 1})], [("pay", {"number": 2})])
    bot = run_agent(agent_of(max_rounds=1, **options))
    with pytest.raises(TaskFailed, match="max_rounds"):
        say(bot, "Pay all")
    assert bot.posts("bank") == [1]


def test_unknown_keys_go_back_to_the_model_unless_their_type_allows_them(run_agent):
    pydantic = require("pydantic")

    @dataclass
    class Line:
        cents: int = 0

    class Closed(pydantic.BaseModel):
        lines: list[Line] = pydantic.Field(default_factory=list)

    class Open(Closed, extra="allow"):
        pass

    for returns, wrong, right, expected in (
        (Closed, {"error": "?"}, {}, "Closed(lines=[])"),
        (Closed, {"lines": [{"error": "?"}]}, {}, "Closed(lines=[])"),
        (Open, {"lines": [{"error": "?"}], "note": 1}, {"note": 1}, "Open(lines=[], note=1)"),
    ):
        options, asked = stand_in([("final_answer", wrong)], [("final_answer", right)])
        assert say(run_agent(agent_of(returns, **options)), "Read", "job") == expected
        assert ("error" in asked[1][-1]["content"], "note" in asked[1][-1]["content"]) == (True, False)


def test_the_stream_shows_the_tool_calls_but_no_words(provider, run_agent):
    options = in_turn(provider, ("pay", {"number": 7}), "It is paid.", json.dumps(FIELDS))
    turn = run_agent(agent_of(**options)).submit("reply", "Pay invoice 7")
    assert turn.result() == INVOICE
    assert [event["type"] for event in turn.events()] == ["tool_call", "tool_result"]


def test_the_stream_shows_no_cut_answer(run_agent):
    provider = Client()
    provider.ending = provider.CUT
    turn = run_agent(agent_of(**in_turn(provider, json.dumps(FIELDS)))).submit("reply", "Read invoice 7")
    assert (turn.state, "12.50" in str(turn.events())) == ("failed", False)


@pytest.mark.parametrize("name", ["final_answer", "final.answer"])
def test_the_answer_gives_way_to_a_tool_with_its_name(run_agent, name):
    provider = Client()
    from actonce.loop.tools import with_schema

    async def tool(ctx):
        return "Filed."

    tool.__name__ = name
    with_schema(tool, "File it.", {"type": "object"}, objection=lambda _: "", is_read=True)
    options = in_turn(provider, ("final_answer", {}), ("final_answer_2", FIELDS))
    assert say(run_agent(agent_of(tools=[tool], **options)), "Read") == INVOICE
    assert [tool["function"]["name"] for tool in provider.bodies[0]["tools"]] == ["final_answer", "final_answer_2"]
    assert provider.chat[-1] == ("tool", "Filed.")


@pytest.mark.parametrize(
    ("options", "error"),
    [
        ({"returns": json.JSONDecoder}, "Pydantic can validate"),
        ({"on_incomplete": "notice"}, "leave out on_incomplete"),
    ],
)
def test_a_wrong_argument_names_its_cure(run_agent, options, error):
    with pytest.raises(TaskFailed, match=error):
        say(run_agent(agent_of(**options, **stand_in()[0])), "Read")
