"""The loop on each protocol, and from one to another."""

import json
from itertools import permutations
from pathlib import Path

import pytest
from tests.integrations.loop.bots import agent_of, say
from tests.integrations.loop.providers import PROVIDERS, Anthropic, Client, Completions, Refusal, need, obey
from tests.marks import require

from actonce import TaskFailed
from actonce.testing import explore

pytestmark = pytest.mark.slow

OLD_CHAT = json.loads(Path(__file__).with_name("chat_of_0.7.0.json").read_text())
"""As that release has stored it: an empty message, reasoning, signatures, and a repeated id with odd characters."""


@pytest.fixture(params=PROVIDERS)
def provider(request):
    return request.param()


def fail_with(*arguments):
    def script(chat):
        raise Refusal(*arguments)

    return script


def fallback(*providers):
    return require("pydantic_ai.models.fallback").FallbackModel(*(one.model() for one in providers))


@pytest.mark.parametrize("sample", [6, pytest.param(None, marks=pytest.mark.soak)])
def test_a_turn_pays_once_under_every_fault(provider, sample):
    paid = []

    async def charge(number):
        paid.append(number)
        return f"Receipt {len(paid)}"

    async def pay(ctx, number: int) -> str:
        return await ctx.effect("charge", charge, number)

    def scenario(bot):
        paid.clear()
        assert say(bot, "pay 7") == "Receipt 1"
        assert (paid, provider.refused) == ([7], [])

    explore(agent_of(provider, tools=[pay]), scenario, sample=sample)


def check_signatures(provider, run_agent):
    bot = run_agent(agent_of(provider), strict=True)
    bot.crash(at="after post bank")
    assert say(bot, "pay 7") == "Receipt R7"
    assert (provider.refused, len(provider.bodies)) == ([], 2)


def test_signatures_go_back_after_a_crash(provider, run_agent):
    check_signatures(provider, run_agent)


def test_planted_loss_of_signatures_is_refused(run_agent, bug_patch):
    require("pydantic_ai")
    from actonce.loop import history, native

    as_message = native._as_message
    bug_patch.setattr(native, "_as_message", lambda response: history.without_native(as_message(response)))
    with pytest.raises(AssertionError, match="lacks its thinking"):
        check_signatures(Anthropic(), run_agent)


@pytest.mark.parametrize(("first", "second"), list(permutations(PROVIDERS, 2)))
def test_an_old_chat_survives_changes_between_turns_and_within_one(first, second, run_agent):
    first, second = first(), second()
    bot = run_agent(agent_of(first))
    say(bot, OLD_CHAT)
    assert say(bot, "pay 3") == "Receipt R3"
    bot.deploy(agent_of(second))
    assert say(bot, "pay 4") == "Receipt R4"
    assert first.refused == second.refused == []
    second.script = lambda chat: fail_with("down", 503)(chat) if chat[-1][0] == "tool" else obey(chat)
    turn = bot.submit("reply", "pay 5", run=False)
    bot.skip("2s")
    assert bot.posts("bank") == [3, 4, 5]
    bot.deploy(agent_of(first))
    assert turn.result(within="10m") == "Receipt R5"
    first.refused.clear()
    assert say(bot, "Thanks") == "Noted."
    assert [text for role, text in first.chat if role == "tool"] == [f"Receipt R{n}" for n in range(1, 6)]
    assert (first.chat[0], bot.posts("bank"), first.refused) == (("user", "I am Ada"), [3, 4, 5], [])


def test_a_stream_that_breaks_off_anywhere_is_no_answer(provider, run_agent):
    bot = run_agent(agent_of(provider))
    for kept in range(8):
        provider.bodies.clear()
        provider.edit = lambda events, kept=kept: events[:kept] if len(provider.bodies) % 2 else events
        assert say(bot, f"pay {kept}", "job") == f"Receipt R{kept}"
    assert bot.posts("bank") == list(range(8))


def test_a_cut_answer_fails_a_job_and_has_a_notice_in_a_chat(provider, run_agent):
    provider.ending = provider.CUT
    bot = run_agent(agent_of(provider))
    assert say(bot, "Hello").startswith("Noted.\n\n*The answer ends here")
    with pytest.raises(TaskFailed, match=provider.CUT):
        say(bot, "pay 7", "job")
    assert bot.posts("bank") == []


def test_a_budget_counts_the_providers_tokens(provider, run_agent):
    agent = agent_of(provider, quota="model")
    agent.quota("model", 100, "day", tokens=10_000, limit_per_user=100)
    bot = run_agent(agent)
    assert ["daily limit" in say(bot, "Hello") for _ in range(3)] == [False, False, True]
    with pytest.raises(TaskFailed, match="QuotaSpent"):
        say(bot, "Hello", "job")


