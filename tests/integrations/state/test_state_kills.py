"""The state of a run on real replicas, of which the owner is killed in a tool, after that tool's effect."""

from pathlib import Path

import pytest
from tests.integrations.boundaries import Mesh
from tests.integrations.model_server import ModelServer
from tests.marks import require

pytestmark = [
    pytest.mark.slow,
    pytest.mark.preloads("actonce.integrations.openai_agents", "actonce.integrations.pydantic_ai"),
]


def test_another_process_gets_the_state(tmp_path):
    require("agents")
    require("pydantic_ai")
    app = Path(__file__).with_name("state_agent.py")
    with ModelServer(None) as server, Mesh(app, tmp_path, server) as mesh:
        for kind, framework in [("shop", "Pydantic"), ("shop", "OpenAI"), ("shop-in-worker", "Pydantic")]:
            result, counts = mesh.run(kind, framework, kill_at="ordered")
            assert result == [["bulb", "lamp"], 2], (kind, framework)
            assert counts == {"add lamp": 1, "add bulb": 1, "pay": 1, "ordered": 2}
