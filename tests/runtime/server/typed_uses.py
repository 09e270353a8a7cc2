"""Right and wrong uses of the typed API. Nothing here runs: `test_typed_uses.py` has mypy read it.

Each wrong line ignores its error by code. In strict mode, mypy reports such a comment if the error is missing.
"""

import asyncio
import json
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Annotated, Any, Literal, TypedDict, assert_type

from actonce import (
    Agent,
    Child,
    Client,
    ClientHandle,
    Context,
    Effect,
    Failure,
    Handle,
    Item,
    Polled,
    Replica,
    SourceContext,
    Step,
    SyncClient,
    SyncClientHandle,
    SyncContext,
    TaskFailed,
    current_context,
)
from actonce.integrations.effects import effect
from actonce.testing import Harness, Task


@dataclass
class Page:
    text: str


class Order(TypedDict):
    item: str


def declare(agent: Agent) -> None:
    """Each decorator keeps its function's type."""

    @agent.task("count")
    async def count(ctx: Context, text: str) -> int:
        return len(text)

    @agent.cron("@daily")
    async def daily(ctx: Context, tick: object) -> str:
        return ""

    @agent.every("1m")
    def often(ctx: SyncContext, tick: object) -> bytes:
        return b""

    @agent.on_failure(count)
    def apologize(ctx: SyncContext, failure: Failure) -> bool:
        return True

    @agent.poll("1m", kind=count)
    def news(ctx: SourceContext, cursor: str | None) -> Polled:
        return Polled([Item("a", "text", count), ("b", "text", count)], cursor)

    @effect(timeout="1s")
    def send(text: str) -> Page:
        return Page(text)

    agent.chat(count)
    agent.webhook("texts", kind=count)

    async def use(ctx: Any) -> None:
        assert_type(await count(ctx, ""), int)
        assert_type(await daily(ctx, None), str)
        assert_type(often(ctx, None), bytes)
        assert_type(apologize(ctx, ctx), bool)
        assert_type(news(ctx, None), Polled)
        assert_type(send(""), Page)


async def write(ctx: Context, topic: str) -> Page:
    return Page(topic)


def count(ctx: SyncContext, page: Page) -> int:
    return len(page.text)


async def loose(ctx: Context, payload: dict[str, Any]) -> dict[str, Any]:
    return payload


async def buy(ctx: Context, order: Order, note: str = "") -> None: ...


def pick(ctx: SyncContext, options: dict[str, object]) -> Page | None: ...


async def fetch(url: str, *, tries: int = 1) -> Page:
    return Page(url)


def parse(fields: dict[str, Any]) -> list[Page]:
    return [Page(fields["text"])]


async def steps_and_effects(ctx: Context) -> None:
    assert_type(await ctx.step("a", fetch, "url", tries=2), Page)
    assert_type(await ctx.step("a", parse, {}), list[Page])
    assert_type(await ctx.step("a", loose, ctx, {}), dict[str, Any])
    assert_type(await ctx.step("a", partial(fetch, "url")), Page)
    assert_type(await ctx.step(Step("a", retries=3), fetch, "url"), Page)
    assert_type(await ctx.step(Step("a", returns=Page | None), loose, ctx, {}), Page | None)
    assert_type(await ctx.effect("a", fetch, "url"), Page)
    assert_type(await ctx.effect(Effect("a", timeout="1s"), parse, {}), list[Page])
    assert_type(await ctx.effect(Effect("a", returns=Page), json.loads, "{}"), Page)
    await ctx.step("a", fetch, 7)  # type: ignore[call-overload]
    await ctx.step("a", fetch)  # type: ignore[call-overload]
    await ctx.step(Step("a", returns=Page), fetch, "url", trys=2)  # type: ignore[call-arg]
    await ctx.effect("a", parse, 7)  # type: ignore[call-overload]
    Step("a", retires=3)  # type: ignore[call-overload]
    Effect("a", on_doubt="never")  # type: ignore[call-overload]


