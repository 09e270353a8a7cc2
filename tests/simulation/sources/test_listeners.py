"""Listeners: each replica hears each message, one answers; a listener that fails is named, and starts again."""

from __future__ import annotations

import asyncio
import itertools
from collections import Counter
from collections.abc import Callable
from typing import Any

import anyio
import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, broken, dice, run

from actonce import Agent, Context, SourceContext
from actonce.core.errors import ConfigError, PayloadInvalid, UnknownKind
from actonce.core.settings import PAYLOAD_BYTES_MAX
from actonce.facade.status.reporting import status
from actonce.features.sources.backoff import AGAIN_S, AGAIN_S_MAX, pause_s
from actonce.features.sources.listeners import HEALTHY_S
from actonce.sim.feed import Feed, FeedSink
from actonce.sim.world import SimWorld

MESSAGES = 30


class Room:
    """Delivers each message to whoever listens at that moment, like a relay without memory."""

    def __init__(self) -> None:
        self.ears: list[asyncio.Queue[int]] = []

    def say(self, number: int) -> None:
        for ear in self.ears:
            ear.put_nowait(number)


Listen = Callable[[SourceContext, SimWorld], Any]


class Listening(Lab):
    """Replicas whose source hears the room, and whose handler answers."""

    def __init__(self, seed: int, names: str, listen: Listen | None = None) -> None:
        super().__init__(self._agent, names, seed=seed)
        self.room, self.listen = Room(), listen or self.hear
        self.began: list[tuple[str, float]] = []
        self.new: Counter[bool] = Counter()

    async def hear(self, ctx: SourceContext, world: SimWorld) -> None:
        ear: asyncio.Queue[int] = asyncio.Queue()
        self.room.ears.append(ear)
        while True:
            number = await ear.get()
            await world.alive()
            submitted = await ctx.submit("reply", {"n": number, "heard_by": ctx.replica}, key=f"${number}")
            self.new[submitted.new] += 1

    def _agent(self, world: SimWorld, feed: Feed) -> Agent:
        agent = new_agent("kevin")
        agent.sink("room", FeedSink(feed, world))

        @agent.source(name="room")
        async def listen(ctx: SourceContext) -> None:
            await world.alive()
            self.began.append((ctx.replica, self.loop.time()))
            await self.listen(ctx, world)

        @agent.task("reply")
        async def reply(ctx: Context, message: dict[str, Any]) -> None:
            await anyio.sleep(world.rng.uniform(0.0, 0.2))
            await ctx.post("room", message["n"])

        return agent

    async def form(self) -> None:
        await super().form()
        assert await self.until(lambda: len(self.began) == len(self.nodes), 5.0)


async def _each_once(seed: int) -> Listening:
    cluster, random = Listening(seed, "abc"), dice(seed, "room")
    await cluster.form()
    for number in range(MESSAGES):
        cluster.room.say(number)
        await asyncio.sleep(random.uniform(0.0, 0.4))
        if number == MESSAGES // 4:
            cluster.kill("a")
        elif number == MESSAGES // 2:
            cluster.start("a")
            cluster.pause("b")
        elif number == 3 * MESSAGES // 4:
            cluster.resume("b")
    quiet = await cluster.until(lambda: all(not e.claims.open for e in cluster.live()) and cluster.converged(), 60.0)
    assert quiet
    return cluster


@pytest.mark.seeds(quick=[0], soak=[1, 2])
@pytest.mark.draws_modes
def test_what_all_replicas_hear_is_answered_once(seed: int) -> None:
    cluster = run(_each_once, seed)
    assert Counter(post.body for post in cluster.feed.posts) == Counter(range(MESSAGES))
    assert broken(cluster) == []
    assert cluster.new.total() > 2 * MESSAGES, "too few replicas heard the same for this to show anything"
    assert cluster.new[False] > 0, "nobody found known what it heard"
    assert {name for name, _ in cluster.began} == {"a", "b", "c"}


async def _each_its_own(patch: pytest.MonkeyPatch) -> Listening:
    cluster = Listening(1, "ab")
    hear = cluster.hear

    async def by_replica(ctx: SourceContext, world: SimWorld) -> None:
        name, ctx.name = ctx.name, f"{ctx.name}-{ctx.replica}"
        assert name == "room"
        await hear(ctx, world)

    cluster.listen = by_replica
    submit = SourceContext.submit

    async def own(self: SourceContext, kind: str, payload: Any, *, key: str, **terms: Any) -> Any:
        return await submit(self, kind, payload, key=f"{key}-{self.replica}", **terms)

    patch.setattr(SourceContext, "submit", own)
    await cluster.form()
    cluster.room.say(1)
    await asyncio.sleep(3.0)
    return cluster


@pytest.mark.slow
def test_a_key_that_names_the_replica_is_seen(bug_patch: pytest.MonkeyPatch) -> None:
    """The planted mistake: it shows that the count above can fail."""
    assert Counter(post.body for post in run(_each_its_own, bug_patch).feed.posts) == {1: 2}


