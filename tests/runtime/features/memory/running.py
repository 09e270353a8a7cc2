"""Makes an agent from handlers, and collects the outcomes of its tasks."""

from typing import Any

from tests.agents import new_agent
from tests.runtime.harness import Lab, run

from actonce.engine.context import Context
from actonce.model.agent import Agent


def agent_of(*bodies: Any) -> Agent:
    """Tasks "0", "1", ...: each does that with the memory and returns what that returns."""
    agent = new_agent("kevin")
    for number, body in enumerate(bodies):

        def make(body: Any) -> Any:
            async def handler(ctx: Context, payload: Any) -> Any:
                return body(ctx.memory)

            return handler

        agent.task(str(number), retries=0)(make(body))
    return agent


def outcomes(*bodies: Any, names: str = "a") -> list[tuple[bool, Any]]:
    """Each body is a task, one after the other, on whichever replica; its outcome."""

    async def scenario() -> list[tuple[bool, Any]]:
        lab = Lab(agent_of(*bodies), names)
        await lab.form()
        return [await lab.outcome(str(number)) for number in range(len(bodies))]

    return run(scenario)
