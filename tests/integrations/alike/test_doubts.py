"""No framework, model or catch-all repeats an effect in doubt. Its turn waits, unless `on_doubt` says otherwise."""

import asyncio
import socket

import httpx
import pytest
from tests.integrations.alike.frameworks import FRAMEWORKS, Reply, chat_agent, langgraph
from tests.integrations.alike.handlers import AGAIN, CATCHING, TIMEOUTS, Till, insisting

import actonce
from actonce.features.effects import functions
from actonce.integrations.effects import effect
from actonce.testing import Harness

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


def shop(answer, **options):
    async def reply(ctx, message):
        return await answer(message["text"])

    return Harness(chat_agent(reply, **{"retries": 0} | options))


def buy(bot, *crashes):
    """Return the turn, after it has had the time to go wrong."""
    for point in crashes:
        bot.crash(at=point)
    task = bot.submit("reply", {"chat": "ada", "text": "Buy it."})
    bot.skip("3m")
    return task


def charged(build, *crashes, mishap=None, retries=0):
    """Return the number of charges, whether the turn has waited, its answer, and its points from the first charge on.

    An operator confirms the charge for which the turn waits.
    """
    till = Till(mishap)
    with shop(build(till), retries=retries) as bot:
        task = buy(bot, *crashes)
        if has_waited := task.state not in ("done", "failed"):
            task.resolve("posted", result="charged")
        answer = task.result(within="1h")
    first = next(index for index, point in enumerate(bot.points) if point.startswith("before effect"))
    return len(till.charges), has_waited, answer, bot.points[first + 1 :]


def charges_after_each_further_crash(build, *crashes, **options):
    points = charged(build, *crashes, **options)[3]
    return {charged(build, *crashes, point, **options)[0] for point in points if not point.startswith(CRASH)}


@pytest.mark.parametrize("name", CATCHING)
def test_a_crash_during_a_charge_pauses_the_turn_with_one_charge(name):
    assert charged(CATCHING[name], CRASH)[:3] == (1, True, "Paid.")


@pytest.mark.parametrize("name", all_but_some_soak(CATCHING, [*IN_A_TOOL, "with_retry", "agent_as_tool", "error_hook"]))
def test_the_retries_of_a_task_do_not_repeat_a_charge_without_an_answer(name):
    assert charged(CATCHING[name], mishap=lose_the_answer, retries=2)[:3] == (1, True, "Paid.")


@pytest.mark.parametrize("name", TIMEOUTS)
@pytest.mark.parametrize("retries", [0, 2])
def test_a_charge_that_has_timed_out_is_not_repeated(name, retries):
    count, _, answer, _ = charged(TIMEOUTS[name], mishap=hang, retries=retries)
    assert (count, answer) == (1, "Paid.")


@pytest.mark.parametrize("name", all_but_some_soak(CATCHING, [*IN_A_TOOL, "ToolRetryMiddleware", "error_hook"]))
def test_no_second_crash_leads_to_a_second_charge(name):
    assert charges_after_each_further_crash(CATCHING[name], CRASH) == {1}


@pytest.mark.parametrize("name", all_but_some_soak(TIMEOUTS, ["function_tool", "Tool"]))
def test_no_crash_after_a_timeout_leads_to_a_second_charge(name):
    assert charges_after_each_further_crash(TIMEOUTS[name], mishap=hang) == {1}


@each_framework
def test_a_catch_all_goes_on_once_an_operator_has_given_the_charge_up(framework):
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
    with shop(answer) as bot:
        task = buy(bot, CRASH)
        assert alerts == []
        task.resolve("skip")
        assert (task.result(), till.charges, alerts) == ("We will check.", [40], ["Check the card."])


@each_framework
@pytest.mark.parametrize(
    "error",
    [ValueError("declined"), actonce.SinkRefused("declined", permanent=True)],
    ids=["declared", "SinkRefused"],
)
def test_a_charge_that_was_refused_may_be_tried_again(framework, error):
    async def fail():
        raise error

    till = Till(fail, refusals=ValueError)
    with shop(CATCHING[f"catch_all_in_a_tool, {framework.__name__}"](till)) as bot:
        assert (buy(bot).result(), till.charges) == ("Paid.", [40, 41])


def post_to_a_silent_server():
    with socket.create_server(("127.0.0.1", 0)) as server:
        httpx.post(f"http://127.0.0.1:{server.getsockname()[1]}", timeout=httpx.Timeout(60, read=0.01), trust_env=False)


