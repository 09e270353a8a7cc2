"""Runs of a chat agent in which replicas are up but make no progress.

On odd seeds one replica stalls, for most of the run, and no task may wait longer than 10 s. Some of them restart
another replica meanwhile. On even seeds several replicas stall or are slow, among crashes, pauses and partitions.
"""

import random
from functools import partial

import anyio
from tests.agents import new_agent, with_drawn_properties

from actonce.core.settings import EAGER_ARCHIVE, LAN
from actonce.sim.feed import FeedSink
from actonce.sim.plan import BlockedLoop, HungBlobs, HungDisk, Leave, Mix, SlowDisk, SlowPeer, draw
from actonce.sim.run import Scenario, Work, run_seed

GUARDS = ("available", "majority", "fenced")
SECONDS = 20.0
WAIT_S_MAX = 10.0
MIX = Mix(
    weights=(
        *(("HungDisk", 4), ("HungBlobs", 2), ("BlockedLoop", 3)),
        *(("Crash", 3), ("Leave", 2), ("Pause", 1), ("Partition", 2), ("DropLink", 1)),
    ),
    between_s=(0.3, 4.0),
    hang_s=(3.0, 12.0),
)


def chat_agent(guard, world, feed):
    agent = new_agent("kevin", guard=guard)
    if guard == "fenced":
        agent.lock("etcd://simulated")
    agent.sink("room", with_drawn_properties(FeedSink(feed, world)))

    async def think(message):
        await anyio.sleep(world.rng.uniform(0.0, 0.15))
        await world.alive()
        return str(message["n"]) * (20_000 if message["n"] % 4 == 0 else 1)

    @agent.task("chat", conversation=lambda message: message["chat"], guard=guard)
    async def chat(ctx, message):
        await ctx.step("think", think, message)
        await ctx.post("room", {"n": message["n"]})
        ctx.conversation.list("history").append(message["n"])

    return agent


def run(seed, plan, *, wait_s_max=float("inf"), replicas=3):
    scenario = Scenario(
        replicas=(replicas, replicas),
        seconds=SECONDS,
        tasks=40,
        settings=EAGER_ARCHIVE if seed % 5 == 0 else LAN,
        work=(Work("chat", lambda number: {"chat": number % 12, "n": number}),),
        wait_s_max=wait_s_max,
    )
    return run_seed(seed, scenario, partial(chat_agent, GUARDS[seed % 7 % 3]), tuple(plan))


def run_one_stall(seed):
    rng = random.Random(f"stalls/{seed}")
    name, other = rng.sample("abc", 2)
    at = rng.uniform(0.0, 2.0)
    stalls = [HungDisk(at, name, SECONDS), HungBlobs(at, name, SECONDS), SlowDisk(at, name, 30.0, SECONDS)]
    stalls += [BlockedLoop(0.0, name, SECONDS), SlowPeer(at, name, rng.uniform(0.05, 0.45), SECONDS)]
    plan = [stalls[seed // 2 % len(stalls)]]
    if rng.random() < 0.5:
        plan.append(Leave(rng.uniform(9.0, 12.0), other, 0.5))
    return run(seed, plan, wait_s_max=WAIT_S_MAX)


def run_mixed(seed):
    rng = random.Random(f"stalls/{seed}")
    names = "abcde"[: rng.choice([2, 3, 3, 3, 5])]
    plan = list(draw(rng, names, SECONDS, MIX))
    if rng.random() < 0.5:
        plan.append(SlowPeer(0.0, rng.choice(names), rng.uniform(0.03, 0.25), rng.uniform(8.0, SECONDS)))
    return run(seed, plan, replicas=len(names))


def run_any(seed):
    return run_one_stall(seed) if seed % 2 else run_mixed(seed)
