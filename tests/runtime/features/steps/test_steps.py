"""What a handler can rely on in its steps: names, results, changed code, posts inside them."""

from __future__ import annotations

import asyncio
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, run, turns

from actonce.core.errors import ActonceError
from actonce.core.settings import PAYLOAD_BYTES_MAX
from actonce.engine.context import Context, SyncContext
from actonce.features.replay.matching import CURE
from actonce.model.agent import OnChanged
from actonce.sim.feed import FeedSink
from actonce.sim.world import SimWorld
from actonce_crdt import Json, unpack_value

WAY_ON = "`actonce dead retry {}` goes on with this code, and stops before it could send anything twice"


class Book:
    """An agent whose handler is changed between two of its attempts."""

    def __init__(self, on_changed: OnChanged = "fail", retries: int = 3) -> None:
        self.agent, self.ran, self.fails = new_agent("kevin"), list[str](), True
        self.version = ["one", "two"]
        self.agent.task("book", on_changed=on_changed, retries=retries)(self.book)
        self.agent.task("odd", retries=0)(self.odd)

    def run(self, name: str) -> str:
        self.ran.append(name)
        return f"{name} {len(self.ran)}"

    async def book(self, ctx: Context, then: list[str]) -> Json:
        results = [await ctx.step(name, self.run, name) for name in self.version]
        if self.fails:
            self.fails, self.version = False, then
            raise ValueError("not yet")
        return results

    async def odd(self, ctx: Context, what: str) -> Json:
        async def nested() -> None:
            await ctx.step("inner", self.run, "inner")

        async def slow(name: str) -> str:
            await turns()
            return name

        match what:
            case "too large":
                await ctx.step("draft", lambda: "x" * PAYLOAD_BYTES_MAX)
            case "no json":
                await ctx.step("draft", lambda: {1, 2})
            case "nested":
                await ctx.step("outer", nested)
            case "no name":
                await ctx.step("", self.run, "x")
            case "at once":
                return [
                    found if isinstance(found, str) else type(found).__name__
                    for found in await asyncio.gather(
                        *(ctx.step("same", slow, name) for name in "ab"), return_exceptions=True
                    )
                ]
            case "a a a#2" | "a#2 a a":
                return [await ctx.step(name, self.run, name) for name in what.split()]
            case "loop":
                return [await ctx.step("page", self.run, str(page)) for page in range(3)]
        return None


def booked(book: Book, kind: str, payload: Any) -> tuple[bool, Any]:
    async def scenario() -> tuple[bool, Any]:
        lab = Lab(book.agent)
        await lab.form()
        return await lab.outcome(kind, payload)

    return run(scenario)


def test_a_further_attempt_gets_what_was_remembered() -> None:
    book = Book()
    assert booked(book, "book", ["one", "two", "three"]) == (True, ["one 1", "two 2", "three 3"])
    assert book.ran == ["one", "two", "three"]


@pytest.mark.parametrize(
    ("then", "says"),
    [
        (["one", "other"], "a new step 'other' comes before 'two'"),
        (["two", "new"], "a new step 'new' comes before 'one'"),
        (["one", "new", "two"], "a new step 'new' comes before 'two'"),
    ],
)
def test_changed_code_gives_up_and_says_why(then: list[str], says: str) -> None:
    book = Book()
    ok, error = booked(book, "book", then)
    assert (ok, error) == (False, f"StepsChanged: {says}, which is recorded: {CURE}\n{WAY_ON.format('book/k')}")
    assert book.ran == ["one", "two"]


def test_changed_code_starts_over_when_somebody_orders_a_retry() -> None:
    async def scenario() -> None:
        book, answers = Book(), list[str]()
        lab = Lab(book.agent)
        engine = await lab.form()
        assert (await lab.outcome("book", ["one", "other"]))[0] is False
        engine.commands.retry("book/k", answers.append)
        await lab.sure(lambda: bool(answers) and not engine.claims.open)
        done = lab.state("book/k").done
        assert done is not None
        assert (done.ok, unpack_value(done.result)) == (True, ["one 3", "other 4"])

    run(scenario)


