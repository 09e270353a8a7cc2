"""Runs the examples of the guides that need an extra."""

import pytest
from tests.docs.examples import load, run_tests, start
from tests.docs.pages import DOCS, blocks
from tests.integrations.model_server import NO_TELEMETRY
from tests.marks import require

from actonce import Client

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def offline(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("OPENAI_API_KEY", raising=False)
    for name, value in NO_TELEMETRY.items():
        monkeypatch.setenv(name, value)


def test_the_examples_of_langgraph_end_as_the_guide_says():
    require("langgraph")
    run_tests(load("langgraph"))


def test_the_quota_example_of_the_frameworks_continues_the_langgraph_guide():
    require("langgraph")
    example = load("langgraph")
    (code,) = (code for _, code in blocks(DOCS / "howto" / "frameworks.md") if "agent.quota" in code)
    exec(code, example)
    example["agent"].check()


def test_the_examples_of_pydantic_ai_end_as_the_guide_says():
    require("pydantic_ai")
    run_tests(load("pydantic-ai"))


def test_the_examples_of_openai_agents_end_as_the_guide_says():
    require("agents").set_tracing_disabled(True)
    run_tests(load("openai-agents"))


@pytest.mark.anyio
@pytest.mark.parametrize(
    ("guide", "library", "expected"),
    [("langgraph", "langgraph", ["hello", "Message 1"]), ("pydantic-ai", "pydantic_ai", ["hello"])],
)
async def test_a_web_process_reads_the_history(guide, library, expected):
    require(library)
    example = load(guide)
    async with start(example["agent"]) as replica, Client(replica.address) as client:
        await (await client.submit("chat", {"chat": "ada", "text": "hello"})).result(60)
        assert await example["texts"](client, "ada") == expected
