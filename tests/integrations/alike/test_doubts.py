"""No framework, model or catch-all repeats an effect in doubt, unless the program names `EffectInDoubt`."""

import asyncio
import socket

import httpx
import pytest
from tests.agents import new_agent
from tests.integrations.alike.frameworks import FRAMEWORKS, Reply, run_turn, strict_agent
from tests.integrations.alike.handlers import AGAIN, NAMED, TIMEOUTS, UNNAMED, Till, insisting

import actonce
from actonce.features.effects import repeats
from actonce.features.effects.functions import FunctionEffects
from actonce.features.effects.outbox import Outbox
from actonce.features.steps.attempt import Replay
from actonce.integrations.effects import effect
from actonce.testing import Harness
from actonce_crdt import Note

pytestmark = pytest.mark.slow
each_framework = pytest.mark.parametrize("framework", FRAMEWORKS)
CRASH = "during effect"
IN_A_TOOL = [f"catch_all_in_a_tool, {one.__name__}" for one in FRAMEWORKS]


def all_but_some_soak(names, some):
    return [pytest.param(name, marks=() if name in some else pytest.mark.soak) for name in names]


def hang():
    return asyncio.sleep(60)


async def lose_the_answer():
    raise actonce.SinkUnknown("the line went dead")


def charged(build, *crashes, mishap=None, retries=0):
    """The number of charges, the turn's outcome, and its crash points from the first charge on."""
    till = Till(mishap)
    outcome, points = run_turn(build(till), *crashes, retries=retries)
    first = next(index for index, point in enumerate(points) if point.startswith("before effect"))
    return len(till.charges), outcome, points[first + 1 :]


def charges_after_each_further_crash(build, *crashes, **options):
    points = charged(build, *crashes, **options)[2]
    return {charged(build, *crashes, point, **options)[0] for point in points if not point.startswith(CRASH)}


@pytest.mark.parametrize("name", UNNAMED)
def test_a_crash_during_a_charge_fails_the_turn_with_one_charge(name):
    count, outcome, _ = charged(UNNAMED[name], CRASH)
    assert (count, "EffectInDoubt" in outcome) == (1, True), outcome


@pytest.mark.parametrize("name", all_but_some_soak(UNNAMED, [*IN_A_TOOL, "with_retry", "agent_as_tool", "error_hook"]))
def test_the_retries_of_a_task_do_not_repeat_a_charge_without_an_answer(name):
    assert charged(UNNAMED[name], mishap=lose_the_answer, retries=2)[0] == 1


@pytest.mark.parametrize("name", TIMEOUTS)
def test_a_charge_that_has_timed_out_is_not_repeated(name):
    count, outcome, _ = charged(TIMEOUTS[name], mishap=hang)
    assert (count, "EffectInDoubt" in outcome) == (1, True), outcome
    assert charged(TIMEOUTS[name], mishap=hang, retries=2)[0] == 1


@pytest.mark.parametrize("name", NAMED)
def test_a_program_that_names_the_error_may_charge_again(name):
    assert charged(NAMED[name], CRASH)[:2] == (2, "Paid.")


@pytest.mark.parametrize("name", all_but_some_soak(UNNAMED, [*IN_A_TOOL, "ToolRetryMiddleware", "error_hook"]))
def test_no_second_crash_leads_to_a_second_charge(name):
    assert charges_after_each_further_crash(UNNAMED[name], CRASH) <= {1}


@pytest.mark.parametrize("name", all_but_some_soak(TIMEOUTS, ["function_tool", "Tool"]))
def test_no_crash_after_a_timeout_leads_to_a_second_charge(name):
    assert charges_after_each_further_crash(TIMEOUTS[name], mishap=hang) <= {1}


@pytest.mark.parametrize("name", all_but_some_soak(NAMED, ["handle_tool_errors", "error_hook"]))
def test_no_second_crash_takes_the_choice_from_a_program_that_names_the_error(name):
    assert charges_after_each_further_crash(NAMED[name], CRASH) == {2}