@pytest.mark.parametrize("on_changed", ["fail", "adapt"])
def test_changed_code_is_noticed_in_a_group_of_steps(on_changed: OnChanged) -> None:
    agent, versions = new_agent("kevin"), ["ab", "bc"]

    @agent.task("group", on_changed=on_changed)
    async def group(ctx: Context, payload: Json) -> Json:
        names = versions.pop(0) if len(versions) > 1 else versions[0]
        async with asyncio.TaskGroup() as steps:
            found = [steps.create_task(ctx.step(name, str.upper, name)) for name in names]
        if names == "ab":
            raise ValueError("not yet")
        return [one.result() for one in found]

    async def scenario() -> tuple[bool, Any]:
        lab = Lab(agent)
        await lab.form()
        return await lab.outcome("group")

    says = f"StepsChanged: a new step 'c' comes before 'a', which is recorded: {CURE}\n{WAY_ON.format('group/k')}"
    assert run(scenario) == ((False, says) if on_changed == "fail" else (True, ["B", "C"]))


@pytest.mark.parametrize("way", ["gather", "group", "nested", "worker"])
@pytest.mark.parametrize("waits", ["before reading", "before writing"])
def test_branches_that_run_at_once_may_be_faster_or_slower_the_next_time(way: str, waits: str) -> None:
    """In the first attempt b is ahead of a, in the second one behind it."""
    agent = new_agent("kevin")

    @agent.task("book", retries=1)
    async def book(ctx: Context, payload: Json) -> Json:
        order, ahead, texts = "ba" if ctx.attempt == 1 else "ab", asyncio.Event(), dict[str, Json]()

        async def chapter(name: str) -> None:
            for what in ("reading", "writing"):
                if waits == f"before {what}" and name != order[0]:
                    await ahead.wait()
                texts[name] = await ctx.step(f"{what} {name}", str.upper, name)
            ahead.set()

        async def worker() -> None:
            for name in order:
                await chapter(name)

        async with asyncio.TaskGroup() as group:
            match way:
                case "group":
                    group.create_task(chapter("a"))
                    group.create_task(chapter("b"))
                case "worker":
                    group.create_task(worker())
                case _:
                    parts = chapter("a"), chapter("b")
                    await asyncio.gather(*(map(asyncio.gather, parts) if way == "nested" else parts))
        if ctx.attempt == 1:
            raise ValueError("not yet")
        return [texts["a"], texts["b"], await ctx.step("bind", str.upper, "c")]

    async def scenario() -> tuple[bool, Any]:
        lab = Lab(agent)
        await lab.form()
        return await lab.outcome("book")

    assert run(scenario) == (True, ["A", "B", "C"])


def test_the_threads_of_a_pool_may_make_steps_in_any_order() -> None:
    agent = new_agent("kevin")

    @agent.task("book", retries=1)
    def book(ctx: SyncContext, payload: Json) -> Json:
        with ThreadPoolExecutor(1) as pool:
            for name in "ba" if ctx.attempt == 1 else "ab":
                pool.submit(ctx.step, name, str.upper, name).result()
        if ctx.attempt == 1:
            raise ValueError("not yet")
        return str(ctx.step("c", str.upper, "c"))

    async def scenario() -> tuple[bool, Any]:
        lab = Lab(agent)
        await lab.form()
        return await lab.outcome("book")

    assert run(scenario) == (True, "C")


def test_changed_code_keeps_what_it_can_if_it_adapts() -> None:
    book = Book("adapt")
    assert booked(book, "book", ["two", "new", "one"]) == (True, ["two 2", "new 3", "one 1"])


