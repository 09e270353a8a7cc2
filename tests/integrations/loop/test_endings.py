"""Endings and errors of compatible servers."""

import pytest
from tests.integrations.loop.bots import agent_of, say
from tests.integrations.loop.providers import Client, Refusal, need

from actonce import TaskFailed

pytestmark = pytest.mark.slow


@pytest.fixture
def provider():
    return Client()


@pytest.fixture
def bot(provider, run_agent):
    return run_agent(agent_of(provider))


def chunk(finish_reason=None, **delta):
    return {"choices": [{"delta": delta, "finish_reason": finish_reason}]}


@pytest.mark.parametrize(
    "events",
    [
        [chunk("content_filter: RECITATION", content="Half")],
        [chunk("function_call_filter: MALFORMED_FUNCTION_CALL", content="Half")],
        [chunk("repetition", content="Half")],
        [chunk("sensitive", content="Half")],
        [chunk("model_context_window_exceeded", content="Half")],
        [chunk("length", content="Half"), {"error": {"code": 400, "message": "Token limit reached"}}],
        [chunk("stop", content=" ")],
        [chunk("stop", refusal="I will not.")],
    ],
)
def test_a_job_without_a_whole_answer_fails(bot, provider, events):
    provider.edit = lambda _: events
    for kind in ("job", "ticket"):
        with pytest.raises(TaskFailed, match="no whole answer"):
            say(bot, "Hello", kind)
    assert bot.posts("user") == []
    assert say(bot, "Hello").strip() not in ("", "Half")


@pytest.mark.parametrize(
    ("options", "text", "notice"),
    [
        ({"context_chars": 100}, "Hello " * 100, "too long"),
        ({"max_rounds": 1}, "Read on", "could not finish"),
        ({"quota": "model"}, "Read on", "daily limit"),
    ],
)
def test_no_other_notice_is_the_answer_of_a_conversation_that_is_no_chat(provider, run_agent, options, text, notice):
    provider.script = lambda chat: ("read", {"number": 1})
    agent = agent_of(provider, **options)
    agent.quota("model", 1, "day", limit_per_user=100)
    bot = run_agent(agent)
    with pytest.raises(TaskFailed, match=r"no whole answer|QuotaSpent"):
        say(bot, text, "ticket")
    assert bot.posts("user") == []
    assert notice in say(bot, text)


def test_an_aside_of_a_chat_gets_no_notice(provider, run_agent):
    provider.ending = provider.CUT
    with pytest.raises(TaskFailed, match="no whole answer"):
        say(run_agent(agent_of(provider, aside=True)), "Hello")


@pytest.mark.parametrize("reason", ["eos", "eos_token", "end_turn", "stop_sequence", "COMPLETE", "normal", None])
def test_success_has_many_names(bot, provider, reason):
    provider.edit = lambda _: [chunk(reason, content="Whole."), "[DONE]"]
    assert (say(bot, "Hello", "job"), len(provider.bodies)) == ("Whole.", 1)


@pytest.mark.parametrize("broken", [[chunk("network_error", content="Half")], [chunk(content="\ndata: [DONE]")]])
def test_a_broken_stream_is_asked_for_again(bot, provider, broken):
    provider.edit = lambda events: events if provider.bodies[1:] else broken
    assert say(bot, "Hello") == "Noted."


def test_an_argument_chooses_either_behaviour_anywhere(provider, run_agent):
    provider.ending = "length"
    bot = run_agent(agent_of(provider, on_incomplete="notice"))
    assert "length limit" in say(bot, "Hello", "job")
    assert "length limit" in say(bot, "Hello", "ticket")
    bot.deploy(agent_of(provider, on_incomplete="raise"))
    with pytest.raises(TaskFailed, match="no whole answer"):
        say(bot, "Hello")


@pytest.mark.parametrize(("needed", "state"), [(12, "done"), (13, "failed")])
def test_a_job_fails_only_if_it_needs_more_rounds_than_it_has(provider, run_agent, needed, state):
    def script(chat):
        may_call = "tool_choice" not in provider.bodies[-1]
        return ("pay", {"number": len(chat)}) if may_call and len(chat) < 2 * needed else "Paid."

    provider.script = script
    bot = run_agent(agent_of(provider, max_rounds=12))
    assert (bot.submit("job", "All of them").state, len(bot.posts("bank"))) == (state, 12)


def test_a_job_that_runs_out_of_rounds_names_the_way_to_its_summary(provider, run_agent):
    provider.script = lambda chat: "The summary." if "tool_choice" in provider.bodies[-1] else ("read", {"number": 1})
    bot = run_agent(agent_of(provider))
    with pytest.raises(TaskFailed, match=r'max_rounds.*on_incomplete="notice"'):
        say(bot, "Herons", "job")
    bot.deploy(agent_of(provider, on_incomplete="notice"))
    assert say(bot, "Herons", "job") == "The summary."


def test_the_text_before_an_empty_message_is_shown_once_and_is_no_result_of_a_job(bot, provider):
    provider.script = lambda chat: "" if chat[-1][0] == "tool" else ("pay", {"number": 7})
    provider.edit = lambda events: events if provider.chat[-1][0] == "tool" else [chunk(content="I pay."), *events]
    turn = bot.submit("reply", "Pay")
    assert turn.result() == "I pay."
    assert turn.events().count({"type": "message", "text": "I pay."}) == 1
    with pytest.raises(TaskFailed, match="no whole answer"):
        say(bot, "Pay", "job")


def test_the_model_hears_of_a_call_that_its_provider_has_rejected(bot, provider):
    rejection = {"error": {"code": "tool_use_failed", "message": "number is missing"}}
    provider.edit = lambda events: events if "is missing" in str(provider.chat) else [rejection]
    assert (say(bot, "Hello"), len(provider.bodies)) == ("Noted.", 2)


def test_a_busy_llama_cpp_gets_the_whole_chat_again(bot, provider):
    def script(chat):
        if len(provider.bodies) == 2:
            raise Refusal("Context size has been exceeded.", 500)
        return chat[0][1][:8]

    provider.script = script
    assert [say(bot, text) for text in ("I am Ada", "Who?")] == ["I am Ada"] * 2


def test_geminis_wrong_key_is_not_blamed_on_the_message(bot, provider):
    provider.script = lambda chat: need(False, "API key not valid. Please pass a valid API key.")
    assert "must check the key" in str(bot.submit("reply", "Hello").events())


def test_further_fields_are_sent_and_usage_is_optional(provider, run_agent):
    provider.script = lambda chat: need("stream_options" not in provider.bodies[-1], "unknown field") or "Fine."
    agent = agent_of(provider, quota="model", extra_body={"max_tokens": 50})
    agent.quota("model", per="day", tokens=10_000)
    assert (say(run_agent(agent), "Hello"), provider.bodies[-1]["max_tokens"]) == ("Fine.", 50)
