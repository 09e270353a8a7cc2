"""`retry_for` on one replica, as a program's own tests see it."""

import asyncio

import pytest
from tests.agents import new_agent
from tests.simulation.outages.provider import Provider, asking, refusal

from actonce import CallableSink, ConfigError, Effect, NonRetryable, SinkRefused, Step, TaskFailed
from actonce.testing import Harness


def failing(*errors, **options):
    """An agent whose task raises these errors, one in each attempt, and then returns its attempt."""
    agent = new_agent("failing")

    @agent.task("work", **{"retry_for": "2h", **options})
    async def work(ctx, payload):
        if ctx.attempt <= len(errors):
            raise errors[ctx.attempt - 1]
        return ctx.attempt

    return agent


def test_a_task_calls_once_a_minute_and_is_answered_soon_after_the_outage():
    provider = Provider()
    with Harness(asking(provider, retries=0)) as bot:
        task = bot.submit("ask", "hi")
        bot.skip("1h")
        assert task.state == "waiting"
        assert 60 <= min(provider.gaps("hi", after_s=60)) < max(provider.gaps("hi")) <= 91
        provider.is_down = False
        assert task.result(within="91s") == "[hi]"


def test_without_the_option_an_outage_uses_up_the_retries():
    provider = Provider(retry_after=600)
    with Harness(asking(provider, Step("model", retries=3), retry_for=None)) as bot:
        assert bot.submit("ask", "hi").state == "failed"
    assert len(provider.calls["hi"]) == 16


def test_a_test_runs_through_a_short_outage_without_skipping_time():
    with Harness(failing(ConnectionError(), TimeoutError(), retries=0)) as bot:
        assert bot.submit("work").result() == 3


def test_a_task_fails_when_its_time_is_over_and_an_operator_grants_it_anew():
    provider = Provider()
    with Harness(asking(provider, retry_for="10m")) as bot:
        task = bot.submit("ask", "hi")
        with pytest.raises(TaskFailed, match=r"failed: HTTPStatusError: status 503 \(the outage outlasts retry_for\)"):
            task.result(within="12m")
        assert 600 <= sum(provider.gaps("hi")) <= 691
        task.retry()
        bot.skip("8m")
        provider.is_down = False
        assert task.result(within="2m") == "[hi]"


@pytest.mark.parametrize("retry_after", [2, 20, 600])
def test_neither_a_task_nor_its_step_calls_sooner_than_retry_after_asks(retry_after):
    provider = Provider(retry_after)
    with Harness(asking(provider, Step("model", retries=3))) as bot:
        bot.submit("ask", "hi")
        bot.skip("25m")
    assert min(provider.gaps("hi")) >= retry_after
    assert min(provider.gaps("hi", after_s=60)) >= 60


def test_a_step_retries_only_at_the_beginning_of_an_outage():
    provider = Provider()
    with Harness(asking(provider, Step("model", retries=50))) as bot:
        bot.submit("ask", "hi")
        bot.skip("10m")
    assert max(provider.gaps("hi")[:3]) <= 4
    assert min(provider.gaps("hi", after_s=60)) >= 60


def test_a_task_fails_at_once_if_it_is_asked_to_wait_beyond_its_time():
    provider = Provider(retry_after=7200)
    with Harness(asking(provider, retry_for="10m")) as bot:
        assert bot.submit("ask", "hi").state == "failed"
    assert len(provider.calls["hi"]) == 1


def test_waiting_tasks_hold_no_slot_and_return_spread_out():
    provider = Provider(retry_after=600)
    with Harness(asking(provider)) as bot:
        tasks = [bot.submit("ask", number, run=False) for number in range(100)]
        bot.skip("1m")
        assert len(provider.calls) == 100
        provider.is_down = False
        bot.skip("10m")
        assert {task.state for task in tasks} == {"done"}
    seconds = [int(calls[1]) for calls in provider.calls.values()]
    assert max(map(seconds.count, seconds)) <= 12


@pytest.mark.parametrize(("bugs", "state"), [(2, "done"), (3, "failed")])
def test_bugs_before_and_after_an_outage_share_the_retries(bugs, state):
    errors = [KeyError(), *[ConnectionError()] * 12, *[KeyError()] * (bugs - 1)]
    with Harness(failing(*errors, retries=2)) as bot:
        task = bot.submit("work")
        bot.skip("20m")
        assert task.state == state


