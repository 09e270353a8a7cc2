"""Orders for one task, and the terms under which tasks begin, as a program and as HTTP give them."""

from __future__ import annotations

import math
from collections import defaultdict
from datetime import UTC, datetime
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.agents import new_agent
from tests.runtime.harness import Lab, run
from tests.runtime.tasks.flaky import Flaky

from actonce.core.errors import NoSuchTask, PayloadInvalid, WrongState
from actonce.core.settings import KEY_BYTES_MAX
from actonce.engine.context import Context
from actonce.features.sources.listeners import SourceContext
from actonce.model.sources import Polled
from actonce.tasks.children import child_key
from actonce.tasks.intake.inbox import task_id
from actonce.tasks.poison.deaths import DEATHS_MAX
from actonce.tasks.readiness import Terms, Wait, make_terms, waits
from actonce_crdt import Cancel, Done, Json, Passed, Task, TaskState, pack_value, unpack_value

NOW_S = 1_000.0


@pytest.mark.parametrize(
    ("asked", "terms"),
    [
        ({}, Terms()),
        ({"priority": -1000}, Terms(priority=-1000)),
        ({"delay": "2s"}, Terms(not_before_ms=1_002_000)),
        ({"delay": 0}, Terms(not_before_ms=1_000_000)),
        ({"not_before": 5.5}, Terms(not_before_ms=5_500)),
        ({"not_before": datetime(1970, 1, 1, 0, 0, 7, tzinfo=UTC)}, Terms(not_before_ms=7_000)),
        ({"after": ["a/1", "b/2"]}, Terms(after=("a/1", "b/2"))),
    ],
)
def test_terms(asked: dict[str, Any], terms: Terms) -> None:
    assert make_terms(NOW_S, **asked) == terms


@pytest.mark.parametrize(
    ("asked", "says"),
    [
        ({"priority": 1001}, "use an integer from -1000 to 1000"),
        ({"priority": True}, "use an integer"),
        ({"priority": 1.0}, "use an integer"),
        ({"delay": "soon"}, "write 250ms, 30s"),
        ({"delay": -1}, "write 250ms, 30s"),
        ({"delay": []}, "write 250ms, 30s"),
        ({"delay": 1, "not_before": 1}, "not both"),
        ({"not_before": datetime(2026, 1, 1)}, "needs a time zone"),
        ({"not_before": -1}, "use unix seconds"),
        ({"not_before": math.nan}, "use unix seconds"),
        ({"not_before": 1_797_552_943_460}, "use unix seconds"),
        ({"delay": "9999999d"}, "after the year 9999"),
        ({"not_before": math.inf}, "use unix seconds"),
        ({"after": "a/1"}, "a list of at most 64 task ids"),
        ({"after": ["a/1"] * 65}, "a list of at most 64 task ids"),
        ({"after": [""]}, "is no task id"),
        ({"after": [1]}, "is no task id"),
    ],
)
def test_terms_that_make_no_sense(asked: dict[str, Any], says: str) -> None:
    with pytest.raises(PayloadInvalid, match=says):
        make_terms(NOW_S, **asked)


def over(ok: bool) -> TaskState:
    return TaskState(done=Done("x", 1, "a", 1, ok, b"\xc0"))


@pytest.mark.parametrize(
    ("task", "others", "wait"),
    [
        (Task("t", 1, "a", "k", b""), {}, None),
        (Task("t", 1, "a", "k", b"", 0, 1_000), {}, None),
        (Task("t", 1, "a", "k", b"", 0, 1_001), {}, Wait(until_ms=1_001)),
        (Task("t", 1, "a", "k", b"", 0, 0, ("x",)), {}, Wait(on="x")),
        (Task("t", 1, "a", "k", b"", 0, 0, ("x",)), {"x": TaskState()}, Wait(on="x")),
        (Task("t", 1, "a", "k", b"", 0, 0, ("x",)), {"x": over(True)}, None),
        (Task("t", 1, "a", "k", b"", 0, 0, ("x", "y")), {"x": over(True)}, Wait(on="y")),
        (Task("t", 1, "a", "k", b"", 0, 9_999, ("y", "x")), {"x": over(False)}, None),
        (Task("t", 1, "a", "k", b"", 0, 0, ("x", "y"), False), {"x": over(False)}, Wait(on="y")),
    ],
)
def test_what_a_task_waits_for(task: Task, others: dict[str, TaskState], wait: Wait | None) -> None:
    find = defaultdict(TaskState, others).__getitem__
    assert waits(TaskState(task=task), find, 1_000.0) == wait
    assert waits(TaskState(task=task, cancel=Cancel("t", 1, "a", 1)), find, 1_000.0) is None


