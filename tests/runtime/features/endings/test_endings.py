"""`on_failure`, `ctx.cancel` and `cancel_with_parent`, as users write them."""

import asyncio
from dataclasses import dataclass

import pytest
from tests.agents import new_agent

from actonce import CallableSink, ConfigError, Failure, TaskFailed, UnknownKind
from actonce.testing import Harness


@dataclass
class Booking:
    how: str


def travel(**options):
    agent = new_agent("kevin")
    agent.sink("room", CallableSink(print, dedupe_window_s=3600))

    @agent.task("book", retries=1, timeout=5, **options)
    async def book(ctx, booking: Booking):
        match booking.how:
            case "raise" | "raise twice":
                raise ValueError("sold out")
            case "hang":
                await asyncio.Event().wait()
            case "wait":
                await ctx.wait_for("paid", timeout="1h")
            case "raise once" if ctx.attempt == 1:
                raise ValueError("busy")

    @agent.on_failure("book", retries=0)
    def undo(ctx, failure: Failure):
        if failure.payload.how == "raise twice":
            raise ValueError("the hook fails too")
        ctx.post("room", [failure.task, failure.cause, failure.error])

    return agent


@pytest.mark.parametrize(
    ("how", "posts"),
    [
        ("succeed", []),
        ("raise once", []),
        ("raise", [["book/1", "error", "ValueError: sold out"]]),
        ("hang", [["book/1", "timeout", "timed out after 5 s"]]),
        ("wait", [["book/1", "timeout", "WaitTimeout: no signal 'paid' came within 3,600 s"]]),
    ],
)
def test_the_hook_runs_after_the_final_failure_only(run_agent, how, posts):
    harness = run_agent(travel())
    harness.submit("book", Booking(how), key=1)
    harness.skip("2h")
    assert harness.posts() == posts


@pytest.mark.parametrize("terms", [{}, {"delay": "1d"}], ids=["waiting", "not begun"])
def test_the_hook_runs_after_a_cancellation(run_agent, terms):
    harness = run_agent(travel())
    task = harness.submit("book", Booking("wait"), key=1, **terms)
    task.cancel()
    task.cancel()
    assert harness.posts() == [["book/1", "cancelled", "it was cancelled"]]


def test_the_hook_runs_once_whatever_the_crash():
    def fail(crash=None):
        with Harness(travel(conversation=lambda booking: "ada")) as harness:
            if crash is not None:
                harness.crash(at=crash)
            harness.submit("book", Booking("raise"))
            assert len(harness.posts()) == 1
            return harness.points

    points = fail()
    assert "before spawn failure:book" in points
    for point in points:
        fail(point)


def test_each_retry_that_fails_has_its_hook(run_agent):
    harness = run_agent(travel())
    harness.submit("book", Booking("raise")).retry(accept_differences=True)
    assert len(harness.posts()) == 2


def test_a_hook_that_fails_is_a_dead_letter_without_a_hook(run_agent):
    harness = run_agent(travel(conversation=lambda booking: "ada"))
    harness.submit("book", Booking("raise twice"))
    harness.submit("book", Booking("succeed"))
    assert [task.state for task in harness.tasks()] == ["failed", "failed", "done"]
    with pytest.raises(UnknownKind, match="only a failure submits it"):
        harness.submit("failure:book")


def test_a_retried_hook_undoes_nothing_once_the_task_has_succeeded(run_agent):
    harness = run_agent(travel())
    harness.submit("book", Booking("raise twice"))
    fixed = new_agent("kevin")
    fixed.task("book")(lambda ctx, booking: "booked")
    fixed.on_failure("book")(lambda ctx, failure: "undone")
    harness.deploy(fixed)
    for task in harness.tasks():
        task.retry()
    assert [task.state for task in harness.tasks()] == ["done", "cancelled"]


