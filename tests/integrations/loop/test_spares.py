"""A spare answers whenever the first model does not. The real SDKs call mocks, in virtual time."""

from dataclasses import dataclass

import pytest
from tests.integrations.loop.bots import agent_of, say
from tests.integrations.loop.failing_models import FOREVER_S, OVERLOADED, breaking, failing, fallback, pausing, silent
from tests.integrations.loop.providers import Anthropic, Completions, Gemini, Responses, obey
from tests.marks import require

from actonce import TaskFailed
from actonce.testing import explore

pytestmark = pytest.mark.slow


def saying(provider, text):
    provider.script = lambda chat: text
    return provider


def ending(provider, reason):
    provider.ending = reason
    return provider


def timed(bot, message="Hello"):
    began = bot.now
    return bot.submit("reply", message).result(within="2h"), (bot.now - began).total_seconds()


def counted(bot):
    counts = bot._replica.engine.telemetry.meters.spare_answers.read()
    return {reason: count for (reason,), count in counts.items() if count}


def spare_lines(caplog):
    return [record.getMessage() for record in caplog.records if "the spare model" in record.getMessage()]


FAILURES = {
    "no headers": (lambda: silent(Anthropic()), "silent", 45),
    "no output": (lambda: silent(Responses(), before=1), "silent", 45),
    "no further words": (lambda: silent(Anthropic(), before=3), "silent", 45),
    "no further words of Gemini": (lambda: silent(Gemini(), before=1), "silent", 45),
    "an error after words": (lambda: breaking(Anthropic(), OVERLOADED), "broke off", 0),
    "a closed connection": (lambda: breaking(Responses()), "broke off", 0),
    "an error as the ending": (lambda: ending(Completions(), "network_error"), "broke off", 0),
    "429": (lambda: failing(Anthropic(), 429, {"retry-after": "300"}), "throttled", 0),
    "503": (lambda: failing(Gemini(), 503), "down", 0),
    "401": (lambda: failing(Anthropic(), 401), "not set up", 0),
    "a suspended account": (lambda: ending(Gemini(), "PUP_LIMITED_DISABLED"), "not set up", 0),
    "400": (lambda: failing(Anthropic(), 400), "refused", 0),
}


@pytest.mark.parametrize("failure", FAILURES)
def test_the_spare_answers_alone_and_the_operator_learns_why(failure, run_agent, caplog):
    make_first, reason, wait_s = FAILURES[failure]
    first, spare = make_first(), saying(Completions(), "Spare.")
    bot = run_agent(agent_of(model=fallback(first, spare)), strict=True)
    answer, seconds = timed(bot)
    assert (answer, len(first.bodies), len(spare.bodies)) == ("Spare.", 1, 1)
    assert wait_s <= seconds < wait_s + 2
    assert "".join(event for event in bot.tasks("reply")[0].events() if isinstance(event, str)) == "Spare."
    assert counted(bot) == {reason: 1}
    [line] = spare_lines(caplog)
    assert f"small has answered in place of {first.model().model_id} ({reason})" in line


def test_a_stream_that_is_slow_but_never_silent_is_the_answer(run_agent, caplog):
    first, spare = pausing(Completions(), lambda number: 40 * (number >= 1) * (number < 3)), Completions()
    bot = run_agent(agent_of(model=fallback(first, spare)))
    assert timed(bot)[1] >= 80
    assert (spare.bodies, counted(bot), spare_lines(caplog)) == ([], {}, [])


def test_a_turn_waits_for_a_hanging_model_once_and_the_next_turn_asks_it_again(run_agent, caplog):
    first, spare = silent(Anthropic()), Completions()
    agent = agent_of(model=fallback(first, spare), quota="model")
    agent.quota("model", 100, "day")
    bot = run_agent(agent)
    answer, seconds = timed(bot, "pay 7")
    assert (answer, len(first.bodies), counted(bot), len(spare_lines(caplog))) == ("Receipt R7", 1, {"silent": 2}, 1)
    assert seconds < 60
    say(bot, "Hello")
    assert len(first.bodies) == 2


def test_a_spare_that_refuses_the_hanging_models_calls_gets_them_in_its_own_form(run_agent):
    first = pausing(Anthropic(), lambda _: FOREVER_S if first.bodies[1:] else 0)
    answer, seconds = timed(run_agent(agent_of(model=fallback(first, Completions()))), "pay 7")
    assert (answer, seconds < 60) == ("Receipt R7", True)


def test_a_limit_in_mid_stream_does_not_pause_the_quota_of_the_spare(run_agent):
    limit = {"type": "error", "error": {"type": "rate_limit_error", "message": "Slow down"}}
    agent = agent_of(model=fallback(breaking(Anthropic(), limit), Completions()), quota="model")
    agent.quota("model", 100, "minute")
    assert timed(run_agent(agent))[1] < 1


