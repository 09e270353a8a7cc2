"""An agent with one quota, whose one handler does what a test says; calls of no task; short calendar days."""

from collections.abc import Callable
from typing import Any

import pytest
from tests.runtime.harness import Lab

from actonce.engine.context import Context, SyncContext
from actonce.engine.services import HandlerServices
from actonce.features.quotas.api import Spending
from actonce.model.agent import Agent
from actonce.model.quotas import Resource
from actonce.model.run import Run
from actonce.tasks.deadline import AttemptDeadline


class Work:
    """An agent whose one handler does what a test says."""

    def __init__(self, sync: bool = False, **quota: Any) -> None:
        self.agent = Agent("kevin")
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
    run = Run("test", None, b"", 1, 1, 0.0)  # type: ignore[arg-type]
    who = (services.for_quotas, run, AttemptDeadline(), services.quotas.pools["llm"])
    return Spending(*who, units, timeout_s=timeout_s, nowait=False, priority=0, scope="", unsent=())


def long_days(monkeypatch: pytest.MonkeyPatch) -> None:
    """Calendar days of 1,000 seconds."""
    began = 1_700_000_000
    monkeypatch.setattr(Resource, "period", lambda self, wall_s: int((wall_s - began) // 1000) + 100)
    monkeypatch.setattr(Resource, "period_ends", lambda self, wall_s: ((wall_s - began) // 1000 + 1) * 1000 + began)