def test_a_refused_result_costs_only_its_own_turn(provider, run_agent):
    def script(chat):
        need("gore" not in str(chat), "filtered")
        return ("read", {"number": 1}) if chat[-1][0] == "tool" else obey(chat)

    provider.script = script
    bot = run_agent(agent_of(provider), strict=True)
    say(bot, "I am Ada")
    with pytest.raises(TaskFailed, match="filtered"):
        say(bot, "pay 7")
    provider.refused.clear()
    assert [say(bot, text) for text in ("", "Hello?", "Well?")] == ["Noted."] * 3
    assert {("user", "I am Ada"), ("tool", "Receipt R7")} <= set(provider.chat)
    assert len(provider.refused) == 1


def test_a_photo_reaches_the_model(provider, run_agent):
    photo = {"type": "image_url", "image_url": {"url": "data:image/png;base64,AAAA"}}
    say(run_agent(agent_of(provider)), {"messages": [{"role": "user", "content": [photo]}]})
    assert "AAAA" in str(provider.bodies[-1])


def test_the_last_round_forbids_tools_and_says_so(provider, run_agent):
    say(run_agent(agent_of(provider, max_rounds=1)), "pay 7")
    assert "no more tools" in provider.chat[-1][1]
    assert ['"none"' in json.dumps(body).lower() for body in provider.bodies] == [False, True]


def test_a_spare_takes_over_in_mid_turn_without_waiting(run_agent):
    first, spare = Anthropic(), Completions()
    busy = fail_with("busy", 429, {"retry-after": "300"})
    first.script = lambda chat: busy(chat) if chat[-1][0] == "tool" else obey(chat)
    agent = agent_of(model=fallback(first, spare), quota="model")
    agent.quota("model", 100, "day")
    bot = run_agent(agent)
    began = bot.now
    assert (say(bot, "pay 7"), bot.posts("bank")) == ("Receipt R7", [7])
    assert (bot.now - began).total_seconds() < 5


@pytest.mark.parametrize("statuses", [(503, 401), (400, 503), (503, 503), (401, 400)])
def test_a_turn_waits_unless_all_models_refuse(run_agent, statuses):
    first, spare = Anthropic(), Completions()
    first.script, spare.script = (fail_with("no", status, {"retry-after": "20"}) for status in statuses)
    bot = run_agent(agent_of(model=fallback(first, spare)))
    turn = bot.submit("reply", "Hello", run=False)
    bot.skip("3m")
    first.script = obey
    bot.skip("3m")
    assert turn.state == ("done" if 503 in statuses else "failed")


@pytest.mark.parametrize("kind", ["ModelUnavailableError", "ModelContextWindowExceededError"])
def test_an_error_without_a_status_is_judged_by_its_class(run_agent, kind):
    errors = [getattr(require("pydantic_ai.exceptions"), kind)("m", "no") for _ in range(6)]

    async def stream(messages, info):
        if errors:
            raise errors.pop()
        yield "Back."

    bot = run_agent(agent_of(model=require("pydantic_ai.models.function").FunctionModel(stream_function=stream)))
    assert ("Back." if kind == "ModelUnavailableError" else "too long") in say(bot, "Hello")


@pytest.mark.parametrize(("cache", "lifetime"), [(False, None), (True, "5m"), ("1h", "1h")])
def test_a_cache_ends_before_the_time(run_agent, cache, lifetime):
    provider = Anthropic()
    say(run_agent(agent_of(model=provider.model(cache=cache))), "Hello")
    words, time = provider.bodies[0]["messages"][0]["content"]
    assert (words.get("cache_control", {}).get("ttl"), time["text"][:8]) == (lifetime, "(Sent on")


@pytest.mark.parametrize(
    ("options", "error"),
    [
        (lambda: {"model": "gpt"}, "pass client="),
        (lambda: {"client": Client().openai()}, "leave out client="),
        (lambda: {"extra_body": {"seed": 1}}, "settings="),
        (lambda: {"extra_body": {"stream": False}}, "without the keys"),
        (lambda: {"max_rounds": 0}, "from 1"),
        (lambda: {"on_incomplete": True}, '"notice" or "raise"'),
    ],
)
def test_a_wrong_argument_names_its_cure(run_agent, options, error):
    with pytest.raises(TaskFailed, match=error):
        say(run_agent(agent_of(Completions(), **options())), "Hello")