@pytest.mark.parametrize(
    ("what", "error"),
    [
        ("too large", "the result of step 'draft' has 33,554,437 bytes; the limit is 33,554,432 bytes"),
        (
            "no json",
            "the result of step 'draft' cannot be stored: result: set is not JSON-like. Convert it to a list, a dict "
            "or text, or, if it is a set or a path, put it into a dataclass",
        ),
        ("nested", "CallInvalid: step 'inner' begins inside step 'outer': a step cannot hold another one"),
        (
            "a a a#2",
            "KeyReused: two steps would be called 'a#2', as a name that comes again is: give each its own name",
        ),
        (
            "a#2 a a",
            "KeyReused: two steps would be called 'a#2', as a name that comes again is: give each its own name",
        ),
        ("no name", "CallInvalid: '' cannot name a step: use printable text of at most 200 bytes"),
    ],
)
def test_what_cannot_be_a_step(what: str, error: str) -> None:
    assert booked(Book(), "odd", what) == (False, error)


def test_two_of_one_name() -> None:
    assert booked(Book(), "odd", "at once") == (True, ["a", "b"])
    assert booked(Book(), "odd", "loop") == (True, ["0 1", "1 2", "2 3"])


def test_posts_inside_a_step_are_counted_apart_from_those_outside() -> None:
    async def scenario() -> None:
        agent, failed = new_agent("kevin"), list[str]()

        @agent.task("post")
        async def post(ctx: Context, payload: Json) -> Json:
            async def inner() -> Json:
                return [await ctx.post("room", "in"), await ctx.post("room", "in too")]

            await ctx.step("say", inner)
            await ctx.post("room", "out")
            if not failed:
                failed.append("once")
                raise ActonceError("again")
            return None

        @agent.task("plain")
        def plain(ctx: SyncContext, payload: Json) -> Json:
            ctx.step("say", lambda: ctx.post("room", "in"))
            ctx.post("room", "out")
            return None

        lab = Lab(agent)
        agent.sink("room", FeedSink(lab.feed, lab_world(lab)))
        await lab.form()
        assert await lab.outcome("post") == (True, None)
        assert [(p.key, p.body) for p in lab.feed.posts] == [
            ("post/k/say#1", "in"),
            ("post/k/say#2", "in too"),
            ("post/k/#1", "out"),
        ]
        assert await lab.outcome("plain") == (True, None)
        assert [p.key for p in lab.feed.posts[3:]] == ["plain/k/say#1", "plain/k/#1"]

    run(scenario)


def test_a_child_that_is_asked_for_in_a_step_does_not_begin_inside_it() -> None:
    agent, failed = new_agent("kevin"), list[str]()

    @agent.task("parent")
    async def parent(ctx: Context, payload: Json) -> Json:
        async def plan() -> str:
            return (await ctx.spawn("child", None, key="c")).id

        return await ctx.gather(await ctx.step("plan", plan))

    @agent.task("child", retries=0)
    async def child(ctx: Context, payload: Json) -> Any:
        await ctx.post("room", "once")
        if not failed:
            failed.append(ctx.task)
            raise ActonceError("again")
        return await ctx.step("own", str.upper, "x")

    async def scenario() -> None:
        lab = Lab(agent)
        agent.sink("room", FeedSink(lab.feed, lab_world(lab)))
        engine = await lab.form()
        assert await lab.outcome("parent") == (False, f"TaskFailed: task {failed[0]!r} failed: ActonceError: again")
        engine.commands.retry(failed[0], lambda answer: None)
        await lab.sure(lambda: not engine.claims.open)
        done = lab.state(failed[0]).done
        assert done is not None
        assert (done.ok, unpack_value(done.result)) == (True, "X")
        assert [post.key for post in lab.feed.posts] == [f"{failed[0]}/#1"]

    run(scenario)


def lab_world(lab: Lab) -> SimWorld:
    """The world of the only replica, before it starts."""

    class Later:
        def __getattr__(self, name: str) -> Any:
            return getattr(lab.world(), name)

    world: Any = Later()
    return world  # type: ignore[no-any-return]
