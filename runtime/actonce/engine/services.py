"""Between a handler and the engine: the handler's side asks, the engine answers when it can."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import TypeVar

from actonce.core.settings import Settings
from actonce.core.thread_bridge import ask, ask_unless, wait
from actonce.core.world import World
from actonce.features.effects.doubts import Doubts
from actonce.features.effects.endpoints import EndpointPools
from actonce.features.effects.outbox import Outbox
from actonce.features.memory.service import Memory
from actonce.features.quotas.service import Quotas
from actonce.features.sources.polls import Polls
from actonce.features.steps.service import Steps
from actonce.model.agent import Agent
from actonce.model.run import Gate, Run
from actonce.tasks.children import Children
from actonce.tasks.executor import Executor
from actonce.tasks.inbox import Inbox

Answer = TypeVar("Answer")


def unwatched(what: str, run: Run, label: str) -> None:
    """Nobody looks."""


@dataclass(frozen=True, slots=True)
class HandlerServices:
    """What the hands may use of a replica. From `outbox` to `polls`: touched only inside `ask` and `tell`; but for the
    pools of `quotas`, which are touched over there only. `memory` is read from anywhere.
    """

    world: World
    settings: Settings
    agent: Agent
    gate: Gate
    outbox: Outbox
    executor: Executor
    steps: Steps
    inbox: Inbox
    children: Children
    quotas: Quotas
    memory: Memory
    doubts: Doubts
    polls: Polls
    endpoints: EndpointPools = field(default_factory=EndpointPools)
    """The ways to the sinks. Over there only."""
    watch: Callable[[str, Run, str], None] = unwatched
    """Told over at the hands what becomes of a step: "step begun", "step ran", "step finished", with its label."""

    async def ask(self, call: Callable[[Callable[[Answer], None]], None]) -> Answer:
        """As `asking.ask`."""
        return await ask(self.world.runner, call)

    async def wait(self, call: Callable[[Callable[[], None]], None]) -> None:
        """The same for an answer without content."""
        await wait(self.world.runner, call)

    async def ask_unless(self, call: Callable[[Callable[[Answer], None]], Callable[[], None]]) -> Answer:
        """As `asking.ask_unless`."""
        return await ask_unless(self.world.runner, call)

    async def draw(self, cap_s: float) -> float:
        """Some time below `cap_s`, from the randomness of the replica, which belongs to the engine's thread."""

        def drawn(reply: Callable[[float], None]) -> None:
            reply(self.world.rng.uniform(0.0, cap_s))

        return await self.ask(drawn)

    def tell(self, call: Callable[[], None]) -> None:
        """Run `call` on the engine soon."""
        self.world.runner.engine(call)