@each_framework
def test_a_catch_all_that_repeats_nothing_goes_on(framework):
    till = Till()
    alerts = []

    @effect
    async def alert(text: str) -> None:
        alerts.append(text)

    async def charge(euros: int) -> str:
        try:
            return await till.charge(euros)
        except Exception:
            await alert("Check the card.")
            return "unknown"

    answer = framework(lambda answers: Reply("We will check.") if answers else insisting()(answers), [charge])
    assert (run_turn(answer, CRASH)[0], till.charges, alerts) == ("We will check.", [40], ["Check the card."])


@each_framework
@pytest.mark.parametrize("error", [ValueError("declined"), actonce.SinkRefused("declined", permanent=True)])
def test_a_charge_that_has_failed_may_be_tried_again(framework, error):
    async def fail():
        raise error

    assert charged(UNNAMED[f"catch_all_in_a_tool, {framework.__name__}"], mishap=fail)[:2] == (2, "Paid.")


def post_to_a_silent_server():
    with socket.create_server(("127.0.0.1", 0)) as server:
        httpx.post(f"http://127.0.0.1:{server.getsockname()[1]}", timeout=httpx.Timeout(60, read=0.01), trust_env=False)


async def time_out():
    post_to_a_silent_server()


@pytest.mark.parametrize("name", [*IN_A_TOOL, "ToolRetryMiddleware", "failure_function", "error_hook"])
def test_a_charge_whose_request_has_timed_out_is_not_repeated(name):
    count, outcome, _ = charged(UNNAMED[name], mishap=time_out, retries=1)
    assert (count, "EffectInDoubt" in outcome) == (1, True), outcome


def test_a_lenient_agent_retries_a_request_that_has_timed_out():
    till = Till(time_out)
    answer = UNNAMED["ToolRetryMiddleware"](till)
    agent = new_agent("shop", guard="available")

    @agent.task("reply", conversation=lambda text: "ada")
    async def reply(ctx, text):
        return await answer(text)

    with Harness(agent) as bot:
        assert (bot.submit("reply", "Buy it.").result(within="1h"), till.charges) == ("Paid.", [40, 40])


@each_framework
def test_a_tool_that_says_that_its_timeout_has_sent_nothing_is_called_again(framework):
    async def fail_to_connect():
        raise actonce.SinkRefused("no connection") from TimeoutError()

    assert charged(UNNAMED[f"catch_all_in_a_tool, {framework.__name__}"], mishap=fail_to_connect)[:2] == (2, "Paid.")


@each_framework
def test_a_charge_in_doubt_is_not_shown_as_failed(framework):
    answer = framework(insisting(), [Till(lose_the_answer).charge], stream=True)

    async def reply(ctx, message):
        return await answer(message["text"])

    with Harness(strict_agent(reply, retries=0)) as bot:
        task = bot.submit("reply", {"chat": "ada", "text": "Buy it."})
        assert task.state == "failed"
        assert [event["type"] for event in task.events() if event["type"].startswith("tool_")] == ["tool_call"]


@pytest.mark.parametrize("name", IN_A_TOOL)
def test_resends_without_an_answer_are_not_followed_by_a_new_key(name):
    keys = set()
    till = Till()

    @effect(on_doubt="resend", timeout=1)
    async def charge(euros: int) -> str:
        keys.add(actonce.idempotency_key())
        await lose_the_answer()

    till.charge = charge
    assert ("EffectInDoubt" in run_turn(UNNAMED[name](till))[0], len(keys)) == (True, 1)


@pytest.mark.parametrize("name", IN_A_TOOL)
@pytest.mark.parametrize(("verdict", "charges"), [("posted", 1), ("skip", 2), ("resend", 2)])
def test_a_retry_charges_again_only_if_the_operator_says_that_nothing_happened(name, verdict, charges):
    till = Till()
    answer = UNNAMED[name](till)

    async def reply(ctx, message):
        return await answer(message["text"])

    with Harness(strict_agent(reply, retries=0)) as bot:
        bot.crash(at=CRASH)
        task = bot.submit("reply", {"chat": "ada", "text": "Buy it."})
        task.resolve(verdict)
        task.retry()
        assert (len(till.charges), task.state == "done") == (charges, charges == 2)


