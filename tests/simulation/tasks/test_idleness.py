"""An idle mesh reacts as soon as one that runs every part in every tick."""

import asyncio
import dataclasses
import math
from functools import partial

import pytest
from tests.agents import new_agent

from actonce.core.settings import LAN
from actonce.engine import idleness
from actonce.engine.engine import Engine
from actonce.sim.cluster import Cluster, simulate
from actonce.tasks.intake.admission import Admission

NAMES = ("a", "b", "c")
SETTINGS = dataclasses.replace(LAN, unload_after_s=0.1, schedule_period_min_s=1.0)
IDLE_AFTER_S = 0.5
"""Shorter than in production, to save simulated time."""
QUIET_S = 2.33


class Mesh:
    """Three guarded replicas. Each scenario lets them become idle, and returns when they have reacted to its event."""

    def __init__(self, *, is_scheduled):
        self.runs = 0
        self.was_idle = False
        self._is_scheduled = is_scheduled
        self.cluster = Cluster(0, NAMES, self._make_agent, SETTINGS, roster=NAMES)
        self.a, self.b, self.c = (self.cluster.start(name, new=name == "a") for name in NAMES)

    def _make_agent(self, world, feed):
        agent = new_agent("idle")

        @agent.task("work", guard="majority")
        async def work(ctx, payload):
            if payload == "remind":
                await ctx.schedule("later", "work", at=world.wall() + QUIET_S + 0.5)
                return
            if payload == "sleep":
                await ctx.sleep(QUIET_S + 0.5)
            self.runs += 1

        async def occurrence(ctx, slot):
            self.runs += 1

        if self._is_scheduled:
            agent.every(4, name="periodic")(occurrence)
        return agent

    async def rest(self):
        await asyncio.sleep(QUIET_S)
        self.was_idle = any(engine.idleness.is_idle for engine in self.cluster.live())

    async def until(self, condition):
        for _ in range(2_000):
            if condition():
                return
            await asyncio.sleep(0.005)
        pytest.fail("the mesh did not react")


async def first_task(mesh):
    await mesh.rest()
    mesh.cluster.submit("a", "work", None, "one")
    await mesh.until(lambda: mesh.runs)


async def deadline(payload, mesh):
    mesh.cluster.submit("a", "work", payload, "one")
    await mesh.rest()
    await mesh.until(lambda: mesh.runs)


async def schedule(mesh):
    await mesh.until(lambda: mesh.runs)
    await mesh.rest()
    await mesh.until(lambda: mesh.runs == 2)


async def failure(cause, mesh):
    await mesh.rest()
    cause(mesh.cluster, "c")
    await mesh.until(lambda: mesh.c.me not in mesh.a.membership.view.members)


def deafen(cluster, name):
    cluster.cut("a", name)
    cluster.cut("b", name)


def suspend_with_b(cluster, name):
    cluster.pause("b", suspend=True)
    cluster.pause(name, suspend=True)


async def full_disk(mesh):
    await mesh.rest()
    mesh.cluster.nodes["c"].disk.free_bytes = 1_000_000
    await mesh.until(lambda: mesh.a.membership.peers["c"].disk)


async def handover(mesh):
    await mesh.rest()
    mesh.c.drain(mesh.c.stop)
    await mesh.until(lambda: mesh.c.me not in mesh.a.membership.in_play())


SCENARIOS = {
    "first task": first_task,
    "sleep": partial(deadline, "sleep"),
    "reminder": partial(deadline, "remind"),
    "schedule": schedule,
    "kill": partial(failure, Cluster.kill),
    "silence": partial(failure, partial(Cluster.pause, suspend=True)),
    "silence of all": partial(failure, suspend_with_b),
    "one-way cut": partial(failure, deafen),
    "full disk": full_disk,
    "handover": handover,
}


async def play(name):
    mesh = Mesh(is_scheduled=name == "schedule")
    await mesh.until(lambda: all(engine.electorate.votes for engine in mesh.cluster.live()))
    await SCENARIOS[name](mesh)
    assert mesh.cluster.failures == []
    return mesh.cluster.loop.time(), mesh.was_idle


def delay_s(name, patch):
    """Return how much later the scenario ends if replicas may become idle."""
    patch.setattr(idleness, "IDLE_AFTER_S", math.inf)
    expected_s, _ = simulate(partial(play, name))
    patch.setattr(idleness, "IDLE_AFTER_S", IDLE_AFTER_S)
    found_s, was_idle = simulate(partial(play, name))
    assert was_idle
    return found_s - expected_s


@pytest.mark.parametrize("name", SCENARIOS)
def test_idleness_delays_nothing(name, monkeypatch):
    assert delay_s(name, monkeypatch) <= 0


def only_renew_the_gate(engine, now):
    engine.gate.until = engine.membership.act_until()


@pytest.mark.parametrize(
    ("name", "bug"),
    [
        ("silence of all", (idleness, "OVERDUE_SHARE", math.inf)),
        ("schedule", (Engine, "_pump_idle", only_renew_the_gate)),
        ("full disk", (Admission, "has_disk_news", lambda self: False)),
    ],
)
def test_a_planted_gap_in_the_idle_tick_causes_a_delay(name, bug, bug_patch, monkeypatch):
    bug_patch.setattr(*bug)
    assert delay_s(name, monkeypatch) > 0