async def waits(ctx: Context) -> None:
    assert_type(await ctx.wait_for("a"), Any)
    assert_type(await ctx.wait_for("a", returns=Page, timeout="1h"), Page)
    assert_type(await ctx.wait_for("a", returns=Literal["yes", "no"]), Literal["yes", "no"])
    assert_type(await ctx.wait_for("a", returns=Annotated[int, "positive"]), int)
    assert_type(await ctx.first(page=ctx.wait_for("a", returns=Page), late=ctx.sleep(1)), tuple[str, Any])
    await ctx.first(page=await ctx.wait_for("a", returns=Page))  # type: ignore[arg-type]


async def children(ctx: Context, topics: list[str]) -> None:
    page = assert_type(await ctx.spawn(write, "owls", key="a"), Child[Page])
    number = assert_type(await ctx.spawn(count, Page(""), after=[page, "write/b"]), Child[int])
    assert_type(await ctx.spawn(loose, {"a": 1}), Child[dict[str, Any]])
    assert_type(await ctx.spawn(buy, {"item": "tea"}), Child[None])
    assert_type(await ctx.spawn(pick, {"size": 1}), Child[Page | None])
    assert_type(await ctx.gather(*[await ctx.spawn(write, topic) for topic in topics]), list[Page])
    assert_type(await ctx.gather(page, return_exceptions=True), list[Page | TaskFailed])
    assert_type(await ctx.gather(page, number), list[Any])
    assert_type(await ctx.gather(page, "write/b"), list[Any])
    await ctx.cancel(page)
    await ctx.schedule("a", buy, {"item": "tea"}, every="1h")
    await ctx.spawn(write, 7)  # type: ignore[call-overload]
    await ctx.spawn(count, "text")  # type: ignore[call-overload]
    await ctx.spawn(buy, {"itme": "tea"})  # type: ignore[call-overload]
    await ctx.spawn(write, "owls", dealy="1h")  # type: ignore[call-overload]
    await ctx.schedule("a", write, 7, every="1h")  # type: ignore[arg-type]


def in_a_thread(ctx: SyncContext) -> None:
    assert_type(ctx.step("a", fetch, "url"), Page)
    assert_type(ctx.step(Step("a", returns=Order), parse, {}), Order)
    assert_type(ctx.effect("a", parse, {}), list[Page])
    assert_type(ctx.effect(Effect("a", returns=Order), parse, {}), Order)
    assert_type(ctx.wait_for("a", returns=list[Page]), list[Page])
    assert_type(ctx.gather(ctx.spawn(write, "owls")), list[Page])
    assert_type(ctx.gather(ctx.spawn(count, Page("")), return_exceptions=True), list[int | TaskFailed])
    ctx.step("a", fetch, 7)  # type: ignore[call-overload]
    ctx.effect("a", fetch, 7)  # type: ignore[call-overload]
    ctx.spawn(write, 7)  # type: ignore[call-overload]
    ctx.schedule("a", write, 7, every="1h")  # type: ignore[arg-type]


async def in_a_source(ctx: SourceContext) -> None:
    await ctx.submit(buy, {"item": "tea"}, key=1)
    await ctx.submit("write", 7, key=1)
    await ctx.submit(write, 7, key=1)  # type: ignore[arg-type]


async def with_a_replica(replica: Replica) -> None:
    handle = assert_type(await replica.submit(write, "owls", key=1), Handle[Page])
    assert_type(await handle.result(), Page)
    assert_type(await handle.result(returns=Order | None), Order | None)
    assert_type(await handle.call("a", returns=Page), Page)
    assert_type(await (await replica.submit(count, Page(""), after=[handle])).result(), int)
    assert_type(await replica.result("write/1", returns=list[Page]), list[Page])
    assert_type(await replica.call("write/1", "a", returns=Page), Page)
    await replica.tasks(kind=write)
    await replica.control("pause", kind=write)
    await replica.submit(write, 7)  # type: ignore[call-overload]
    await replica.schedule("a", write, 7, every="1h")  # type: ignore[arg-type]


