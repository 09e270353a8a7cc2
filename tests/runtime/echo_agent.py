"""An agent whose only task returns its payload."""

from typing import Any

from tests.agents import new_agent

from actonce.engine.context import Context
from actonce.model.agent import Agent


def make_agent(name: str = "kevin") -> Agent:
    agent = new_agent(name)

    @agent.task("echo")
    async def echo(ctx: Context, payload: Any) -> Any:
        return payload

    return agent