@each_framework
@pytest.mark.parametrize(("caught", "charges"), [(Exception, 1), (actonce.EffectInDoubt, 2)])
def test_sync_tools_of_a_sync_handler_follow_the_rule(framework, caught, charges):
    made = []

    @effect
    def pay(euros: int) -> str:
        made.append(euros)
        return "charged"

    def charge(euros: int) -> str:
        try:
            return pay(euros)
        except caught:
            return AGAIN

    answer = framework(insisting(), [charge])
    with Harness(strict_agent(lambda ctx, message: asyncio.run(answer("Buy it.")), retries=0)) as bot:
        bot.crash(at=CRASH)
        task = bot.submit("reply", {"chat": "ada"})
        assert (len(made), task.state) == (charges, "done" if charges == 2 else "failed")


@each_framework
def test_a_parallel_charge_that_has_finished_keeps_its_result(framework):
    made = []

    @effect
    async def pay(euros: int) -> str:
        made.append(euros)
        await asyncio.sleep(euros)
        return "charged"

    async def charge(euros: int) -> str:
        try:
            result = await pay(euros)
        except Exception:
            return "unknown"
        await asyncio.sleep(10)
        return result

    calls = [("charge", {"euros": 2}), ("charge", {"euros": 1})]
    answer = framework(lambda answers: Reply(" ".join(answers)) if answers else Reply(calls=calls), [charge])
    assert (run_turn(answer, f"{CRASH}#2")[0], sorted(made)) == ("unknown charged", [1, 2])


@each_framework
def test_a_task_that_an_earlier_release_has_let_charge_twice_goes_on(framework, monkeypatch):
    build = UNNAMED[f"loop_in_a_tool, {framework.__name__}"]
    till = Till()
    answer = build(till)

    async def reply(ctx, message):
        return await answer(message["text"])

    with Harness(strict_agent(reply, retries=0)) as bot, monkeypatch.context() as earlier_release:
        earlier_release.setattr(FunctionEffects, "bar", lambda *_: None)
        bot.crash(at=CRASH)
        bot.at("after effect", earlier_release.undo)
        bot.crash(at="after effect")
        assert (bot.submit("reply", {"chat": "ada", "text": "Buy it."}).result(), till.charges) == ("Paid.", [40, 40])


def test_a_plain_effect_under_a_catch_all_is_left_to_its_handler():
    till = Till()

    async def answer(text):
        for euros in (1, 2):
            try:
                await actonce.current_context().effect("charge", till.unmarked, euros)
            except Exception:
                continue
        return AGAIN

    assert (run_turn(answer, CRASH)[0], till.charges) == (AGAIN, [1, 2])


# Planted bugs


@pytest.mark.parametrize("name", [*IN_A_TOOL, "with_fallbacks"])
def test_a_repeat_that_is_not_refused_is_caught(name, bug_patch):
    bug_patch.setattr(Outbox, "may_repeat", lambda *_: False)
    assert charged(UNNAMED[name], CRASH)[0] == 2


@pytest.mark.parametrize("name", IN_A_TOOL)
def test_a_bar_that_is_not_stored_is_caught(name, bug_patch):
    note = Replay.note
    bug_patch.setattr(Replay, "note", lambda self, kind, *rest: kind is Note.BARRED or note(self, kind, *rest))
    assert 2 in charges_after_each_further_crash(UNNAMED[name], CRASH)


@pytest.mark.parametrize("name", ["function_tool", "Tool", "own_timeout, langgraph"])
def test_a_timeout_that_bars_nothing_is_caught(name, bug_patch):
    bug_patch.setattr(FunctionEffects, "bar_label", lambda *_: None)
    assert charged(TIMEOUTS[name], mishap=hang)[0] == 2


def test_a_name_that_is_overlooked_is_caught(bug_patch):
    bug_patch.setattr(repeats, "is_caught_by_name", lambda error: False)
    assert charged(NAMED["handle_tool_errors"], CRASH)[0] == 1
