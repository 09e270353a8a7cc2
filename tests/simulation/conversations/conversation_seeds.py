"""Short runs of a chat agent with a fault about every 0.5 s, judged by the order checker.

Every seed starts with wrong clocks. Odd seeds archive eagerly. Of every six, two use guard="majority", and two, one of
them guarded, have partitions that outlast the takeover grace. Every fifth has a single worker slot, so that turns are
delegated, and a replica that joins late. Some turns fail, sleep or wait for the next message, and are soon unloaded.
"""

import random
from contextlib import suppress
from dataclasses import replace
from functools import partial

import anyio
from tests.agents import new_agent, with_drawn_properties

from actonce import WaitTimeout
from actonce.core.settings import EAGER_ARCHIVE, LAN
from actonce.sim.feed import FeedSink
from actonce.sim.plan import Burst, Join, Mix, Skew, draw
from actonce.sim.run import Scenario, Work, run_seed

SECONDS = 2.2
NAMES = "abc"


def chat_agent(guard, world, feed):
    agent = new_agent("kevin", guard=guard)
    agent.sink("room", with_drawn_properties(FeedSink(feed, world)))

    async def think():
        await anyio.sleep(world.rng.uniform(0.0, 0.15))
        await world.alive()

    @agent.task("chat", conversation=lambda message: message["chat"], guard=guard, retries=1)
    async def chat(ctx, message):
        history = ctx.conversation.list("history")
        before = len(history)
        await ctx.step("think", think)
        if message["n"] % 7 == 3:
            raise ValueError("this turn fails")
        if message["n"] % 3:
            await ctx.post("room", {"n": message["n"]})
        if message["n"] % 6 == 1:
            with suppress(WaitTimeout):
                history.append((await ctx.next_message(timeout=0.5))["n"])
        if message["n"] == 5:
            await ctx.sleep(0.3)
        history.append(message["n"])
        return before

    return agent


def message(number):
    return {"chat": number % 5 // 3, "n": number}


def run(seed):
    rng = random.Random(f"conversations/{seed}")
    mix = Mix(between_s=(0.15, 0.9), down_s=(0.0, 1.5), pause_s=(0.05, 2.5))
    if seed % 6 in (1, 2):
        mix = replace(mix, weights=(*mix.weights, ("Partition", 12)), partition_s=(1.8, 3.0))
    settings = replace(EAGER_ARCHIVE if seed % 2 else LAN, unload_after_s=0.1)
    plan = [Skew(0.0, name, rng.choice([0.0, -3600.0, -10.0, 10.0, 3600.0])) for name in NAMES]
    plan += [replace(fault, count=3) if isinstance(fault, Burst) else fault for fault in draw(rng, NAMES, SECONDS, mix)]
    if seed % 5 == 0:
        settings = replace(settings, slots=1)
        plan.append(Join(round(rng.uniform(0.2, SECONDS - 0.5), 3), "c"))
    scenario = Scenario(seconds=SECONDS, tasks=8, settings=settings, work=(Work("chat", message),), cancels=0.05)
    guard = "majority" if seed % 3 == 2 else "available"
    return run_seed(seed, scenario, partial(chat_agent, guard), tuple(plan))
