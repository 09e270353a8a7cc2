"""A request that asks the provider to force a tool call."""

import json
from dataclasses import replace

import pytest
from tests.integrations.loop.bots import agent_of, say
from tests.integrations.loop.providers import PROVIDERS, Anthropic, Client, Completions, Refusal
from tests.marks import require

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def force_calls(monkeypatch):
    require("openai")
    from actonce.loop import model

    send_until_taken = model._send_until_taken

    def forcing(ctx, send, request, window):
        return send_until_taken(ctx, send, replace(request, must_call=True), window)

    monkeypatch.setattr(model, "_send_until_taken", forcing)


def is_forced(body):
    choice = json.dumps(body.get("tool_choice") or body.get("toolConfig")).lower()
    return '"required"' in choice or '"any"' in choice


@pytest.mark.parametrize("kind", PROVIDERS)
def test_a_call_is_forced_while_the_model_may_call(kind, run_agent):
    provider = kind()
    assert say(run_agent(agent_of(provider, max_rounds=1)), "pay 7").startswith("Receipt R7")
    assert list(map(is_forced, provider.bodies)) == [True, False]


def test_a_model_that_cannot_think_before_a_forced_call_is_not_forced(run_agent):
    provider = Anthropic()
    model = provider.model(anthropic_thinking={"type": "enabled", "budget_tokens": 1024})
    assert say(run_agent(agent_of(model=model)), "Hello") == "Noted."
    assert list(map(is_forced, provider.bodies)) == [False]


@pytest.mark.parametrize("kind", [Client, Completions])
@pytest.mark.parametrize(("words", "status"), [("Bad request", 400), ("No endpoints support this 'tool_choice'", 404)])
def test_a_server_that_refuses_to_force_a_call_is_asked_without_that(kind, words, status, run_agent):
    def script(chat):
        if is_forced(provider.bodies[-1]):
            raise Refusal(words, status)
        return "Fine."

    provider = kind()
    provider.script = script
    assert say(run_agent(agent_of(provider)), "Hello") == "Fine."
    # A refusal that names no field is also tried without `stream_options`.
    assert [is_forced(body) for body in provider.bodies if "stream_options" in body] == [True, False]
