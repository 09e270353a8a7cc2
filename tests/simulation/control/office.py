"""Replicas whose handlers talk, for tests of orders."""

from __future__ import annotations

from collections.abc import Callable

from tests.runtime.harness import Lab
from tests.simulation.control.planted_control import SETTINGS, make_agent

from actonce.core.control_commands import Ordered
from actonce.core.settings import Settings
from actonce.model.agent import Agent
from actonce.sim import ordering
from actonce.sim.cluster import Cluster
from actonce.sim.feed import Feed
from actonce.sim.work_checkers import LIVENESS, SAFETY
from actonce.sim.world import SimWorld
from actonce.tasks.control_state import Target

AGENT = Target()


class Office(Lab):
    """Replicas that talk."""

    def __init__(
        self,
        seed: int,
        names: str,
        settings: Settings = SETTINGS,
        agent: Callable[[SimWorld, Feed], Agent] = make_agent,
    ) -> None:
        super().__init__(agent, names, settings, seed, roster=tuple(names))
        self.answers: list[Ordered] = []

    async def form(self) -> None:
        await self.meet()
        assert await self.until(lambda: all(e.electorate.votes for e in self.live()), 10.0)

    def talk(self, count: int, work_s: float = 0.3, kind: str = "talks", start: int = 0) -> None:
        names = sorted(self.nodes)
        for number in range(start, start + count):
            self.submit(names[number % len(names)], kind, {"work_s": work_s}, f"k{number}")

    def order(self, name: str, mode: str, target: Target = AGENT) -> None:
        self.engine(name).control.issue(target, mode, "", self.answers.append)

    async def answered(self, timeout_s: float = 5.0) -> Ordered:
        count = len(self.answers)
        assert await self.until(lambda: len(self.answers) > count or count > 0, timeout_s)
        return self.answers.pop()

    def begins(self) -> list[tuple[str, str]]:
        return [(str(event.facts[0]), str(event.facts[1])) for event in self.history.of("begin")]

    def publishes(self) -> int:
        return sum(1 for _ in self.history.of("publish"))


def broken(cluster: Cluster) -> list[str]:
    return [text for checker in (*SAFETY, *ordering.SAFETY, *LIVENESS) for text in checker(cluster)]