def test_a_bug_after_an_outage_fails_within_seconds():
    provider = Provider()
    agent = new_agent("buggy")
    bugs = []

    @agent.task("ask", retry_for="2h")
    async def ask(ctx, prompt):
        await ctx.step("model", provider.ask, prompt)
        bugs.append(asyncio.get_running_loop().time())
        raise KeyError("bug")

    with Harness(agent) as bot:
        task = bot.submit("ask", "hi")
        bot.skip("20m")
        provider.is_down = False
        with pytest.raises(TaskFailed, match="failed: KeyError"):
            task.result(within="3m")
    assert len(bugs) == 4
    assert bugs[-1] - bugs[0] < 17.5  # the first three backoffs


def test_the_timeout_of_the_task_is_no_outage_but_that_of_a_step_is():
    agent = new_agent("slow")

    @agent.task("work", retry_for="2h", retries=0, timeout="20s")
    async def work(ctx, limit):
        await ctx.step(Step("model", timeout=limit), asyncio.sleep, 100)

    with Harness(agent) as bot:
        assert [bot.submit("work", limit).state for limit in (30, 10)] == ["failed", "waiting"]


def test_non_retryable_ends_a_task_even_if_it_was_raised_from_an_outage():
    error = NonRetryable("no")
    error.__cause__ = refusal()
    with Harness(failing(error)) as bot:
        assert bot.submit("work").state == "failed"


@pytest.mark.parametrize("is_in_step", [True, False])
def test_a_second_outage_gets_the_whole_time_again(is_in_step):
    first, second = Provider(), Provider()
    agent = new_agent("twice")

    @agent.task("ask", retry_for="10m")
    async def ask(ctx, prompt):
        await (ctx.step("model", first.ask, prompt) if is_in_step else first.ask(prompt))
        await ctx.step("note", str, prompt)
        return await (ctx.step("model", second.ask, prompt) if is_in_step else second.ask(prompt))

    with Harness(agent) as bot:
        task = bot.submit("ask", "hi")
        for provider in (first, second):
            bot.skip("7m")
            provider.is_down = False
        assert task.result(within="2m") == "[hi]"


def test_an_outage_of_a_model_and_its_fallback_is_over_when_the_first_answers():
    first, fallback, later = Provider(), Provider(), Provider()
    agent = new_agent("falling-back")

    @agent.task("ask", retry_for="3m")
    async def ask(ctx, prompt):
        try:
            await ctx.step("first", first.ask, prompt)
        except Exception:
            await ctx.step("fallback", fallback.ask, prompt)
        await ctx.step("work", asyncio.sleep, 180)
        return await ctx.step("later", later.ask, prompt)

    with Harness(agent) as bot:
        task = bot.submit("ask", "hi")
        first.is_down = False
        bot.skip("5m")
        assert (task.state, bool(fallback.calls), bool(later.calls)) == ("waiting", True, True)
        later.is_down = False
        assert task.result(within="2m") == "[hi]"


def test_a_step_that_runs_in_each_attempt_does_not_prolong_the_time():
    provider = Provider()
    agent = new_agent("fresh")

    @agent.task("ask", retry_for="5m")
    async def ask(ctx, prompt):
        await ctx.step(Step("token", key=ctx.attempt), str, prompt)
        return await ctx.step("model", provider.ask, prompt)

    with Harness(agent) as bot:
        task = bot.submit("ask", "hi")
        bot.skip("7m")
        assert task.state == "failed"


def test_a_recorded_error_that_a_replay_raises_again_is_waited_out_and_its_step_runs_again():
    provider = Provider(retry_after=600)
    agent = new_agent("replaying")

    @agent.task("ask", retry_for="2h", retries=0)
    async def ask(ctx, prompt):
        try:
            return await ctx.step("model", provider.ask, prompt)
        except Exception:
            await ctx.wait_for("noted")
            raise

    with Harness(agent, strict=True) as bot:
        task = bot.submit("ask", "hi")
        bot.crash()
        task.signal("noted")
        bot.skip("9m")
        assert (task.state, len(provider.calls["hi"])) == ("waiting", 1)
        bot.skip("30m")
        assert min(provider.gaps("hi")) >= 600
        provider.is_down = False
        assert task.result(within="11m") == "[hi]"


