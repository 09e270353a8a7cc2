"""The loop counts the tokens that each provider reports. The real SDKs call mocks."""

import pytest
from tests.integrations.loop.bots import agent_of, say
from tests.integrations.loop.failing_models import breaking, fallback
from tests.integrations.loop.providers import PROVIDERS, Anthropic, Client, Refusal, need

from actonce import Settings, TaskFailed
from actonce.facade.queries import Queries
from actonce.facade.status.steps import finish
from actonce.features.steps.diagnostics import Began, CallLog
from actonce.testing import Harness

pytestmark = pytest.mark.slow

# Each protocol's way to say that 600 of 1,000 tokens came from the cache, and that the model wrote 4,000.
OPENAI_CHAT = {"prompt_tokens_details": {"cached_tokens": 600}}
OPENAI_RESPONSES = {"input_tokens_details": {"cached_tokens": 600}}
ANTHROPIC = {"input_tokens": 100, "cache_creation_input_tokens": 300, "cache_read_input_tokens": 600}
GEMINI = {"cachedContentTokenCount": 600, "candidatesTokenCount": 1500, "thoughtsTokenCount": 2500}


def caching(provider):
    def edit(events):
        for event in events[:-1] if events[-1] == "[DONE]" else events:
            if "choices" in event:
                event.get("usage", {}).update(OPENAI_CHAT)
            event.get("response", {}).get("usage", {}).update(OPENAI_RESPONSES)
            event.get("message", {}).get("usage", {}).update(ANTHROPIC)
            event.get("usageMetadata", {}).update(GEMINI)
        return events

    provider.edit = edit
    return provider


def row(provider, requests):
    counts = {"input_tokens": 1000 * requests, "cached_tokens": 600 * requests, "output_tokens": 4000 * requests}
    return {"model": "small" if isinstance(provider, Client) else provider.model().model_name, **counts}


def usage_of(bot, task):
    return Queries(bot._replica.engine).explain(task.id)["usage"]


def counted(bot):
    return bot._replica.engine.telemetry.meters.model_tokens.read()


@pytest.mark.parametrize("kind", ["reply", "job"])
@pytest.mark.parametrize("make_provider", PROVIDERS)
def test_each_request_counts_once_despite_a_crash(make_provider, kind, run_agent):
    provider = caching(make_provider())
    agent = agent_of(provider)
    bot = run_agent(agent)
    bot.crash(at="after post bank")
    task = bot.submit(kind, {"chat": "ada", "text": "pay 7"})
    assert task.result(within="10m") == "Receipt R7"
    assert len(provider.bodies) == 2
    assert usage_of(bot, task) == [row(provider, 2)]
    labels = (kind, row(provider, 1)["model"])
    since_the_crash = {(*labels, "input"): 1000, (*labels, "cached"): 600, (*labels, "output"): 4000}
    assert counted(bot) == since_the_crash


def test_a_spare_has_its_own_row(run_agent):
    first, spare = caching(Anthropic()), caching(PROVIDERS[-1]())
    whole = first.edit
    broken = breaking(Anthropic()).edit
    first.edit = lambda events: whole(events) if len(first.bodies) == 1 else broken(events)
    bot = run_agent(agent_of(model=fallback(first, spare)))
    task = bot.submit("job", "pay 7")
    assert task.result(within="10m") == "Receipt R7"
    assert usage_of(bot, task) == [row(first, 1), row(spare, 1)]


@pytest.mark.parametrize("make_provider", [Client, Anthropic])
def test_a_cut_answer_counts(make_provider, run_agent):
    provider = caching(make_provider())
    provider.ending = provider.CUT
    bot = run_agent(agent_of(provider, on_incomplete="notice"))
    task = bot.submit("job", "Hello")
    task.result()
    assert usage_of(bot, task) == [row(provider, 1)]


