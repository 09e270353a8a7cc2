"""Handlers for the tests of worker processes. Those that `both` declares also exist inline, as `NAME-inline`."""

from __future__ import annotations

import asyncio
import ctypes
import logging
import os
import signal
import socket
import subprocess
import sys
import threading
from dataclasses import dataclass
from decimal import Decimal

import actonce
from actonce import Agent, CallableSink, Effect, NonRetryable, Step
from actonce.features.replay import identity

agent = Agent("kevin")
posts = []
background = []
agent.sink("room", CallableSink(lambda body, key: posts.append((key, body)) or {"number": body}))
agent.quota("llm", 1000, tokens=100_000)


@dataclass
class Price:
    amount: Decimal


class Declined(Exception):
    def __init__(self, code):
        super().__init__(f"declined with {code}")
        self.code = code


def both(kind, **options):
    def declare(handler):
        agent.task(f"{kind}-inline", **options)(handler)
        return agent.task(kind, executor="process", **options)(handler)

    return declare


def mark(path):
    """Count a call in a file, which outlives the worker."""
    with open(path, "a+") as file:
        file.write("x")
        return file.tell()


@both("haggle")
async def haggle(ctx, _):
    ctx.set_attributes(stage="open")
    child = await ctx.spawn("haggle-sync" + "-inline" * ("-inline" in ctx.task), None, attributes={"parent": ctx.task})
    won = []
    for _ in range(2):
        name, value = await ctx.first(ask=ctx.next_call("ask"), offer=ctx.wait_for("offer", returns=Price))
        if name == "ask":
            await value.answer(Price(Decimal(value.value)))
        won.append([name, repr(value)])
    await ctx.signal(child, "offer", Price(Decimal(1)))
    ctx.set_attributes(stage="gathering")
    return [*won, await ctx.first(sold=ctx.gather(child), late=ctx.sleep("1h"))]


@both("haggle-sync")
def haggle_sync(ctx, _):
    ctx.set_attributes(offer=str(ctx.wait_for("offer", returns=Price).amount))
    ctx.next_call("ask").refuse("too low")
    call = ctx.next_call("ask")
    call.answer(call.value)
    return ctx.signal(ctx.task, "echo")


def double(price: Price) -> Price:
    return Price(price.amount * 2)


async def refusal(call):
    try:
        await call()
    except Exception as error:
        return type(error).__name__


def use_memory(memory, name):
    memory[name] = Price(Decimal(1))
    items = memory.list(f"{name}.list")
    for number in range(7):
        items.append(number)
    items.trim(6)
    memory.counter(f"{name}.counter").add(2)
    memory.set(f"{name}.set").add("x")
    memory.map(f"{name}.map").put("k", "v" * 20_000, ttl="1h")
    memory.text(f"{name}.text").append("hello")
    return [
        repr(memory.get(name, returns=Price)),
        [items.pop(), items[-1], list(items), len(items)],
        memory.counter(f"{name}.counter").value,
        list(memory.set(f"{name}.set")),
        len(memory.map(f"{name}.map")["k"]),
        str(memory.text(f"{name}.text")),
        ["missing" in memory, memory.source(name), list(memory.conflicts(name))],
    ]


@both("double")
async def double_task(ctx, price: Price) -> Price:
    return double(price)


