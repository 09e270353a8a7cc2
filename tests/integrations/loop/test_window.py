"""What the model reads of a chat that is long, or that its provider refuses."""

import json
from itertools import pairwise

import pytest
from tests.integrations.loop.bots import agent_of, say
from tests.integrations.loop.providers import Client, Gemini, need, obey

pytestmark = pytest.mark.slow


@pytest.fixture
def provider():
    return Client()


def refusing(is_bad, words="refused"):
    return lambda chat: need(not is_bad(str(chat)), words) or obey(chat)


@pytest.mark.parametrize("knows_the_limit", [True, False])
def test_old_results_give_way_before_words(provider, run_agent, knows_the_limit):
    if not knows_the_limit:
        provider.script = refusing(lambda text: len(text) > 12_000, "prompt is too long")
    bot = run_agent(agent_of(provider, context_chars=12_000 if knows_the_limit else 200_000), strict=True)
    for text in ("I am allergic", "pay 7", *["read 2000"] * 4, "pay 8"):
        say(bot, text)
    assert {("user", "I am allergic"), ("tool", "Receipt R7")} <= set(provider.chat)
    assert len(str(provider.chat)) < 12_000


def test_the_model_learns_of_a_dropped_payment_until_the_chat_is_cleared(provider, run_agent):
    bot = run_agent(agent_of(provider, context_chars=3000))
    for text in ("pay 7", *["word " * 100] * 12):
        say(bot, text)
    assert ("user", "pay 7") not in provider.chat
    assert "Receipt R7" in provider.chat[0][1]
    say(bot, [])
    say(bot, "Hello")
    assert "pay" not in str(provider.chat)


def test_a_larger_size_brings_the_chat_back(provider, run_agent):
    bot = run_agent(agent_of(provider, context_chars=1000))
    for text in ("I am Ada", *["word " * 100] * 3):
        say(bot, text)
    assert "Ada" not in str(provider.chat)
    bot.deploy(agent_of(provider))
    say(bot, "Who am I?")
    assert "Ada" in str(provider.chat)


@pytest.mark.parametrize("poison", ["I am Ada", "Receipt", "777"])
def test_a_chat_goes_on_whichever_part_is_refused(provider, run_agent, poison):
    bot = run_agent(agent_of(provider))
    for text in ("I am Ada", "pay 777", "Thanks"):
        say(bot, text)
    provider.script = refusing(lambda text: poison in text)
    assert [say(bot, "Hello?") for _ in range(2)] == ["Noted."] * 2
    provider.refused.clear()
    assert (say(bot, "Well?"), provider.refused) == ("Noted.", [])
    assert "pay" in str(provider.chat)


def test_one_refusal_does_not_make_the_model_forget(provider, run_agent):
    bot = run_agent(agent_of(provider))
    say(bot, "I am Ada")
    provider.script = refusing(lambda text: "Ada" in text)
    say(bot, "Hello")
    provider.script = obey
    say(bot, "Who am I?")
    assert "Ada" in str(provider.chat)


def test_an_overflow_in_unknown_words_keeps_the_latest_turns(provider, run_agent):
    provider.script = refusing(lambda text: len(text) > 3000)
    bot = run_agent(agent_of(provider))
    for number in range(20):
        say(bot, f"<{number}> {'word ' * 50}")
        assert f"<{max(number - 2, 0)}>" in str(provider.chat)


@pytest.mark.parametrize(
    ("kind", "event"),
    [
        (Gemini, {"promptFeedback": {"blockReason": "PROHIBITED_CONTENT"}}),
        (Client, {"error": {"type": "invalid_request_error", "message": "filtered"}}),
    ],
)
@pytest.mark.parametrize("message", ["read 1", "gore"])
def test_a_refusal_with_the_status_200_does_not_end_the_chat(run_agent, kind, event, message):
    provider = kind()
    provider.edit = lambda events: [event] if "gore" in str(provider.chat) else events
    bot = run_agent(agent_of(provider))
    say(bot, "I am Ada")
    bot.submit("reply", message)
    assert (say(bot, "Hello?"), provider.chat[0]) == ("Noted.", ("user", "I am Ada"))


def share_with_equal_start(provider, run_agent, turns, chars, *, is_page=False):
    """Return the share of requests whose first 80 % are as in the request before."""
    bot = run_agent(agent_of(provider, context_chars=chars, prompt="Help. " * 300))
    messages = []
    for number in range(turns):
        text = f"{'read 100' if number % 5 == 0 else 'Note'} {number} {'word ' * 40}"
        messages.append({"role": "user", "content": text})
        turn = bot.submit("reply", {"messages": messages} if is_page else text)
        messages.append({"role": "assistant", "content": turn.result(), "turn": turn.id})
    texts = [json.dumps(body["messages"]) for body in provider.bodies]
    return sum(before.startswith(text[: len(text) * 4 // 5]) for before, text in pairwise(texts)) / (len(texts) - 1)


@pytest.mark.parametrize("is_page", [False, True])
@pytest.mark.parametrize(
    ("turns", "chars"), [(80, 15_000), *(pytest.param(300, n, marks=pytest.mark.soak) for n in (15_000, 200_000))]
)
def test_nine_of_ten_requests_start_like_the_one_before(provider, run_agent, turns, chars, is_page):
    assert share_with_equal_start(provider, run_agent, turns, chars, is_page=is_page) >= 0.9


def test_planted_loss_of_the_cuts_defeats_caching(provider, run_agent, bug_patch):
    provider.openai()
    bug_patch.setattr("actonce.loop.window.Window.remember", lambda window: window._history.remember(window._turn))
    assert share_with_equal_start(provider, run_agent, 80, 15_000) < 0.9