async def time_out():
    post_to_a_silent_server()


@pytest.mark.parametrize("name", [*IN_A_TOOL, "ToolRetryMiddleware", "failure_function", "error_hook"])
def test_a_charge_whose_request_has_timed_out_is_not_repeated(name):
    assert charged(CATCHING[name], mishap=time_out, retries=1)[:3] == (1, True, "Paid.")


@each_framework
def test_a_tool_that_says_that_its_timeout_has_sent_nothing_is_called_again(framework):
    async def fail_to_connect():
        raise actonce.SinkRefused("no connection") from TimeoutError()

    build = CATCHING[f"catch_all_in_a_tool, {framework.__name__}"]
    assert charged(build, mishap=fail_to_connect)[:3] == (2, False, "Paid.")


@each_framework
def test_a_charge_in_doubt_is_not_shown_as_failed(framework):
    with shop(framework(insisting(), [Till(lose_the_answer).charge], stream=True)) as bot:
        task = buy(bot)
        assert task.state == "running"
        assert [event["type"] for event in task.events() if event["type"].startswith("tool_")] == ["tool_call"]


@pytest.mark.parametrize("name", IN_A_TOOL)
def test_resends_without_an_answer_are_not_followed_by_a_new_key(name):
    keys = []
    till = Till()

    @effect(on_doubt="repeat", timeout=1)
    async def charge(euros: int) -> str:
        keys.append(actonce.idempotency_key())
        await lose_the_answer()

    till.charge = charge
    with shop(CATCHING[name](till)) as bot:
        assert (buy(bot).state, len(keys) > 2, len(set(keys))) == ("running", True, 1)


@pytest.mark.parametrize("crashes", [(), (CRASH,)], ids=["timeout", "crash"])
@pytest.mark.parametrize(("on_doubt", "told", "charges"), [("skip", "null", [40]), ("repeat", "charged", [40, 40])])
def test_an_effect_of_a_graph_inherits_the_policy_of_its_kind(on_doubt, told, charges, crashes):
    till = Till(None if crashes else time_out)
    answer = langgraph(lambda answers: Reply(answers[0]) if answers else insisting()(answers), [till.charge])
    with shop(answer, on_doubt=on_doubt) as bot:
        assert (buy(bot, *crashes).result(), till.charges) == (told, charges)


@pytest.mark.parametrize("name", IN_A_TOOL)
@pytest.mark.parametrize(("verdict", "charges"), [("posted", [40]), ("skip", [40, 41]), ("resend", [40, 40])])
def test_a_turn_charges_again_only_if_the_operator_says_that_nothing_happened(name, verdict, charges):
    till = Till()
    with shop(CATCHING[name](till)) as bot:
        task = buy(bot, CRASH)
        task.resolve(verdict, result="charged" if verdict == "posted" else None)
        assert (task.result(), till.charges) == ("Paid.", charges)


@each_framework
def test_sync_tools_of_a_sync_handler_follow_the_rule(framework):
    made = []

    @effect
    def pay(euros: int) -> str:
        made.append(euros)
        return "charged"

    def charge(euros: int) -> str:
        try:
            return pay(euros)
        except Exception:
            return AGAIN

    answer = framework(insisting(), [charge])
    with Harness(chat_agent(lambda ctx, message: asyncio.run(answer("Buy it.")), retries=0)) as bot:
        task = buy(bot, CRASH)
        task.resolve("posted", result="charged")
        assert (task.result(), made) == ("Paid.", [40])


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
    with shop(answer) as bot:
        task = buy(bot, f"{CRASH}#2")
        task.resolve("skip")
        assert (task.result(within="1m"), sorted(made)) == ("unknown charged", [1, 2])


# Planted bugs


@pytest.mark.parametrize("name", [*IN_A_TOOL, "with_fallbacks"])
def test_a_doubt_that_does_not_pause_is_caught(name, bug_patch):
    bug_patch.setattr(functions._Made, "pauses", False)
    assert charged(CATCHING[name], mishap=time_out)[0] == 2


@pytest.mark.parametrize("name", ["function_tool", "Tool", "own_timeout, langgraph"])
def test_a_timeout_that_passes_for_a_failure_is_caught(name, bug_patch):
    bug_patch.setattr(functions._Made, "pauses", False)
    assert charged(TIMEOUTS[name], mishap=hang)[0] == 2
