"""Runs commands against a replica in the test's own process."""

import json
from dataclasses import dataclass
from typing import Any

import anyio.lowlevel
import anyio.to_thread
from click.testing import CliRunner, Result
from tests.agents import new_agent

from actonce import Agent, CallableSink, Context, Replica
from actonce.cli.main import commands
from actonce.core.errors import SinkUnknown

WAIT_S = 30.0


@dataclass
class Asked:
    """A running replica and the command line that asks it."""

    replica: Replica

    async def __call__(self, *arguments: str, stdin: str | None = None, at: str | None = None) -> Result:
        env = {"ACTONCE_AT": at or self.replica.address}
        return await anyio.to_thread.run_sync(lambda: CliRunner().invoke(commands, arguments, input=stdin, env=env))

    async def json(self, *arguments: str, **options: Any) -> Any:
        result = await self(*arguments, "--json", **options)
        assert result.exit_code == 0, result.output
        return json.loads(result.stdout)


def make_agent() -> Agent:
    agent = new_agent("kevin")

    @agent.task("echo")
    async def echo(ctx: Context, value: Any) -> Any:
        return value

    agent.quota("llm", 60, "1m", cents=(10, "day"), adaptive=True)

    @agent.task("spend")
    async def spend(ctx: Context, cents: int) -> None:
        async with ctx.quota("llm", cents=cents) as one:
            one.answered(429, {"Retry-After": "30"})
            one.used(cents=cents)

    async def lost(body: Any, key: str) -> None:
        raise SinkUnknown("lost")

    agent.sink("room", CallableSink(lost, publish_timeout_s=0.1))

    @agent.task("tell")
    async def tell(ctx: Context, value: Any) -> Any:
        return await ctx.post("room", value)

    @agent.task("fail", retries=0)
    async def fail(ctx: Context, value: Any) -> None:
        raise RuntimeError("no luck")

    return agent
