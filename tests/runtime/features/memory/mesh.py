"""A simulated mesh whose tasks run any function of `ctx.memory`, with archiving at will."""

from collections.abc import Callable
from itertools import count
from typing import Any

from tests.agents import new_agent
from tests.runtime.harness import Lab

from actonce.core.settings import EAGER_ARCHIVE, Settings
from actonce.engine.context import Context
from actonce.features.memory.api import MemoryView
from actonce.features.memory.transaction import Transaction
from actonce.model.agent import Agent
from actonce.model.run import Run
from actonce_crdt import MemoryRecord

Body = Callable[[MemoryView], Any]


def view_of(engine, run):
    """The memory that a handler would get in this run."""
    return MemoryView(Transaction(memory=engine.memory, run=run, wall=engine.world.wall, agent=Agent("view")), run)


class MemoryLab(Lab):
    def __init__(
        self, names: str = "a", settings: Settings = EAGER_ARCHIVE, agent: Agent | None = None, **options
    ) -> None:
        self.agent = agent or new_agent("kevin", guard="available")  # both sides of a split write
        self._bodies: list[Body] = []
        self._keys = count()

        @self.agent.task("do", retries=0, **options)
        async def do(ctx: Context, number: int) -> Any:
            return self._bodies[number](ctx.memory)

        super().__init__(self.agent, names, settings)

    async def do(self, body: Body, name: str = "a") -> Any:
        """Run `body` as a task, and return its result."""
        self._bodies.append(body)
        ok, result = await self.outcome("do", len(self._bodies) - 1, key=str(next(self._keys)), name=name)
        assert ok, result
        return result

    def view(self, name: str = "a") -> MemoryView:
        """Memory as a handler on this replica would see it. Its writes go nowhere."""
        engine = self.engine(name)
        run = Run("do/view", self.agent.tasks["do"], b"", epoch=1, attempt=1, claimed_at=0.0)
        return view_of(engine, run)

    async def archived(self, *names: str) -> None:
        """Run empty tasks until no memory is left in the documents of these replicas, or of all."""
        for _ in range(100):
            engines = [self.engine(name) for name in names] or self.live()
            if not any(isinstance(one, MemoryRecord) for e in engines for one in e.ledger.state.all_joined()):
                await self.sure(lambda: not any(engine.ledger.archive.has_uncommitted for engine in self.live()))
                return
            await self.do(lambda memory: None, engines[0].me.name)
            await self.lapse(0.3)
        raise AssertionError("memory stays in the document")

    def rows(self, name: str = "a") -> list[str]:
        """The keys of the memory rows on a replica's disk."""
        return [row.key for row in self.engine(name).ledger.archive.rows_between("m", "n")]

    def split(self, *sides: str) -> None:
        for side in sides:
            for one in side:
                for other in set(self.names) - set(side):
                    self.cut(one, other)

    def join(self, names: str) -> None:
        for one in names:
            for other in set(names) - {one}:
                self.uncut(one, other)

    async def healed(self) -> None:
        self.join(self.names)
        await self.lapse(3.0)
        assert await self.until(self.converged, 30.0), "not converged"
        assert self.failures == []