def ordering(provider, effect):
    agent = new_agent("ordering")

    @agent.task("ask", retry_for="2h")
    async def ask(ctx, prompt):
        return await ctx.effect(effect, provider.ask, prompt)

    return agent


def test_an_effect_that_may_have_acted_is_not_repeated():
    provider = Provider()
    with Harness(ordering(provider, "order")) as bot:
        task = bot.submit("ask", "hi")
        bot.skip("3h")
        with pytest.raises(AssertionError, match="an effect is in doubt"):
            task.result()
    assert len(provider.calls["hi"]) == 1


def test_an_effect_that_may_be_resent_waits_an_outage_out():
    provider = Provider()
    with Harness(ordering(provider, Effect("order", on_doubt="repeat"))) as bot:
        task = bot.submit("ask", "hi")
        bot.skip("10m")
        provider.is_down = False
        provider.calls.clear()
        assert task.result(within="5m") == "[hi]"
    assert len(provider.calls["hi"]) == 1


@pytest.mark.parametrize("conversation", [None, str])
@pytest.mark.parametrize("permanent", [False, True])
def test_a_post_waits_for_a_sink_unless_its_refusal_is_permanent(permanent, conversation):
    provider, orders = Provider(), []

    async def publish(*request):
        if provider.is_down:
            raise SinkRefused("no connection", permanent=permanent)
        orders.append(request)
        return "receipt"

    agent = new_agent("posting")
    agent.sink("orders", CallableSink(publish))

    @agent.task("order", retry_for="2h", conversation=conversation)
    async def order(ctx, item):
        return await ctx.post("orders", item)

    with Harness(agent, sinks=agent.sinks) as bot:
        task = bot.submit("order", "lamp")
        bot.skip("15m")
        bot.crash()
        provider.is_down = False
        bot.skip("3m")
        assert (task.state, len(orders)) == (("failed", 0) if permanent else ("done", 1))


def test_a_crash_and_a_deploy_keep_the_next_attempt_and_the_time():
    provider = Provider(retry_after=600)
    with Harness(asking(provider, retry_for="25m")) as bot:
        task = bot.submit("ask", "hi")
        bot.crash()
        bot.skip("12m")
        bot.deploy(asking(provider, retry_for="25m"))
        bot.skip("10m")
        assert task.state == "failed"
    assert [gap // 60 for gap in provider.gaps("hi")] == [10, 10]


def test_after_a_deploy_without_the_option_the_task_has_all_its_retries():
    provider = Provider()
    with Harness(asking(provider)) as bot:
        task = bot.submit("ask", "hi")
        bot.skip("10m")
        provider.calls.clear()
        bot.deploy(asking(provider, retry_for=None))
        bot.skip("3m")
        assert (task.state, len(provider.calls["hi"])) == ("failed", 4)


@pytest.mark.parametrize("crashes", [False, True])
def test_a_cancellation_and_a_retry_do_not_wait_for_the_next_attempt(crashes):
    provider = Provider(retry_after=600)
    with Harness(asking(provider)) as bot:
        task = bot.submit("ask", "hi")
        if crashes:
            bot.crash()
        began = bot.now
        task.cancel()
        assert task.state == "cancelled"
        provider.is_down = False
        task.retry()
        assert task.result() == "[hi]"
        assert (bot.now - began).total_seconds() < 2


def test_an_attempt_in_an_outage_adds_no_entries_to_its_task():
    provider = Provider()
    with Harness(asking(provider)) as bot:
        task = bot.submit("ask", "hi" * 1000)
        state = bot._replica.engine.ledger.state
        entries = len(state.steps_of(task.id))
        bot.skip("30m")
        assert len(state.steps_of(task.id)) == entries


def test_every_declaration_with_retries_takes_retry_for():
    agent = new_agent("all")

    async def handler(ctx, payload): ...

    agent.task("work", retry_for="1h")(handler)
    agent.on_failure("work", retry_for="1h")(handler)
    agent.cron("@daily", name="daily", retry_for="1h")(handler)
    agent.every("5m", name="often", retry_for="1h")(handler)
    agent.merge("mood", retry_for="1h")(handler)
    assert [spec.retry_for_s for spec in agent.tasks.values()] == [3600] * 5


@pytest.mark.parametrize("value", ["soon", -1, 0, True])
def test_an_invalid_retry_for_is_refused(value):
    with pytest.raises(ConfigError):
        failing(retry_for=value)
