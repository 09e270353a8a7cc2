"""`Agent.around`: where hooks run, and what becomes of errors, waits, replays and cancellations."""

import asyncio
import contextlib
import threading
from collections import Counter
from contextvars import ContextVar
from dataclasses import dataclass

import pytest
from tests.agents import new_agent

from actonce import CallableSink, ConfigError, Effect, NonRetryable, Step, TaskFailed, hooked

inside = ContextVar("inside", default=None)


def where():
    """The innermost call around this code, if its hook ran in this thread."""
    call, thread = inside.get()
    return f"{call.type} {call.name} {call.is_async} {call.is_nested}" if thread == threading.get_ident() else None


async def where_async():
    return where()


def locating():
    agent = new_agent("bot")

    @agent.around
    def locate(call):
        token = inside.set((call, threading.get_ident()))
        try:
            yield
        finally:
            inside.reset(token)

    return agent


def recording(events):
    agent = new_agent("bot")

    @agent.around
    def record(call):
        try:
            yield
        except BaseException as error:
            events.append(f"{call.name} {call.attempt} {type(error).__name__}")
            raise
        events.append(f"{call.name} {call.attempt}")

    return agent


def test_an_async_handler_and_its_functions_run_inside_the_hook(run_agent):
    agent = locating()
    agent.sink("room", sink := CallableSink(lambda body, key: where()))

    @agent.task("job")
    async def job(ctx, _):
        return [
            where(),
            await ctx.step("a", where_async),
            await ctx.step("b", where),
            await ctx.step("c", lambda: where_async()),
            await ctx.effect("d", where),
            await ctx.effect("e", where_async),
            await asyncio.to_thread(hooked(where)),
            await ctx.post("room", 1),
        ]

    assert run_agent(agent, sinks={"room": sink}).submit("job", 0).result() == [
        "attempt job True False",
        "step a True True",
        "step b False False",
        "step c True True",
        "effect d False False",
        "effect e True True",
        "function where False False",
        "effect <lambda> False False",
    ]


def test_a_sync_handler_and_its_functions_run_inside_the_hook(run_agent):
    agent = locating()

    @agent.task("job")
    def job(ctx, _):
        steps = [ctx.step("a", where), ctx.step(Step("b", timeout="1m"), where), ctx.step("c", where_async)]
        return [where(), *steps, ctx.effect("d", where)]

    assert run_agent(agent).submit("job", 0).result() == [
        "attempt job False False",
        "step a False True",
        "step b False False",
        "step c True False",
        "effect d False False",
    ]


def test_hooks_nest_in_their_order_and_are_told_of_the_task(run_agent):
    agent = new_agent("bot")
    events = []

    @agent.around
    def outer(call):
        events.append((call.name, call.task, call.kind, call.attempt, call.conversation, call.payload))
        yield
        events.append("outer")

    @agent.around
    def never(call):
        if call.type != "effect":
            return
        yield

    @agent.around
    async def inner(call):
        await asyncio.sleep(1)
        yield
        events.append(f"inner {call.name}")

    @agent.task("job", conversation=lambda user: user)
    async def job(ctx, _):
        await ctx.now()
        return await ctx.step("sync", len, "abc")

    assert run_agent(agent).submit("job", "ada", key="k").result() == 3
    told = ("job/k", "job", 1, "ada", "ada")
    assert events == [("job", *told), ("sync", *told), "outer", "inner job", "outer"]


@pytest.mark.parametrize("is_async", [True, False])
def test_a_wait_leaves_the_hook_and_a_replay_skips_those_of_recorded_calls(run_agent, is_async):
    events = []
    agent = recording(events)

    async def job_async(ctx, _):
        await ctx.step("read", int)
        await ctx.effect("pay", int)
        return await ctx.wait_for("go")

    def job_sync(ctx, _):
        ctx.step("read", int)
        ctx.effect("pay", int)
        return ctx.wait_for("go")

    agent.task("job")(job_async if is_async else job_sync)
    task = run_agent(agent, strict=True).submit("job", 0)
    task.signal("go", 7)
    assert task.result() == 7
    assert events == ["read 1", "pay 1", f"job 1 {'CancelledError' if is_async else 'HandlerStopped'}", "job 1"]


@dataclass(frozen=True)
class Frozen(Exception):
    code: int


@pytest.mark.parametrize("call", ["attempt", "step", "effect"])
@pytest.mark.parametrize("reaction", ["swallows", "replaces", "yields again", "passes"])
@pytest.mark.parametrize("is_async", [True, False])
def test_the_error_of_a_function_stands(run_agent, call, reaction, is_async):
    agent = new_agent("bot")
    calls = Counter()

    @agent.around
    def react(_):
        try:
            yield
        except Frozen:
            if reaction == "replaces":
                raise KeyError("other") from None
            if reaction == "passes":
                raise
            if reaction == "yields again":
                yield

    def fail():
        calls["fail"] += 1
        raise Frozen(7)

    name = Effect("fail", refusals=Frozen) if call == "effect" else "fail"

    async def job_async(ctx, _):
        return fail() if call == "attempt" else await getattr(ctx, call)(name, fail)

    def job_sync(ctx, _):
        return fail() if call == "attempt" else getattr(ctx, call)(name, fail)

    agent.task("job", retries=0)(job_async if is_async else job_sync)
    with pytest.raises(TaskFailed, match="Frozen"):
        run_agent(agent).submit("job", 0).result()
    assert calls["fail"] == 1


