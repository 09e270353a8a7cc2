"""Runs the opening example of each how-to guide. Only its addresses are replaced, by free ports."""

import asyncio
import json
import runpy
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import httpx
import pytest
from tests.docs.examples import command, start
from tests.docs.pages import DOCS, blocks
from tests.integrations.model_server import ModelServer, say
from tests.marks import require
from tests.processes import Replicas, Terminal
from tests.release.program import CURRENT

from actonce import Agent, Replica
from actonce.lab.demo.feed import Feed
from actonce.testing import Harness

GUIDES = DOCS / "howto"
WAIT_S = 60

RESULTS: dict[str, object] = {
    "chat-bot": "You said: hello",
    "conversations": ["tea"],
    "cpu-bound": ["3", "12"],
    "erasure": "Noted.",
    "hooks": 6,
    "memory": "Welcome",
    "quotas": "[hello]",
    "retries": "fetched news in attempt 2",
    "sinks": 1,
    "steps": "[summarize [notes on herons] [notes on owls]]",
    "streaming": "All about herons",
    "tasks": ["All about herons", "All about owls"],
    "tracing": "[herons]",
    "typed-values": "0.30 by Friday",
}
"""Guide -> result of its first `actonce submit` command."""

NEEDS_EXTRA = {
    "agent-loop",
    "mcp-tools",
    "bring-your-agent",
    "channels",
    "frameworks",
    "langgraph",
    "openai-agents",
    "pydantic-ai",
    "several-agents",
    "typed-answers",
}
"""Slow tests, which have the libraries, run the examples of these guides."""


@pytest.fixture(autouse=True)
def empty_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("OPENAI_API_KEY", raising=False)


def load(guide: str, feed_url: str = "http://127.0.0.1:7430", *, index: int = 0) -> dict[str, Any]:
    """Execute the guide's first Python block, or the one at `index`, and return its globals."""
    code = [block for language, block in blocks(GUIDES / f"{guide}.md") if language == "python"][index]
    if "import FastAPI" in code:
        pytest.importorskip("fastapi")
    if "from openai import" in code:
        pytest.importorskip("openai")
    file = Path("example.py")
    file.write_text(code.replace("127.0.0.1:7421", "127.0.0.1:0").replace("http://127.0.0.1:7430", feed_url))
    return runpy.run_path(str(file))


async def submit(guide: str, agent: Agent) -> Any:
    words = command(guide, "actonce submit")
    async with start(agent) as replica:
        handle = await replica.submit(words[2], json.loads(words[3]), key=words[words.index("--key") + 1])
        return await handle.result(WAIT_S)


def slow_if_it_opens_with_openai(guide: str) -> Any:
    """The quick tests run without that package."""
    opening = blocks(GUIDES / f"{guide}.md")[0][1]
    return pytest.param(guide, marks=pytest.mark.slow if "from openai import" in opening else ())


@pytest.mark.parametrize(
    "guide", list(map(slow_if_it_opens_with_openai, sorted({page.stem for page in GUIDES.glob("*.md")} - NEEDS_EXTRA)))
)
def test_the_opening_example_declares_a_valid_agent(guide: str) -> None:
    language, _ = blocks(GUIDES / f"{guide}.md")[0]
    if language != "python":
        pytest.skip("the guide opens with commands")
    agent = load(guide)["agent"]
    agent.check()
    assert agent.tasks