@both("everything", retries=0)
async def everything(ctx, price: Price):
    async def flaky(tries):
        tries.append(ctx.in_step)
        await ctx.post("room", 1)
        if len(tries) < 2:
            raise Declined(1)
        return tries

    async def write():
        ctx.memory["x"] = 1

    async def echo(value):
        return value

    original = Declined(2)

    def fail():
        raise original

    found = [ctx.attempt, ctx.in_main_flow, actonce.current_context() is ctx]
    with ctx.observe("doubling", ctx.records_inputs):
        found.append(repr(await ctx.step("double", double, price)))
    retried = Step("flaky", retries=1, backoff=0.001, retry_on=lambda error: error.code == 1)
    found.append(await ctx.step(retried, flaky, []))
    try:
        await ctx.step("fail", fail)
    except Declined as error:
        found.append(error is original)
    found.append(await asyncio.gather(*(ctx.step("echo", echo, number) for number in range(3))))
    found.append(await ctx.has_step("double"))
    found.append(await ctx.step("outer", ctx.substep, "inner", lambda: echo(5)))
    found.append(await ctx.schedule("later", "double", price, at="2999-01-01T00:00Z"))
    found.append([await ctx.schedules(), await ctx.step("tool", ctx.unschedule, "later")])
    for wrong in (object(), "no price"):
        try:
            await ctx.schedule("later", "double", wrong, every="1h")
        except actonce.ScheduleInvalid as error:
            found.append(str(error))
    found.append((await ctx.effect("key", actonce.idempotency_key)).removeprefix(f"kevin/{ctx.task}"))
    found.append(await ctx.post("room", 2))
    found.append([type(await draw()).__name__ for draw in (ctx.now, ctx.uuid, ctx.random)])
    found.append(await asyncio.to_thread(ctx.from_thread, ctx.step, "thread", lambda: 5))
    async with ctx.quota("llm", tokens=10) as spend:
        spend.used(tokens=5)
        spend.answered(200, {})
    found.append(ctx.quota_limits("llm"))
    found.append(use_memory(ctx.memory, ctx.task))
    found.append(repr(await ctx.gather(await ctx.spawn("double", price))))
    await ctx.sleep(0.001)
    found.append(repr(await ctx.wait_for("price", returns=Price)))
    misuses = [
        lambda: ctx.step(Step("slow", timeout=0.01), asyncio.Event().wait),
        lambda: ctx.step("write", write),
        lambda: ctx.step("outer", lambda: ctx.from_thread(ctx.step, "inner", int)),
        lambda: ctx.step("unstorable", object),
        lambda: ctx.step(Step("misfit", returns=Price), int),
        lambda: ctx.post("nowhere", 1),
        lambda: ctx.spawn("unknown", 1),
        lambda: ctx.wait_for("never", timeout=0.001),
        ctx.next_message,
    ]
    found.append([await refusal(misuse) for misuse in misuses])
    with ctx.skippable("a node"):
        found.append(await refusal(lambda: ctx.post("room", 3)))
    return found


@both("everything-sync", retries=0)
def everything_sync(ctx, price: Price):
    found = [ctx.in_main_flow, actonce.current_context() is ctx]
    found.append(ctx.step("thread", threading.get_ident) == threading.get_ident())
    found.append(repr(ctx.step(Step("double", timeout=60), double, price)))
    with ctx.observe("posting", ctx.records_inputs):
        found.append(ctx.step("post", lambda: ctx.post("room", 1)))
    found.append(
        ctx.effect(Effect("key", lookup=lambda key: None), actonce.idempotency_key).removeprefix(f"kevin/{ctx.task}")
    )
    found.append([type(ctx.now()).__name__, ctx.has_step("post")])
    found.append(ctx.step("outer", ctx.substep, "inner", lambda: asyncio.to_thread(abs, -5)))
    found.append(ctx.step("tool", lambda: ctx.schedule("later", "double", price, at="2999-01-01T00:00Z")))
    found.append([ctx.schedules(), ctx.unschedule("later")])
    with ctx.quota("llm", tokens=10) as spend:
        spend.unsent()
    found.append(use_memory(ctx.memory, ctx.task))
    found.append(repr(ctx.gather(ctx.spawn("double", price))))
    ctx.sleep(0.001)
    found.append(repr(ctx.wait_for("price", returns=Price)))
    return found


@both("skips", retries=1, on_changed="fail")
async def skips(ctx, payload):
    with ctx.skippable("a node"):
        await ctx.step(Step("node", key=ctx.attempt), int)
    answer = await ctx.wait_for("go")
    if ctx.attempt == 1:
        raise Declined(1)
    return [answer, ctx.patched("new")]


@both("bargains")
async def bargains(ctx, payload):
    return await asyncio.gather(ctx.wait_for("price", returns=Price), ctx.wait_for("approval", returns=bool))


@both("partial")
async def partial_result(ctx, payload):
    """Cancels a step that catches that, and one that does not. The second attempt replays both."""
    began = {"catches": asyncio.Event(), "ends": asyncio.Event()}

    async def work(name):
        began[name].set()
        try:
            await asyncio.Event().wait()
        except asyncio.CancelledError:
            if name == "ends":
                raise
        return "partial"

    outcomes = []
    for name, has_begun in began.items():
        working = asyncio.create_task(ctx.step(name, work, name))
        await ctx.step("stop", has_begun.wait)
        working.cancel()
        try:
            outcomes.append(await working)
        except asyncio.CancelledError:
            outcomes.append("cancelled")
    await ctx.step("go on", list)
    if ctx.attempt == 1:
        raise ValueError("again")
    ctx.memory.map("prices")["de"] = 19
    return [outcomes, dict(ctx.memory.map("prices"))]


@both("digests")
def digests(ctx, payload):
    """Of a step that is given the contexts and their methods, and of a branch that is a wait."""

    async def on_loop():
        return actonce.current_context()

    other = ctx.from_thread(on_loop)
    branch = other.wait_for("go")
    found = [
        identity.of_call(print, (ctx, ctx.step, ctx.sleep, ctx.now, other, other.step, other.sleep), {}).legacy,
        identity.of_coroutine(branch).legacy,
    ]
    branch.close()
    return found