def failing_once(type, when, error=ConnectionError):
    """An agent whose hook fails in the first call of this type, and the calls that its functions get."""
    agent = new_agent("bot")
    calls = Counter()

    @agent.around
    def fail(call):
        calls[call.type] += 1
        fails = call.type == type and calls[type] == 1
        if fails and when == "before":
            raise error("no database")
        yield
        if fails:
            raise error("no commit")

    def count(name):
        calls[name] += 1
        return calls[name]

    def find(key):
        return (key == "bot/job/test-1-000001/pay#0" and calls["pay"]) or None

    @agent.task("job")
    async def job(ctx, has_lookup):
        effect = Effect("pay", lookup=find if has_lookup else None)
        return [await ctx.step("read", count, "read"), await ctx.effect(effect, count, "pay")]

    return agent, calls


@pytest.mark.parametrize(
    ("type", "when", "reads"),
    [
        ("attempt", "before", 1),
        ("attempt", "after", 1),
        ("step", "before", 1),
        ("step", "after", 2),
        ("effect", "before", 1),
    ],
)
def test_a_call_whose_hook_fails_is_tried_again(run_agent, type, when, reads):
    agent, calls = failing_once(type, when)
    assert run_agent(agent).submit("job", False).result() == [reads, 1]
    assert (calls[type], calls["pay"]) == (2, 1)


def test_a_step_whose_hook_fails_afterwards_does_not_repeat_its_effect(run_agent):
    agent, calls = failing_once("step", "after")
    paid = []

    @agent.task("outer", retries=0)
    def outer(ctx, _):
        return ctx.step(Step("buy", retries=1), lambda: ctx.effect("pay", paid.append, 1))

    run_agent(agent).submit("outer", 0).result()
    assert (calls["step"], paid) == (2, [1])


def test_an_effect_whose_hook_fails_afterwards_is_in_doubt(run_agent):
    agent, calls = failing_once("effect", "after")
    with pytest.raises(AssertionError, match="an effect is in doubt"):
        run_agent(agent).submit("job", False).result()
    assert calls["pay"] == 1


def test_a_lookup_settles_that_doubt_inside_the_hook(run_agent):
    agent, calls = failing_once("effect", "after")
    assert run_agent(agent).submit("job", True).result(within="1h") == [1, 1]
    assert calls["pay"] == 1
    assert calls["function"] > 0


def test_a_hook_can_forbid_an_effect(run_agent):
    agent, calls = failing_once("effect", "before", NonRetryable)
    with pytest.raises(TaskFailed, match="the hook fail raised NonRetryable: no database"):
        run_agent(agent).submit("job", False).result()
    assert calls["pay"] == 0


@pytest.mark.parametrize("cleanup", [None, OSError])
def test_a_hook_cannot_hide_a_timeout_or_a_cancellation(run_agent, cleanup):
    agent = new_agent("bot")
    went_on = []

    @agent.around
    async def hide(call):
        with contextlib.suppress(BaseException):
            yield
        if cleanup:
            raise cleanup

    @agent.task("job", timeout="1m", retries=0)
    async def job(ctx, waits):
        with contextlib.suppress(Exception):
            await (ctx.wait_for("go") if waits else ctx.step("hang", asyncio.sleep, 3600))
        went_on.append(True)

    bot = run_agent(agent)
    with pytest.raises(TaskFailed, match="timed out after 60 s"):
        bot.submit("job", False).result()
    task = bot.submit("job", True)
    task.cancel()
    with pytest.raises(TaskFailed, match="cancelled"):
        task.result()
    assert not went_on


def test_a_hook_can_limit_the_time_of_a_call(run_agent):
    agent = new_agent("bot")

    @agent.around
    async def limit(call):
        async with asyncio.timeout(5 if call.type == "step" else None):
            yield

    @agent.task("job")
    async def job(ctx, _):
        try:
            await ctx.step("hang", asyncio.sleep, 60)
        except TimeoutError:
            return "late"

    assert run_agent(agent).submit("job", 0).result() == "late"


def test_a_hook_that_yields_twice_fails_the_call(run_agent):
    agent = new_agent("bot")

    @agent.around
    def twice(call):
        yield
        yield

    agent.task("job", retries=0)(lambda ctx, _: 1)
    with pytest.raises(TaskFailed, match="the hook twice yields twice"):
        run_agent(agent).submit("job", 0).result()


def test_a_deploy_that_adds_a_hook_lets_waiting_tasks_go_on(run_agent):
    async def job(ctx, _):
        paid = await asyncio.gather(ctx.step("read", abs, -1), ctx.effect("pay", abs, -2))
        return [*paid, await ctx.wait_for("go")]

    events = []
    agents = new_agent("bot"), recording(events)
    for agent in agents:
        agent.task("job")(job)
    bot = run_agent(agents[0])
    task = bot.submit("job", 0)
    bot.deploy(agents[1])
    task.signal("go", 3)
    assert task.result() == [1, 2, 3]
    assert {event.split()[0] for event in events} == {"job"}


def no_argument():
    yield


@pytest.mark.parametrize("hook", [print, no_argument, contextlib.contextmanager(no_argument), where_async])
def test_what_is_no_hook_is_refused(hook):
    with pytest.raises(ConfigError, match="is no hook"):
        new_agent("bot").around(hook)


def test_outside_a_task_a_function_is_its_own_hooked_form():
    assert hooked(where) is where