def test_an_answer_that_fails_the_task_counts(run_agent):
    provider = caching(Client())
    provider.ending = provider.CUT
    bot = run_agent(agent_of(provider))
    task = bot.submit("job", "Hello")
    with pytest.raises(TaskFailed):
        task.result()
    assert usage_of(bot, task) == [row(provider, 1)]


def test_of_running_sums_only_the_last_counts(run_agent):
    provider = Client()
    provider.edit = lambda events: [events[0] | {"usage": {"prompt_tokens": 1000, "completion_tokens": 1}}, *events[1:]]
    bot = run_agent(agent_of(provider))
    task = bot.submit("job", "Hello")
    task.result()
    assert usage_of(bot, task) == [row(provider, 1) | {"cached_tokens": 0}]


@pytest.mark.parametrize("status", [422, 500])
def test_a_server_that_says_it_cannot_report_usage_is_asked_for_that_once(status, run_agent):
    def script(chat):
        if "stream_options" in provider.bodies[-1]:
            raise Refusal("stream_options: extra inputs are not permitted", status)
        return "Fine."

    provider = Client()
    provider.script = script
    bot = run_agent(agent_of(provider))
    assert [say(bot, "Hello"), say(bot, "Again")] == ["Fine.", "Fine."]
    assert (len(provider.bodies), counted(bot)) == (3, {})


@pytest.mark.parametrize(("fields", "requests"), [({}, 2), ({"stream_options": None}, 1)])
def test_a_server_that_refuses_without_a_reason_is_asked_without_usage(fields, requests, run_agent):
    provider = Client()
    provider.script = lambda chat: need("stream_options" not in provider.bodies[-1], "Bad request") or "Fine."
    assert say(run_agent(agent_of(provider, extra_body=fields)), "Hello") == "Fine."
    assert len(provider.bodies) == requests


@pytest.mark.parametrize("status", [401, 404, 500, 502])
def test_a_server_that_fails_on_the_field_for_usage_is_asked_for_it_ever_more_rarely(status, run_agent):
    def script(chat):
        if "stream_options" in provider.bodies[-1]:
            raise Refusal("Internal error", status)
        return "Fine."

    provider = Client()
    provider.script = script
    bot = run_agent(agent_of(provider))
    assert [say(bot, "Hello", "job") for _ in range(12)] == ["Fine."] * 12
    assert [number for number, body in enumerate(provider.bodies) if "stream_options" in body] == [0, 2, 13]


@pytest.mark.parametrize("failures", [1, 2, 3])
def test_an_outage_at_the_start_costs_the_usage_of_at_most_one_request(failures, run_agent):
    def script(chat):
        if len(provider.bodies) <= failures:
            raise Refusal("Overloaded", 503)
        return "Fine."

    provider = Client()
    provider.script = script
    bot = run_agent(agent_of(provider))
    assert say(bot, "Hello", "job") == "Fine."
    assert len(provider.bodies) == failures + 1
    task = bot.submit("job", "Again")
    task.result()
    assert usage_of(bot, task) == [row(provider, 1) | {"cached_tokens": 0}]


@pytest.mark.parametrize("kind", ["reply", "job"])
def test_with_inputs_recorded_the_models_step_shows_its_tokens_without_a_call_of_its_own(kind, monkeypatch):
    def report_and_keep(log, call, event):
        reported.append(event)
        report(log, call, event)

    reported = []
    report = CallLog.report
    monkeypatch.setattr(CallLog, "report", report_and_keep)
    agent = agent_of(Client())
    with Harness(agent, settings=Settings(record_inputs=True)) as bot:
        task = bot.submit(kind, {"chat": "ada", "text": "Hello"})
        task.result()
        events = finish(Queries(bot._replica.engine).timeline(task.id))["events"]
        assert [used["input_tokens"] for used in usage_of(bot, task)] == [1000]
    assert {event.is_step for event in reported if isinstance(event, Began)} == {True}
    (step,) = (event for event in events if event.get("usage"))
    assert (step["type"], step["usage"]) == ("step", {"input_tokens": 1000, "output_tokens": 4000})