async def with_a_client(client: Client) -> None:
    handle = assert_type(await client.submit(write, "owls"), ClientHandle[Page])
    assert_type(await handle.result("1m"), Page)
    assert_type(await (await client.submit(count, Page(""), after=[handle])).result(), int)
    await client.submit(write, 7)  # type: ignore[call-overload]
    await client.submit(write, "owls", kee=1)  # type: ignore[call-overload]


def with_a_sync_client(client: SyncClient) -> None:
    handle = assert_type(client.submit(write, "owls"), SyncClientHandle[Page])
    assert_type(handle.result(), Page)
    assert_type(handle.result(returns=Order), Order)
    assert_type(handle.call("a", returns=Page), Page)
    assert_type(client.submit(count, Page(""), after=[handle]).result(), int)
    client.conversation(write, "ada")
    client.submit(write, 7)  # type: ignore[call-overload]
    client.schedule("a", write, 7, every="1h")  # type: ignore[arg-type]


def with_a_harness(bot: Harness) -> None:
    task = assert_type(bot.submit(write, "owls"), Task[Page])
    assert_type(task.result(within="1h"), Page)
    assert_type(task.call("a", returns=Page), Page)
    assert_type(bot.submit(count, Page(""), after=[task], run=False).result(), int)
    assert_type(bot.submit(pick).result(), Page | None)
    bot.tasks(write)
    bot.submit(write, 7)  # type: ignore[call-overload]


# Programs that use names and bare classes are correct, and must get no error.

OPTIONS: Step = Step("a", returns=Page)


async def by_name(ctx: Context, kind: str, options: dict[str, Any]) -> list[str]:
    children: list[Child] = [await ctx.spawn(kind, 7, **options), await ctx.spawn(write, "owls")]
    assert_type(await ctx.spawn("write", None), Child[Any])
    assert_type(await ctx.gather(*children), list[Any])
    for outcome in await ctx.gather(*children, return_exceptions=True):
        if not isinstance(outcome, Exception):
            print(outcome["text"])
    return await ctx.gather(*children)


async def any_function(ctx: Context, untyped: Any, fn: Callable[..., Awaitable[str]], name: str | Step) -> str:
    print((await ctx.step(OPTIONS, parse, {})).text)
    await ctx.step(name, untyped, 1, two=2)
    await ctx.step(Step("a", returns=untyped), fn)
    await ctx.step("a", Path("a").read_text, encoding="utf-8")
    await ctx.step("a", sorted, ["b", "a"], key=len)  # it is overloaded and generic
    await ctx.step("a", Page, text="")  # a class
    await ctx.effect("a", dict, name="name", fn="fn")  # the keywords belong to the function
    await ctx.effect("a", ctx.post, "room", {"text": ""})
    await asyncio.gather(ctx.step("a", lambda: fetch("url")), ctx.step("b", lambda text: text.upper(), "a"))
    await asyncio.create_task(ctx.effect("a", fn))
    return await ctx.step("a", fn, 1, two=2)


def from_anywhere(ctx: Context) -> None:
    print(ctx.from_thread(ctx.step, "a", fetch, "url").text, ctx.from_thread(ctx.wait_for, "a").text)
    if (either := current_context()) is not None:
        print(either.step("a", fetch, "url"), either.spawn("write", "owls"))


async def handles_by_name(replica: Replica, client: Client, blocking: SyncClient, bot: Harness) -> None:
    handles: list[Handle] = [await replica.submit("write", 7), await replica.submit(write, ""), replica.handle("a/b")]
    assert_type(await handles[0].result(), Any)
    assert_type(await (await client.submit("write", 7)).result(returns=None), Any)
    assert_type(await client.result("write/1"), Any)
    assert_type(blocking.submit("write", 7).call("a"), Any)
    assert_type(bot.submit("write").result(), Any)
    await client.schedule("a", "write", {"any": ["thing", 1]}, every="1h")
    await client.schedule("a", "write", every="1h")