@agent.task("chat", executor="process", conversation=lambda price: "one")
async def chat(ctx, price: Price):
    ctx.conversation.list("said").append(price)
    await ctx.emit("listening")
    answer = await ctx.next_message()
    return [ctx.conversation.key, repr(answer)]


@agent.task("auction", executor="process", conversation=lambda price: "one")
async def auction(ctx, price: Price):
    await ctx.emit("listening")
    return repr(await ctx.first(bid=ctx.next_message(), closed=ctx.wait_for("closed")))


@agent.task("pid", executor="process")
def pid(ctx, payload):
    print("printed by a worker")
    logging.getLogger("bot").warning("logged by %s", ctx.task)
    return os.getpid()


@agent.task("replay", executor="process", retries=1)
async def replay(ctx, folder):
    def decline():
        mark(f"{folder}/declined")
        raise Declined(7)

    def last():
        if mark(f"{folder}/last") == 1:
            raise Declined(8)

    try:
        await ctx.step("decline", decline)
    except Declined as error:
        code = error.code
    await asyncio.gather(*(ctx.step("mark", mark, f"{folder}/{name}") for name in "ab"))
    await ctx.post("room", "once")
    await ctx.step("last", last)
    return [code, ctx.attempt]


@agent.task("hopeless", executor="process", retries=5)
def hopeless(ctx, path):
    mark(path)
    raise NonRetryable("no use")


@agent.task("crash", executor="process", retries=1)
async def crash(ctx, folder):
    await ctx.step("before", mark, f"{folder}/step")
    ctx.memory.counter("crashes").add()
    async with ctx.quota("llm", tokens=1):
        if ctx.attempt == 1:
            os.kill(os.getpid(), signal.SIGSEGV)
    return ctx.memory.counter("crashes").value


@agent.task("crash-in-effect", executor="process", retries=1)
async def crash_in_effect(ctx, path):
    await ctx.effect("charge", lambda: mark(path) and os._exit(3))


def hang(ctx, address):
    """Hold the GIL, with a grandchild in a session of its own. The connection ends when both are gone."""
    with socket.create_connection(("127.0.0.1", address)) as connection:
        code = "import signal; signal.pause()"
        subprocess.Popen([sys.executable, "-S", "-c", code], pass_fds=[connection.fileno()], start_new_session=True)
        connection.sendall(b"!")
        ctypes.PyDLL(None).sleep(600)


agent.task("hang", executor="process", retries=0)(hang)
agent.task("hang-briefly", executor="process", retries=0, timeout=3)(hang)


@agent.task("tree-in-step", executor="process", retries=0)
async def tree_in_step(ctx, depth):
    async def descend():
        return sum(await ctx.gather(await ctx.spawn("tree-in-step", depth - 1))) + 1

    return await ctx.step("descend", descend) if depth else 0


@agent.task("tree-with-permit", executor="process", retries=0)
def tree_with_permit(ctx, depth):
    def descend():
        return sum(ctx.gather(ctx.spawn("tree-with-permit", depth - 1))) + 1

    with ctx.quota("llm", tokens=1):
        return ctx.step("descend", descend) if depth else 0


@agent.task("leave-behind", executor="process")
async def leave_behind(ctx, port):
    async def echo():
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(await reader.read(1))
        writer.close()

    background.append(asyncio.create_task(echo()))


@agent.task("tree", executor="process")
async def tree(ctx, depth):
    if not depth:
        return [os.getpid()]
    children = [await ctx.spawn("tree", depth - 1) for _ in range(2)]
    return [os.getpid(), *(pid for pids in await ctx.gather(*children) for pid in pids)]


@both("merge", conversation=lambda price: "one", retries=0)
def merge(ctx, price: Price):
    failures = ctx.failures()
    if failures:
        return repr([(failure.cause, failure.messages) for failure in failures])
    child = ctx.spawn("double", price, delay="1h", cancel_with_parent=True)
    raise ValueError(repr([ctx.take_messages(quiet=60, limit=1), ctx.cancel(child)]))


@agent.on_failure("merge")
@agent.on_failure("merge-inline")
async def regret(ctx, failure):
    ctx.emit("listening")
    return [failure.error, repr([*failure.messages, await ctx.next_message()])]


@agent.task("calls-the-function", executor="process")
async def calls_the_function(ctx, payload):
    await getattr(ctx, payload["method"])("pay", mark(payload["path"]))


@agent.task("returns-a-coroutine", executor="process", on_doubt="skip")
async def returns_a_coroutine(ctx, payload):
    async def pay():
        return asyncio.sleep(0)

    await ctx.effect("pay", pay)
