"""The agent of `test_step_processes.py`. Each call leaves a line in the file `trace`.

With STOPS in its environment, a process stops at a fixed point of each task and waits there to be killed.
"""

import asyncio
import itertools
import os
import threading
from concurrent.futures import ThreadPoolExecutor

import httpx

import actonce

STOPS = "STOPS" in os.environ

agent = actonce.Agent("tools")


def trace(line):
    with open("trace", "a") as file:
        file.write(line + "\n")
    return line


async def stop():
    if STOPS:
        trace("stopped")
        await asyncio.Event().wait()


def primary():
    trace("primary")
    request = httpx.Request("POST", "http://127.0.0.1/chat")
    httpx.Response(503 if STOPS else 200, request=request).raise_for_status()
    return "primary"


async def send_mail():
    trace(f"mail {actonce.idempotency_key()}")
    await stop()


@agent.task("turn", placement="primary")
async def turn(ctx, payload):
    try:
        answer = await ctx.step("primary", primary)
    except httpx.HTTPStatusError as error:
        answer = [error.response.status_code, await ctx.step("fallback", trace, "fallback")]
    await ctx.effect("mail", send_mail)
    return answer


@agent.task("pool", placement="primary")
def pool(ctx, payload):
    together = threading.Barrier(3)

    def tool(city):
        together.wait(60)
        return trace(f"tool {city}")

    with ThreadPoolExecutor(3) as threads:
        cities = "abc" if STOPS else "cba"
        found = list(threads.map(lambda city: ctx.step("tool", tool, city), cities))
    ctx.step("stop", stop)
    return found


@agent.task("late", placement="primary")
def late(ctx, payload):
    """The first call times out, and tries its effect while the second one runs."""
    calls = itertools.count()
    retried = threading.Event()
    refused = threading.Event()

    def slow():
        if next(calls) > 0:
            retried.set()
            return refused.wait(60)
        retried.wait(60)
        try:
            ctx.effect("mail", trace, "late mail")
        except actonce.GateClosed:
            refused.set()

    return ctx.step(actonce.Step("slow", timeout="1s", retries=20, backoff="1ms"), slow)


@agent.task("old", placement="primary")
async def old(ctx, payload):
    """Uses only what release 0.1.0 has."""

    async def branch(name):
        return [await ctx.step(f"read {name}", trace, f"{name} {page} {STOPS}") for page in range(2)]

    first = [await ctx.step("page", trace, f"page {page} {STOPS}") for page in range(2)]
    found = await asyncio.gather(*map(branch, "ab"))
    await stop()
    return [*first, *found[0], *found[1]]
