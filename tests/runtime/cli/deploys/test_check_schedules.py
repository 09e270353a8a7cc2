"""`actonce check` names a kind that schedules need and the new code lacks."""

import asyncio
import json
import subprocess
import sys

import pytest
from tests.agents import new_agent

from actonce import Replica


@pytest.mark.slow
def test_the_check_fails_until_the_schedules_of_a_removed_kind_are_deleted(tmp_path):
    (tmp_path / "bot.py").write_text("from actonce import Agent\nagent = Agent('assistant')\n")
    agent = new_agent("assistant")

    @agent.task("remind")
    async def remind(ctx, text):
        return text

    async def check(replica):
        command = [sys.executable, "-m", "actonce", "check", "bot.py:agent", "--json", "--at", replica.address]
        done = await asyncio.to_thread(subprocess.run, command, cwd=tmp_path, stdout=subprocess.PIPE)
        return done.returncode, json.loads(done.stdout).get("unhandled_schedules")

    async def scenario():
        async with Replica(agent, name="a", data=tmp_path / "a", listen="127.0.0.1:0", new=True) as replica:
            await replica.schedule("pills", "remind", "Take your pills", every="1d")
            assert await check(replica) == (1, ["remind"])
            await replica.unschedule("pills")
            assert await check(replica) == (0, None)

    asyncio.run(scenario())
