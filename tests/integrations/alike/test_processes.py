"""The rule for effects in doubt with real replicas, worker processes and threads."""

import threading
from pathlib import Path

import pytest
from tests.agents import new_agent
from tests.integrations.alike.frameworks import FRAMEWORKS, pydantic_ai
from tests.integrations.alike.handlers import insisting
from tests.integrations.boundaries import Mesh
from tests.integrations.local import outcome, running
from tests.integrations.model_server import ModelServer, say
from tests.marks import require

from actonce.integrations.effects import effect

LIBRARIES = ("langchain.agents", "agents.testing", "pydantic_ai")

pytestmark = [pytest.mark.slow, pytest.mark.preloads(*LIBRARIES)]


def test_neither_a_takeover_nor_a_worker_process_repeats_a_charge(tmp_path):
    for module in LIBRARIES:
        require(module)
    agent_file = Path(__file__).with_name("till_agent.py")
    with ModelServer(lambda request: say("")) as server, Mesh(agent_file, tmp_path, server) as mesh:
        for framework in FRAMEWORKS:
            turn = mesh.run("reply", framework.__name__, kill_at="charge", confirms="charged")
            assert turn == ("Paid.", {"charge": 1})
        assert mesh.run("in-a-worker", None, confirms="charged") == ("charged", {"charge": 1})


@pytest.mark.anyio
async def test_a_sync_tool_that_a_timeout_has_left_running_is_not_called_again(tmp_path):
    charges = []
    runs = []
    is_replayed = threading.Event()

    @effect
    def charge(euros: int) -> str:
        charges.append(euros)
        is_replayed.wait(3)  # outlasts the timeout
        return "charged"

    agent = new_agent("shop")

    @agent.task("reply", retries=0)
    async def reply(ctx, payload):
        runs.append(ctx.attempt)
        if len(runs) > 1:
            is_replayed.set()
        return await pydantic_ai(insisting(), [charge], tool_options={"timeout": 0.5})("Buy it.")

    async with running(agent, tmp_path) as replica:
        assert (await outcome(replica, "reply"), len(charges), len(runs) > 1) == ("Paid.", 1, True)
