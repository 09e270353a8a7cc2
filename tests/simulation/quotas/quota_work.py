"""An agent with one quota, whose one handler does what a test says; calls of no task; short calendar days."""

import contextlib
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import anyio
import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab

from actonce.core.errors import GateClosed, QuotaTimeout
from actonce.engine.context import Context, SyncContext
from actonce.engine.engine import Engine
from actonce.engine.handler.services import HandlerServices
from actonce.features.quotas.api import Spending
from actonce.model.agent import TaskSpec
from actonce.model.quotas import Resource
from actonce.model.run import Run
from actonce.sim.cluster import Cluster
from actonce.sim.limit_checkers import over
from actonce.sim.world import SimWorld
from actonce.tasks.deadline import AttemptDeadline


class Work:
    """An agent whose one handler does what a test says."""

    def __init__(self, sync: bool = False, **quota: Any) -> None:
        self.agent = new_agent("kevin")
        self.agent.quota("llm", flight=1.0, **quota)
        self.do: Callable[[Any, Any], Any] = lambda ctx, payload: None
        self.agent.task("do", retries=0)(self.plain if sync else self.handler)

    async def handler(self, ctx: Context, payload: Any) -> Any:
        return await self.do(ctx, payload)

    def plain(self, ctx: SyncContext, payload: Any) -> Any:
        return self.do(ctx, payload)


def permits(lab: Lab, index: int = 0, name: str = "a") -> Any:
    return lab.engine(name).quotas.pools["llm"].permit_pools[index]


def quick(limit: int = 5, per: str | float = 2.0, **rest: Any) -> Work:
    return Work(limit=limit, per=per, **rest)


def spending(services: HandlerServices, timeout_s: float | None = None, **units: int) -> Spending:
    """`ctx.quota` of no task in particular."""
    run = Run("test", TaskSpec("test", print, retries=0, timeout_s=None), b"", 1, 1, 0.0)
    who = (services.for_quotas, run, AttemptDeadline(), services.quotas.pools["llm"])
    return Spending(*who, units, timeout_s=timeout_s, nowait=False, priority=0, scope="", unsent=())


def long_days(monkeypatch: pytest.MonkeyPatch) -> None:
    """Calendar days of 1,000 seconds."""
    began = 1_700_000_000
    monkeypatch.setattr(Resource, "period", lambda self, wall_s: int((wall_s - began) // 1000) + 100)
    monkeypatch.setattr(Resource, "period_ends", lambda self, wall_s: ((wall_s - began) // 1000 + 1) * 1000 + began)


async def form_later_in_the_day(lab: Lab, at_s: float = 300.0) -> Engine:
    """Form the mesh by this second of the day. No rights of a budget move in the first two minutes."""
    await anyio.sleep(at_s - 5.0)  # costs nothing while no replica runs
    engine = await lab.form()
    await anyio.sleep(5.0)  # the replicas divide the budget
    return engine


@dataclass
class Callers:
    """Calls the provider from one replica, as fast as the quota allows, with several callers at once."""

    lab: Cluster
    name: str
    wanted: bool = True
    patience_s: float | None = None

    def start(self, count: int) -> None:
        world, engine = self.lab.nodes[self.name].world, self.lab.engine(self.name)
        assert world is not None
        for _ in range(count):
            world.runner.start(lambda: self.loop(world, engine.services))

    async def loop(self, world: SimWorld, services: HandlerServices) -> None:
        with contextlib.suppress(GateClosed):  # its replica leaves
            while not world.dead:
                if not self.wanted:
                    await anyio.sleep(0.05)
                    continue
                with contextlib.suppress(QuotaTimeout):
                    async with spending(services, self.patience_s):
                        await self.lab.feed.provider.call(world, requests=1)


def used(lab: Lab, since: float, until: float) -> Counter[str]:
    return Counter(call.replica for call in lab.feed.provider.calls if since <= call.at < until)


def check(lab: Lab, resource: Resource) -> None:
    uses = [(call.at, 1) for call in sorted(lab.feed.provider.calls, key=lambda call: call.at)]
    assert list(over(resource, uses)) == []
    assert lab.failures == []


def held(lab: Lab, name: str) -> int:
    return lab.engine(name).quotas.resource_states["llm/requests"].account.held
