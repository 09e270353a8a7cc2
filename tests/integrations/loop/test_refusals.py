"""Whom a provider's refusal blames: the message, the program's setup, or nobody."""

import json

import pytest
from tests.integrations.loop.bots import agent_of, say
from tests.integrations.loop.providers import Anthropic, Client, Completions, Gemini, Refusal, need, obey

from actonce import TaskFailed

pytestmark = pytest.mark.slow


def refuse(provider, words, status=400):
    def script(chat):
        raise Refusal(words, status)

    provider.script = script
    provider.bodies.clear()


def check_that_the_setup_is_blamed(bot, provider):
    turn = bot.submit("reply", "Hello")
    assert (turn.state, len(provider.bodies)) == ("failed", 1)
    assert "Its operator must check" in str(turn.events())


@pytest.mark.parametrize("kind", [Client, Completions])
@pytest.mark.parametrize(
    "words",
    [
        "max_tokens is too large: 32000. This model supports at most 16384 completion tokens",
        "max_tokens: 100000 > 64000, which is the maximum allowed number of output tokens",
        "Unsupported parameter: 'max_tokens' is not supported with this model. Use 'max_completion_tokens' instead.",
        "Unsupported value: 'temperature' does not support 0.2 with this model.",
        "Invalid max_tokens value, the valid range of max_tokens is [1, 8192]",
        "This model's maximum context length is 8192 tokens. You requested 9010 (10 of input, 9000 in the output)",
    ],
)
def test_a_refused_setting_fails_the_turn(kind, words, run_agent):
    provider = kind()
    bot = run_agent(agent_of(provider))
    say(bot, "I am Ada")
    refuse(provider, words)
    check_that_the_setup_is_blamed(bot, provider)


@pytest.mark.parametrize(
    "words",
    [
        "'max_tokens' is too large: 4000. This model's maximum context length is 8192 tokens and your request has 5000",
        "input length and `max_tokens` exceed context limit: 199000 + 4000 > 200000",
        "`inputs` tokens + `max_new_tokens` must be <= 4096. Given: 4000 `inputs` tokens",
        "max_tokens must be at least 1, got -20.",
    ],
)
def test_an_overflow_that_names_a_setting_shortens_the_chat(words, run_agent):
    provider = Client()
    bot = run_agent(agent_of(provider))
    say(bot, "I am Ada")
    provider.script = lambda chat: need("Ada" not in str(chat), words) or obey(chat)
    assert say(bot, "Hello") == "Noted."
    assert "Earlier messages are left out" in provider.chat[0][1]


@pytest.mark.parametrize("kind", [Client, Completions, Anthropic, Gemini])
@pytest.mark.parametrize(
    ("words", "status"),
    [
        ("Project p does not have access to model m", 403),
        ("Country, region, or territory not supported", 403),
        ("Your API key does not have permission to use the specified resource", 403),
        ("User location is not supported", 400),
    ],
)
def test_a_missing_right_is_not_blamed_on_the_message(kind, words, status, run_agent):
    provider = kind()
    bot = run_agent(agent_of(provider))
    say(bot, "pay 7")
    refuse(provider, words, status)
    check_that_the_setup_is_blamed(bot, provider)


@pytest.mark.parametrize("kind", [Client, Completions])
def test_a_chat_goes_on_after_a_403_of_a_moderator(kind, run_agent):
    def script(chat):
        if "gore" in str(chat):
            raise Refusal("This model requires moderation, and your input was flagged", 403)
        return obey(chat)

    provider = kind()
    bot = run_agent(agent_of(provider))
    say(bot, "read 1")
    provider.script = script
    assert say(bot, "Hello") == "Noted."


def test_a_stray_400_costs_nothing_of_the_chat(run_agent):
    provider = Client()
    bot = run_agent(agent_of(provider))
    say(bot, "I am allergic")
    provider.script = lambda chat: need(provider.refused, "Provider returned error") or chat[0][1]
    assert say(bot, "A recipe, please") == "I am allergic"


def test_geminis_wait_is_read_from_the_body(run_agent):
    provider = Gemini()
    respond = provider.respond
    wait = {"@type": "type.googleapis.com/google.rpc.RetryInfo", "retryDelay": "50s"}
    error = {"error": {"code": 429, "status": "RESOURCE_EXHAUSTED", "message": "Slow down", "details": [wait]}}
    limits = [(429, {"content-type": "application/json"}, json.dumps(error))]
    provider.respond = lambda body: limits.pop() if limits else respond(body)
    bot = run_agent(agent_of(provider))
    began = bot.now
    say(bot, "Hello")
    assert (bot.now - began).total_seconds() >= 50


def test_a_suspended_account_is_no_length_limit(run_agent):
    provider = Gemini()
    provider.ending = "PUP_LIMITED_DISABLED"
    check_that_the_setup_is_blamed(run_agent(agent_of(provider)), provider)


def test_a_missing_signature_is_a_refusal_and_no_outage(run_agent):
    def script(chat):
        provider.ending = "MISSING_THOUGHT_SIGNATURE" if "gem-" in str(provider.bodies[-1]) else None
        return obey(chat)

    provider = Gemini()
    provider.script = script
    bot = run_agent(agent_of(provider))
    assert (say(bot, "pay 7"), len(provider.bodies)) == ("Receipt R7", 3)
    provider.script, provider.ending = obey, "MISSING_THOUGHT_SIGNATURE"
    with pytest.raises(TaskFailed, match="MISSING_THOUGHT_SIGNATURE"):
        say(bot, "Hello", "job")