async def _failing(error: BaseException) -> list[Any]:
    cluster, failures, seen = Listening(2, "ab"), 4, list[Any]()

    async def fail(ctx: SourceContext, world: SimWorld) -> None:
        starts = sum(name == "a" for name, _ in cluster.began)
        if ctx.replica == "a" and starts <= failures:
            raise error
        await cluster.hear(ctx, world)

    cluster.listen = fail
    await cluster.form()
    a, b = cluster.engine("a"), cluster.engine("b")
    assert await cluster.until(lambda: sum(name == "a" for name, _ in cluster.began) == failures, 60.0)
    await asyncio.sleep(0.1)
    seen.append([text for text in status(a)["degraded"] if "source" in text])
    seen.append([text for text in status(b)["degraded"] if "source" in text])
    assert await cluster.until(lambda: sum(name == "a" for name, _ in cluster.began) > failures, 60.0)
    cluster.room.say(7)
    await asyncio.sleep(HEALTHY_S + 1.0)
    seen.append([text for text in status(a)["degraded"] if "source" in text])
    seen.append([post.body for post in cluster.feed.posts])
    starts = [at for name, at in cluster.began if name == "a"]
    seen.append([later - earlier for earlier, later in itertools.pairwise(starts)])
    assert not cluster.failures
    return seen


@pytest.mark.slow
@pytest.mark.parametrize("error", [ConnectionError("no route to the room"), SystemExit("no room")], ids=repr)
def test_a_listener_that_raises_is_named_and_starts_again(error: BaseException) -> None:
    named, others, later, posts, pauses = run(_failing, error)
    assert len(named) == 1
    assert named[0].startswith(f"source 'room' failed 4 times in a row: {type(error).__name__}: {error}; ")
    assert others == later == []
    assert posts == [7]
    for number, pause in enumerate(pauses):
        assert AGAIN_S * 2**number / 2 <= pause <= AGAIN_S * 2**number + 0.1


async def _returning_and_leaving() -> tuple[list[str], int, int]:
    cluster, cancelled = Listening(3, "ab"), list[str]()

    async def listen(ctx: SourceContext, world: SimWorld) -> None:
        try:
            if ctx.replica == "b":
                await asyncio.Event().wait()
        except asyncio.CancelledError:
            cancelled.append(ctx.replica)
            raise

    cluster.listen = listen
    await cluster.form()
    await asyncio.sleep(3.0)
    returned = [text for text in status(cluster.engine("a"))["degraded"] if "it returned" in text]
    await cluster.leave("b")
    starts = len(cluster.began)
    await cluster.leave("a")
    await asyncio.sleep(2 * AGAIN_S_MAX)
    assert cancelled == ["b"]
    return returned, starts, len(cluster.began)


def test_a_listener_that_returns_starts_again_and_none_outlives_its_replica() -> None:
    returned, before, after = run(_returning_and_leaving)
    assert len(returned) == 1
    assert after == before > 3


async def _last_words() -> list[str]:
    agent, story = new_agent("kevin"), list[str]()

    @agent.source
    async def room(ctx: SourceContext) -> None:
        story.append("opened")
        try:
            await ctx.submit("reply", "hello", key="k")
            await asyncio.Event().wait()
        finally:
            story.append("closed")

    @agent.task("reply")
    async def reply(ctx: Context, message: str) -> None:
        story.append("heard")
        await asyncio.sleep(5.0)
        story.append("answered")

    lab = Lab(agent)
    await lab.form()
    await lab.sure(lambda: "heard" in story)
    await lab.leave("a")
    return story


def test_a_listener_holds_its_client_open_until_the_last_handler_has_answered() -> None:
    assert run(_last_words) == ["opened", "heard", "answered", "closed"]


async def _refused() -> list[str]:
    cluster, met = Listening(4, "a"), list[str]()

    async def listen(ctx: SourceContext, world: SimWorld) -> None:
        for kind, payload in (("rpley", {}), ("reply", object()), ("reply", "x" * PAYLOAD_BYTES_MAX)):
            try:
                await ctx.submit(kind, payload, key="1")
            except Exception as error:
                met.append(type(error).__name__)
        with pytest.raises(PayloadInvalid, match="use a list of at most 64 task ids"):
            await ctx.submit("reply", {}, key="2", after="reply/1")
        await ctx.submit("unheard", {}, key="1")

    cluster.listen = listen
    await cluster.form()
    await asyncio.sleep(0.1)
    return [*met, *cluster.engine("a").listeners.warnings()]


def test_what_cannot_be_submitted_is_told_to_the_listener() -> None:
    *met, trouble = run(_refused)
    assert met == ["UnknownKind", "PayloadInvalid", "PayloadTooLarge"]
    assert UnknownKind.__name__ in trouble
    assert "it has: reply" in trouble


def test_pauses_grow_and_are_bounded() -> None:
    assert [pause_s(count, 1.0) for count in (1, 2, 3)] == [AGAIN_S, 2 * AGAIN_S, 4 * AGAIN_S]
    assert pause_s(1, 0.0) == AGAIN_S / 2
    assert pause_s(10**6, 1.0) == AGAIN_S_MAX


def test_declarations_that_cannot_work_are_refused() -> None:
    agent = new_agent("kevin")

    @agent.source
    async def room(ctx: SourceContext) -> None: ...

    assert list(agent.sources) == ["room"]
    with pytest.raises(ConfigError, match="declared twice"):
        agent.source(name="room")(room)
    with pytest.raises(ConfigError, match="has to be an async function"):
        agent.source(print)
    with pytest.raises(ConfigError, match="cannot name a source"):
        agent.source(name="The Room")(room)