@given(st.text(min_size=1, max_size=300), st.text(min_size=1, max_size=200))
def test_the_key_of_a_child_is_short_enough(parent: str, name: str) -> None:
    parent, name = parent.encode(errors="replace").decode(), name.encode(errors="replace").decode()
    assert len(child_key(parent, name).encode()) <= KEY_BYTES_MAX


def test_the_keys_of_children_differ() -> None:
    long = "x" * KEY_BYTES_MAX
    keys = {child_key(parent, name) for parent in ("a/1", f"a/{long}", f"b/{long}") for name in ("#1", "#2", long)}
    assert len(keys) == 9
    assert task_id("k", child_key("a/1", "#1")) == "k/a/1>#1"


def test_a_failed_task_is_tried_again_with_all_its_attempts() -> None:
    async def scenario() -> None:
        flaky, answers = Flaky(), list[str]()
        lab = Lab(flaky.agent, "ab")
        engine = await lab.form()
        assert await lab.outcome("flaky") == (False, "ValueError: not yet")
        engine.commands.retry("flaky/k", answers.append)
        await lab.sure(lambda: len(flaky.attempts) == 4 and not engine.claims.open)
        assert flaky.attempts == [1, 2, 3, 4]
        flaky.fails = False
        engine.commands.retry("flaky/k", answers.append)
        await lab.sure(lambda: len(flaky.attempts) == 5 and not engine.claims.open)
        done = lab.state("flaky/k").done
        assert done is not None
        assert (done.ok, unpack_value(done.result)) == (True, "now")
        assert answers == ["retried", "retried"]
        with pytest.raises(WrongState, match="is done: this is for what failed"):
            engine.commands.retry("flaky/k", answers.append)
        with pytest.raises(WrongState):
            engine.commands.drop("flaky/k", answers.append)
        engine.commands.cancel("flaky/k", answers.append)
        assert answers[2:] == ["done"]

    run(scenario)


def test_orders_for_what_is_not_known() -> None:
    async def scenario() -> None:
        lab = Lab(Flaky().agent)
        orders = (await lab.form()).commands
        for order in (orders.cancel, orders.retry, orders.drop):
            with pytest.raises(NoSuchTask, match="no task 'flaky/none' is known here"):
                order("flaky/none", print)

    run(scenario)


def test_a_cancelled_task_that_waits_for_a_time_ends_at_once() -> None:
    async def scenario() -> None:
        lab, answers = Lab(Flaky().agent), list[str]()
        engine = await lab.form()
        engine.inbox.submit("slow", b"\xc0", "k", lambda submitted: None, Terms(not_before_ms=2**50))
        engine.commands.cancel("slow/k", answers.append)
        await lab.sure(lambda: not engine.claims.open)
        assert lab.loop.time() < 1.0
        engine.commands.retry("slow/k", answers.append)
        await lab.sure(lambda: "slow/k" in engine.claims.open)

    run(scenario)


def test_a_task_that_no_replica_has_a_handler_for_is_cancelled_too() -> None:
    async def scenario() -> None:
        lab, answers = Lab(Flaky().agent), list[str]()
        engine = await lab.form()
        engine.ledger.write(Task("old/k", engine.ledger.stamp(), "a", "old", b"\xc0"))
        engine.commands.cancel("old/k", answers.append)
        await lab.sure(lambda: answers == ["cancelled"])
        done = lab.state("old/k").done
        assert done is not None
        assert (done.how, unpack_value(done.result)) == ("cancelled", "it was cancelled")

    run(scenario)


@pytest.mark.parametrize(
    ("ok", "how", "word"),
    [(True, "", "done"), (True, "skipped", "skipped"), (False, "", "failed"), (False, "aside", "aside")],
)
def test_who_cancels_what_is_over_hears_what_became_of_it(ok: bool, how: str, word: str) -> None:
    async def scenario() -> None:
        lab, answers = Lab(Flaky().agent), list[str]()
        engine = await lab.form()
        stamp = engine.ledger.stamp()
        engine.ledger.write(Task("flaky/k", stamp, "a", "flaky", b"\xc0"))
        engine.ledger.write(Done("flaky/k", stamp, "a", 1, ok, b"\xc0", how))
        engine.commands.cancel("flaky/k", answers.append)
        await lab.sure(lambda: bool(answers))  # once the outcome is on disk
        assert answers == [word]

    run(scenario)


