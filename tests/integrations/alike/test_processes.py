"""The rule for effects in doubt with real replicas, worker processes and threads."""

import threading
from pathlib import Path

import pytest
from tests.agents import new_agent
from tests.integrations.alike.frameworks import FRAMEWORKS, pydantic_ai
from tests.integrations.alike.handlers import insisting
from tests.integrations.boundaries import Mesh
from tests.integrations.local import outcome, running
from tests.integrations.model_server import WAIT_S, ModelServer, say
from tests.marks import require

import actonce
from actonce.integrations.effects import effect

LIBRARIES = ("langchain.agents", "agents.testing", "pydantic_ai")

pytestmark = [pytest.mark.slow, pytest.mark.preloads(*LIBRARIES)]


def test_neither_a_takeover_nor_a_worker_process_repeats_a_charge(tmp_path):
    for module in LIBRARIES:
        require(module)
    agent_file = Path(__file__).with_name("till_agent.py")
    with ModelServer(lambda request: say("")) as server, Mesh(agent_file, tmp_path, server) as mesh:
        for framework in FRAMEWORKS:
            assert mesh.run("reply", framework.__name__, kill_at="charge") == ("in doubt", {"charge": 1})
        assert [mesh.run("in-a-worker", names_it)[1] for names_it in (False, True)] == [{"charge": 1}, {"charge": 2}]


@pytest.mark.anyio
async def test_a_sync_tool_that_a_timeout_has_left_running_is_not_called_again(tmp_path):
    charges = []
    may_end = threading.Event()

    @effect
    def charge(euros: int) -> str:
        charges.append(euros)
        may_end.wait(WAIT_S)
        return "charged"

    agent = new_agent("shop", replay="exact", guard="available", on_doubt=None)

    @agent.task("reply", retries=0)
    async def reply(ctx, payload):
        try:
            await pydantic_ai(insisting(), [charge], tool_options={"timeout": 0.5})("Buy it.")
        except actonce.EffectInDoubt as error:
            return str(error)
        finally:
            may_end.set()

    async with running(agent, tmp_path) as replica:
        assert "is not called" in await outcome(replica, "reply")
    assert len(charges) <= 1  # on a busy machine the timeout may come before the call
