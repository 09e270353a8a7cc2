"""The examples for frameworks answer in both cells of a split, with their quotas."""

import runpy
from pathlib import Path

import pytest
from tests.integrations.model_server import ModelServer, say
from tests.integrations.openai_agents.responses_server import ResponsesServer
from tests.marks import require
from tests.real_cells import RealCells, moving

pytestmark = pytest.mark.slow

EXAMPLES = Path(__file__).parents[3] / "runtime/examples/integrations"
CASES = {
    "langgraph_editable": ("langchain_openai", "reply", lambda user: {"chat": user, "text": "hello", "messages": []}),
    "langgraph_mail": ("langchain_openai", "chat", lambda user: {"chat": user, "text": "hello"}),
    "openai_agents_support": ("agents", "chat", lambda user: {"user": user, "text": "hello"}),
    "pydantic_ai_support": ("pydantic_ai", "chat", lambda user: {"chat": user, "text": "hello"}),
    "web_bot": ("openai", "reply", lambda user: {"messages": [{"role": "user", "content": "hello"}]}),
}


@pytest.mark.parametrize("example", sorted(path.stem for path in EXAMPLES.glob("*.py")))
def test_an_example_works_in_cells(example, tmp_path, monkeypatch):
    library, kind, payload_of = CASES[example]
    require(library)
    monkeypatch.chdir(tmp_path)
    with (ResponsesServer if library == "agents" else ModelServer)(lambda request: say("Hello.")) as server:
        for name, value in (server.environment() | {"MODEL": "scripted"}).items():
            monkeypatch.setenv(name, value)
        with RealCells(lambda _: runpy.run_path(str(EXAMPLES / f"{example}.py"))["agent"], tmp_path) as cells:
            cells.split()
            for user in ("ada", moving(f"{kind}/")):
                options = {"conversation": user} if example == "web_bot" else {}
                assert cells.result(cells.home, kind, payload_of(user), **options) == "Hello."