@pytest.mark.parametrize(
    ("make_spare", "wait_s"),
    [
        (lambda: silent(Completions()), 45 + 270 + 100),
        (lambda: failing(Completions(), 503), 45 + 100),
        (lambda: failing(Completions(), 401), 45 + 100),
    ],
)
def test_a_model_that_thinks_for_long_answers_if_no_other_does(make_spare, wait_s, run_agent):
    first = saying(silent(Anthropic(), 100), "First.")
    answer, seconds = timed(run_agent(agent_of(model=fallback(first, make_spare()))))
    assert (answer, round(seconds)) == ("First.", wait_s)


def test_a_spare_may_think_for_long(run_agent):
    model = fallback(silent(Anthropic()), silent(Completions(), 200))
    assert round(timed(run_agent(agent_of(model=model)))[1]) == 245


def test_a_spare_that_was_down_is_asked_again_while_the_first_model_hangs(run_agent):
    spare = Completions()
    spare.script = lambda chat: obey(chat) if spare.bodies[1:] else failing(Completions(), 503).script(chat)
    assert round(timed(run_agent(agent_of(model=fallback(silent(Anthropic()), spare))))[1]) == 45 + 270


@pytest.mark.parametrize(
    "make_options",
    [
        lambda first, spare: {"model": first.model()},
        lambda first, spare: {"model": fallback(first, spare), "max_silence": "2m"},
        lambda first, spare: {"model": fallback(first, spare), "max_silence": None},
        lambda first, spare: {"model": type(fallback(first))(first.model(first_event_timeout=120), spare.model())},
    ],
)
def test_the_limit_needs_a_spare_and_can_be_set(make_options, run_agent):
    first, spare = silent(Anthropic(), 100), Completions()
    say(run_agent(agent_of(**make_options(first, spare))), "Hello")
    assert (len(first.bodies), len(spare.bodies)) == (1, 0)


def test_a_wrong_limit_is_refused(run_agent):
    with pytest.raises(TaskFailed, match="max_silence=0 is not a duration"):
        say(run_agent(agent_of(Completions(), max_silence=0)), "Hello")


def test_a_timeout_of_the_models_own_is_reported(run_agent):
    first = silent(Anthropic())
    model = type(fallback(first))(first.model(first_event_timeout=5), Completions().model())
    bot = run_agent(agent_of(model=model))
    assert (round(timed(bot)[1]), counted(bot)) == (5, {"silent": 1})


@pytest.mark.parametrize("is_silent", [True, False])
def test_fallback_on_decides_about_a_silence_and_a_broken_stream(is_silent, run_agent):
    first, spare = silent(Anthropic(), 100 * is_silent), Completions()
    first.edit = lambda events: events if is_silent or first.bodies[1:] else [*events[:3], OVERLOADED]
    model = fallback(first, spare, fallback_on=require("pydantic_ai.exceptions").ModelRateLimitError)
    assert (say(run_agent(agent_of(model=model)), "Hello"), len(first.bodies), spare.bodies) == ("Noted.", 2, [])


def test_a_wrapper_sees_each_request_and_keeps_its_state(run_agent):
    @dataclass(init=False)
    class Counting(require("pydantic_ai.models.wrapper").WrapperModel):
        __slots__ = ("step",)
        requests = 0

        def request_stream(self, *arguments, **options):
            self.requests += self.step
            return super().request_stream(*arguments, **options)

    inner = fallback(silent(Responses()), saying(Completions(), "Third."))
    members = list(inner.models)
    model = Counting(type(inner)(breaking(Anthropic(), OVERLOADED).model(), inner))
    model.step = 1
    answer, seconds = timed(run_agent(agent_of(model=model)))
    assert (answer, round(seconds), model.requests) == ("Third.", 45, 2)
    assert list(map(id, inner.models)) == list(map(id, members))


def test_the_turn_waits_for_the_model_that_is_back_first(run_agent):
    spare = Completions()
    spare.script = lambda chat: obey(chat) if spare.bodies[1:] else failing(Completions(), 503).script(chat)
    model = fallback(failing(Anthropic(), 429, {"retry-after": "3000"}), spare)
    assert timed(run_agent(agent_of(model=model)))[1] < 10


def test_the_turn_waits_while_all_models_break_off(run_agent):
    first, spare = breaking(Anthropic(), OVERLOADED), breaking(Responses())
    bot = run_agent(agent_of(model=fallback(first, spare)))
    turn = bot.submit("reply", "Hello", run=False)
    bot.skip("2m")
    spare.edit = list
    assert turn.result(within="10m") == "Noted."


def test_a_turn_with_a_spare_pays_once_under_faults():
    def scenario(bot):
        assert (say(bot, "pay 7"), bot.posts("bank")) == ("Receipt R7", [7])

    explore(agent_of(model=fallback(breaking(Anthropic(), OVERLOADED), Completions())), scenario, sample=6)