def test_the_matrix_example_declares_a_valid_agent(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("MATRIX_HOMESERVER", "http://127.0.0.1:8008")  # The example is loaded, never started.
    monkeypatch.setenv("MATRIX_TOKEN", "token")
    agent = load("channels", index=-1)["agent"]
    agent.check()
    assert list(agent.tasks) == ["matrix"]


@pytest.mark.slow
@pytest.mark.anyio
@pytest.mark.parametrize("guide", RESULTS)
async def test_the_submitted_task_succeeds(guide: str) -> None:
    assert await submit(guide, load(guide)["agent"]) == RESULTS[guide]


@pytest.mark.slow
def test_the_chat_bot_gives_a_model_the_history_of_the_terminal_chat(tmp_path: Path) -> None:
    require("openai")
    (_, code), (_, variables), *_ = blocks(GUIDES / "chat-bot.md")
    Path("bot.py").write_text(code)
    Path(".env").write_text(variables)
    model = ModelServer(lambda request: say(f"I have read {len(request['messages'])}."))
    with model, Replicas(tmp_path, **model.environment()) as replicas:
        replicas.run([*command("chat-bot", "actonce run")[1:], "--listen=127.0.0.1:0"])
        with Terminal(tmp_path, "chat", "--at", replicas.addresses["a"]) as terminal:
            terminal.enter("hello")
            terminal.expect("I have read 1")
            terminal.enter("again")
            terminal.expect("I have read 3")


@pytest.mark.anyio
async def test_the_effect_reaches_the_feed() -> None:
    bodies: list[object] = []
    async with Feed(on_post=lambda post: bodies.append(post.body)) as feed:
        assert await submit("effects", load("effects", feed.url)["agent"]) is not None
    assert bodies == [{"text": "hello"}]


@pytest.mark.anyio
async def test_the_signal_approves_the_refund() -> None:
    _, _, kind, payload, _, key = command("waiting", "actonce submit")
    _, _, task, name, value = command("waiting", "actonce signal")
    async with start(load("waiting")["agent"]) as replica:
        handle = await replica.submit(kind, json.loads(payload), key=key)
        await replica.handle(task).signal(name, json.loads(value))
        assert await handle.result(WAIT_S) == "refunded"


@pytest.mark.slow
def test_the_successor_goes_on_with_the_loop_once() -> None:
    example = load("waiting", index=-1)
    fetch_news = example["fetch_news"]
    fetched = []

    async def fetch(cursor: int) -> Any:
        fetched.append(cursor)
        return await fetch_news(cursor)

    fetch_news.__globals__["fetch_news"] = fetch
    with Harness(example["agent"], timeout=None) as bot:
        first = bot.submit("watch", {"cursor": 0})
        bot.skip("50.5h")
        bot.crash()
        bot.skip("51h")
        second = bot.task(first.result())
        assert {task.id for task in bot.tasks("watch")} == {first.id, second.id, second.result()}
    assert fetched == list(range(102))


def test_the_custom_sink_finds_only_what_it_published() -> None:
    example = load("sinks")
    receipt = example["publish"]({"text": "hello"}, "note/1/#1")
    assert example["lookup"]("note/1/#1") == receipt
    assert example["lookup"]("note/2/#1") is None


@pytest.mark.anyio
async def test_the_poll_creates_tasks() -> None:
    async with start(load("sources")["agent"]) as replica:
        assert await replica.handle("ticket/1").result(WAIT_S) == "Working on: No coffee"


@pytest.mark.anyio
async def test_the_webhook_accepts_the_curl_command() -> None:
    words = command("webhooks", "curl")
    headers = dict(words[index + 1].split(": ") for index, word in enumerate(words) if word == "-H")
    async with start(load("webhooks")["agent"]) as replica, httpx.AsyncClient(trust_env=False) as client:
        url = words[1].replace("127.0.0.1:7420", replica.address)
        response = await client.post(url, headers=headers, content=words[words.index("-d") + 1], timeout=WAIT_S)
        assert response.status_code == 202
        assert await replica.handle("order/1").result(WAIT_S) == "Packing seeds"


def test_the_embedded_replica_prints_its_result(capsys: pytest.CaptureFixture[str]) -> None:
    load("embedding")
    assert capsys.readouterr().out == "You said: hello\n"


@pytest.mark.slow
def test_the_example_tests_pass() -> None:
    agent, *tests = (block for language, block in blocks(GUIDES / "testing.md") if language == "python")
    Path("bot.py").write_text(agent)
    Path("test_bot.py").write_text("\n\n".join(tests))
    environment = CURRENT.environment(PYTEST_DISABLE_PLUGIN_AUTOLOAD="1", PYTEST_PLUGINS="actonce.pytest_plugin")
    words = [sys.executable, "-m", *command("testing", "pytest"), "-Werror"]
    done = subprocess.run(words, env=environment, capture_output=True, text=True, timeout=WAIT_S * 4)
    assert f" {''.join(tests).count('def test_')} passed" in done.stdout, done.stdout + done.stderr
    assert done.returncode == 0


def test_the_fastapi_app_with_an_embedded_replica_answers_the_curl_command(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "bot", SimpleNamespace(agent=load("client")["agent"]))
    app = load("embedding", index=3)["app"]
    _, _, method, url = command("client", "curl")

    async def request() -> httpx.Response:
        transport = httpx.ASGITransport(app)  # In process: no socket is opened for the URL.
        async with Replica(sys.modules["bot"].agent, name="a", data="data-a", listen="127.0.0.1:0", new=True) as first:
            await first.settled()
        async with app.router.lifespan_context(app), httpx.AsyncClient(transport=transport) as client:
            return await client.request(method, url)

    assert asyncio.run(request()).json() == "You said: hello"


@pytest.mark.slow
@pytest.mark.anyio
async def test_the_openai_client_gets_a_refund(capsys, monkeypatch) -> None:
    require("openai")
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    _, code = blocks(GUIDES / "chat-ui.md")[2]
    async with start(load("chat-ui")["agent"]) as replica:
        await asyncio.to_thread(exec, code.replace("127.0.0.1:7420", replica.address), {})
    lines = capsys.readouterr().out.splitlines()
    assert (*lines[:2], lines[-1]) == ("You said: hello", "Refund 40 euros?", "Refunded.")