@pytest.mark.parametrize(
    ("what", "outcome"),
    [
        ("fails", (False, "TaskFailed: task 'flaky/parent/k>#1' failed: ValueError: not yet")),
        ("kept", (True, ["slow", "task 'flaky/parent/k>#2' failed: ValueError: not yet"])),
        ("late", (True, ["slow"])),
        ("one key", (False, "KeyReused: key 'mine' names another child of this handler: give each its own key")),
        ("none", (True, "UnknownKind: agent 'kevin' has no handler for 'nobody'; it has: flaky, parent, plain, slow")),
    ],
)
def test_children(what: str, outcome: tuple[bool, Any]) -> None:
    async def scenario() -> None:
        lab = Lab(Flaky().agent)
        await lab.form()
        assert await lab.outcome("parent", what) == outcome

    run(scenario)


def test_a_polled_source_is_no_child() -> None:
    async def scenario() -> None:
        agent = new_agent("kevin")

        @agent.task("parent", retries=0)
        async def parent(ctx: Context, payload: Json) -> None:
            await ctx.spawn("poll:news", None)

        @agent.poll("1s", kind="parent")
        async def news(ctx: SourceContext, cursor: Any) -> Polled:
            return Polled([], cursor)

        lab = Lab(agent)
        engine = await lab.form()
        says = "UnknownKind: agent 'kevin' has no handler for 'poll:news'; it has: parent"
        assert await lab.outcome("parent") == (False, says)
        assert list(engine.claims.open) == ["poll:news"], "there is one poller"

    run(scenario)


def test_a_source_that_was_called_off_while_nobody_declared_it_goes_on_when_it_is_back() -> None:
    async def scenario() -> None:
        agent, calls = new_agent("kevin"), list[Any]()

        @agent.task("entry")
        async def entry(ctx: Context, payload: Json) -> None: ...

        lab = Lab(agent)
        engine, said = await lab.form(), list[str]()
        engine.ledger.write(Task("poll:news", engine.ledger.stamp(), "a", "poll:news", pack_value(None)))
        engine.commands.cancel("poll:news", said.append)
        await lab.sure(lambda: said == ["cancelled"])

        @agent.poll("1s", kind="entry")
        async def news(ctx: SourceContext, cursor: Any) -> Polled:
            calls.append(cursor)
            return Polled([], cursor)

        lab.kill("a")
        lab.start("a")
        await lab.sure(lambda: bool(calls))

    run(scenario)


def test_a_source_that_was_set_aside_is_begun_again_by_itself() -> None:
    """It never killed a process: before its function is called, all know that it is not to be counted."""

    async def scenario() -> None:
        agent, calls = new_agent("kevin"), list[Any]()

        @agent.task("entry")
        async def entry(ctx: Context, payload: Json) -> None: ...

        lab = Lab(agent)
        engine = await lab.form()
        write, stamp = engine.ledger.write, engine.ledger.stamp
        write(Task("poll:news", stamp(), "a", "poll:news", pack_value(None)))
        write(Passed("poll:news", stamp(), "a", 1, DEATHS_MAX))
        write(Done("poll:news", stamp(), "a", 2, False, pack_value("set aside"), "aside"))
        await lab.lapse(1.0)

        @agent.poll("1s", kind="entry")
        async def news(ctx: SourceContext, cursor: Any) -> Polled:
            calls.append(cursor)
            return Polled([], cursor)

        lab.kill("a")
        lab.start("a")
        await lab.sure(lambda: bool(calls))

    run(scenario)


def test_a_child_is_of_no_kind_that_stays_where_it_was_submitted() -> None:
    async def scenario() -> None:
        agent = new_agent("kevin")

        @agent.task("here", placement="local")
        async def here(ctx: Context, payload: Json) -> None: ...

        @agent.task("parent", retries=0)
        async def parent(ctx: Context, payload: Json) -> None:
            await ctx.spawn("here", None)

        lab = Lab(agent)
        await lab.form()
        says = "ConfigError: 'here' has placement='local', and nobody receives a child: use 'spread' or 'primary'"
        assert await lab.outcome("parent") == (False, says)

    run(scenario)


def test_a_plain_function_has_children_too() -> None:
    async def scenario() -> None:
        lab = Lab(Flaky().agent)
        await lab.form()
        assert await lab.outcome("plain") == (True, ["slow", "slow", "slow"])

    run(scenario)