def test_a_waiting_hook_keeps_the_failed_task_and_takes_typed_answers(run_agent):
    agent = new_agent("kevin")

    @agent.task("book", conversation=lambda booking: "ada", retries=0, retention="1h")
    async def book(ctx, booking: Booking):
        await ctx.next_message()
        raise ValueError("sold out")

    @agent.on_failure("book")
    async def ask(ctx, failure):
        return [one.how for one in (*failure.messages, await ctx.next_message())]

    harness = run_agent(agent)
    harness.submit("book", Booking("train"))
    harness.submit("book", Booking("window"))
    harness.skip("3d")
    harness.submit("book", Booking("bus"))
    assert harness.tasks("failure:book")[0].result() == ["train", "window", "bus"]


def test_a_declared_schedule_can_have_a_hook(run_agent):
    agent = new_agent("kevin")

    @agent.every("1h", retries=0)
    async def digest(ctx, occurrence):
        raise ValueError("no news")

    agent.on_failure("digest")(lambda ctx, failure: failure.payload)
    harness = run_agent(agent, schedules=True, start="2027-01-01T00:30:00Z")
    harness.skip("1h")
    assert [task.result() for task in harness.tasks("failure:cron:digest")] == [{"slot": "2027-01-01T01:00:00Z"}]


@pytest.mark.parametrize(("kind", "says"), [("fly", "has: book"), ("failure:book", "has: book"), ("book", "two")])
def test_a_hook_needs_a_kind_without_one(kind, says):
    with pytest.raises(ConfigError, match=says):
        travel().on_failure(kind)


def family():
    agent = new_agent("kevin")

    @agent.task("node", retries=0)
    async def node(ctx, attached: list[bool]):
        if attached:
            await ctx.spawn("node", attached[1:], cancel_with_parent=attached[0])
        if not await ctx.wait_for("end"):
            raise ValueError("it fails")

    @agent.task("cancel", retries=0)
    def cancel(ctx, task):
        answer = ctx.cancel(task)
        ctx.sleep("1h")
        return answer

    @agent.task("race")
    async def race(ctx, payload):
        children = [await ctx.spawn("node", []) for _ in range(2)]
        await ctx.step("tool", lambda: ctx.cancel(children[0]))
        await asyncio.gather(*map(ctx.cancel, children))
        return [str(error) for error in await ctx.gather(*children, return_exceptions=True)]

    return agent


def test_a_cancellation_follows_the_attached_children(run_agent):
    harness = run_agent(family())
    root = harness.submit("node", [True, True, False, True])
    harness.skip("1h")
    harness.crash()
    root.cancel()
    assert [task.state for task in harness.tasks()] == ["cancelled"] * 3 + ["held"] * 2
    harness.tasks()[2].retry()
    harness.tasks()[1].retry()
    assert [task.state for task in harness.tasks()] == ["cancelled"] + ["held"] * 4


@pytest.mark.parametrize("succeeds", [True, False])
def test_another_ending_leaves_them_running(run_agent, succeeds):
    harness = run_agent(family())
    harness.submit("node", [True]).signal("end", succeeds)
    assert harness.tasks()[1].state == "held"


def test_a_replay_does_not_cancel_again(run_agent):
    harness = run_agent(family())
    victim = harness.submit("node", [], key="k" * 200)
    task = harness.submit("cancel", victim.id)
    assert victim.state == "cancelled"
    victim.retry()
    assert task.result(within="2h") == "cancelled"
    assert victim.state == "held"


def test_a_handler_cancels_its_children(run_agent):
    harness = run_agent(family())
    assert ["it was cancelled" in error for error in harness.submit("race").result()] == [True, True]
    with pytest.raises(TaskFailed, match="'none' is no task id"):
        harness.submit("cancel", "none").result()


def test_cancelling_an_expired_task_answers_false(run_agent):
    harness = run_agent(family())
    harness.submit("node", [], key=1).signal("end", True)
    assert harness.submit("cancel", "node/1").result(within="2h") == "done"
    harness.skip("30d")
    task = harness.submit("cancel", "node/1")
    namesake = harness.submit("node", [], key=1)
    harness.crash()
    assert (task.result(within="2h"), namesake.state) == ("", "held")
