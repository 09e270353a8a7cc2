"""What all adapters share: the effect marker, metering, the error for a missing extra, and the public API."""

import ast
import asyncio
import inspect
from collections import Counter
from pathlib import Path

import httpx
import pytest
from tests.agents import new_agent
from tests.integrations.boundaries import Mesh
from tests.integrations.local import outcome, running
from tests.integrations.model_server import WAIT_S, ModelServer, say
from tests.marks import first_is_quick

import actonce
from actonce.features.quotas.pool import Pool
from actonce.features.steps.token_counts import TokenCounts
from actonce.integrations.effects import CONFIRMED, effect, is_effect, tool_call
from actonce.integrations.extras import needs_extra
from actonce.integrations.metering import Meter
from actonce.testing import Harness

INTEGRATIONS = Path(actonce.__file__).parent / "integrations"
PRIVATE_ATTRIBUTES = {"_services", "_run", "_steps", "_context", "_sync", "_effects", "_waits", "_transaction", "_pool"}

ADAPTER_API = "actonce.engine.handler.adapter_api"


def private_uses(source):
    """Imports of Actonce beyond its exports and `adapter_api`, and reads of the private attributes of a context."""
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Import):
            names = [alias.name for alias in node.names]
        elif isinstance(node, ast.ImportFrom):
            names = [f"{'.' * node.level}{node.module}.{alias.name}" for alias in node.names]
        elif isinstance(node, ast.Attribute) and ast.unparse(node.value) == "actonce":
            names = [f"actonce.{node.attr}"]
        else:
            names = []
        for name in names:
            is_public = name in ("actonce", ADAPTER_API) or name.removeprefix("actonce.") in actonce.__all__
            if name.startswith(("actonce", ".")) and not is_public and not name.startswith("actonce.integrations."):
                yield name
        if isinstance(node, ast.Attribute) and node.attr in PRIVATE_ATTRIBUTES and ast.unparse(node.value) != "self":
            yield ast.unparse(node)


def test_integrations_use_only_the_public_api_and_the_adapter_api():
    found = {path.name: list(private_uses(path.read_text())) for path in INTEGRATIONS.rglob("*.py")}
    assert "effects.py" in found
    assert {name: uses for name, uses in found.items() if uses} == {}


@pytest.mark.parametrize(
    "source",
    [
        "from actonce.core.errors import ConfigError",
        "import actonce_crdt",
        "from ..core import naming",
        "actonce.engine",
        "ctx._steps",
    ],
)
def test_a_private_use_is_found(source):
    assert list(private_uses(source))


def test_a_missing_extra_names_the_install_command():
    with pytest.raises(ModuleNotFoundError, match=r"pip install '\.\[tea\]'"), needs_extra("tea"):
        __import__("a_library_that_is_not_installed")


def test_the_marker_keeps_the_function_and_works_outside_a_task():
    def send(to: str, copies: int = 1) -> str:
        """Send it."""
        return to * copies

    marked = effect(on_doubt="skip")(send)
    assert marked("a", copies=2) == "aa"
    assert inspect.signature(marked) == inspect.signature(send)
    assert marked.__doc__ == send.__doc__
    assert is_effect(marked)
    assert not is_effect(send)


def test_misuse_of_the_marker_is_refused_where_it_is_declared():
    with pytest.raises(actonce.ConfigError, match="below the framework's decorator"):
        effect(object())
    with pytest.raises(actonce.ConfigError, match="generator"):
        effect(lambda: (yield))
    with pytest.raises(actonce.ConfigError, match="on_doubt"):
        effect(on_doubt="never")(print)


@pytest.mark.anyio
@pytest.mark.parametrize("where", first_is_quick(["loop", "thread", "sync handler", "own loop"]))
async def test_a_marked_function_runs_once_wherever_it_is_called(where, tmp_path):
    agent = new_agent("tools")
    keys = []

    @effect(name="send")
    def send():
        keys.append(actonce.idempotency_key())
        return len(keys)

    @effect(name="send")
    async def send_async():
        return send.__wrapped__()

    async def async_handler(ctx, payload):
        with tool_call("call"):
            sent = [await (send_async() if where == "loop" else asyncio.to_thread(send)) for _ in range(2)]
        assert ctx.attempt == 2
        return sent

    def sync_handler(ctx, payload):
        with tool_call("call"):
            sent = [asyncio.run(send_async()) if where == "own loop" else send() for _ in range(2)]
        assert ctx.attempt == 2
        return sent

    agent.task("work", retries=1)(async_handler if where in ("loop", "thread") else sync_handler)
    async with running(agent, tmp_path) as replica:
        assert await outcome(replica, "work", key="k") == [1, 2]
    assert keys == ["tools/work/k/send:call#0", "tools/work/k/send:call#2#0"]


@pytest.mark.parametrize(
    ("of_kind", "of_tool", "outcome_and_calls"),
    [
        ("skip", None, (None, 1)),
        ("repeat", None, ("paged", 2)),
        ("skip", "repeat", ("paged", 2)),
        ("repeat", "skip", (None, 1)),
    ],
)
def test_a_marked_tool_has_the_on_doubt_of_its_kind_unless_it_names_one(of_kind, of_tool, outcome_and_calls):
    agent = new_agent("tools")
    keys = []

    @effect(on_doubt=of_tool)
    async def page() -> str:
        keys.append(actonce.idempotency_key())
        if len(keys) == 1:
            raise ConnectionResetError
        return "paged"

    @agent.task("alert", retries=0, on_doubt=of_kind)
    async def alert(ctx, payload):
        with tool_call("call"):
            return await page()

    with Harness(agent) as bot:
        assert (bot.submit("alert", key="k").result(within="1h"), len(keys)) == outcome_and_calls
    assert set(keys) == {"tools/alert/k/page:call#0"}


@pytest.mark.anyio
async def test_from_thread_refuses_to_block_the_event_loop(tmp_path):
    agent = new_agent("tools")

    @agent.task("work", retries=0)
    async def work(ctx, payload):
        ctx.from_thread(asyncio.sleep, 0)

    async with running(agent, tmp_path) as replica:
        with pytest.raises(actonce.TaskFailed, match="would block the event loop"):
            await outcome(replica, "work")


@pytest.mark.anyio
@pytest.mark.parametrize("is_sync", [False, True])
async def test_each_retry_is_charged_and_the_usage_corrects_the_estimate(is_sync, tmp_path, monkeypatch):
    agent = new_agent("tools")
    agent.quota("llm", 100, "1m", tokens=5000)
    statuses = iter([500, 500, 200, 200])
    transport = httpx.MockTransport(lambda request: httpx.Response(next(statuses)))
    charges = []
    finish = Pool.finish

    def record(pool, reserved, used, **options):
        units = [one.unit for one in pool.spec.resources]
        charges.append((reserved[units.index("tokens")], used[units.index("tokens")], used[units.index("requests")]))
        finish(pool, reserved, used, **options)

    monkeypatch.setattr(Pool, "finish", record)

    async def async_handler(ctx, payload):
        async with httpx.AsyncClient(transport=transport) as client, Meter("llm", prompt_chars=400) as meter:
            for _ in range(4):
                await client.post("http://127.0.0.1/", json={})
            meter.used(TokenCounts(input_tokens=70, cached_tokens=0, output_tokens=30))

    def sync_handler(ctx, payload):
        with httpx.Client(transport=transport) as client, Meter("llm", prompt_chars=400) as meter:
            for _ in range(4):
                client.post("http://127.0.0.1/", json={})
            meter.used(TokenCounts(input_tokens=70, cached_tokens=0, output_tokens=30))

    agent.task("ask", retries=0)(sync_handler if is_sync else async_handler)
    async with running(agent, tmp_path) as replica:
        await outcome(replica, "ask")
    assert charges == [(600, 0, 1), (600, 0, 1), (600, 100, 1)]


@pytest.mark.slow
def test_a_kill_in_a_marked_function_does_not_repeat_it(tmp_path):
    agent_file = Path(__file__).with_name("plain_agent.py")
    with ModelServer(lambda request: say("Hello.")) as server, Mesh(agent_file, tmp_path, server) as mesh:
        once = Counter(["model 1", "mail", "log"])
        handle = mesh.submit("chat", "Hi", kill_at="mail")
        mesh.confirm()
        assert (handle.result(WAIT_S), server.counts()) == (["Hello.", CONFIRMED], once)
        assert mesh.run("chat", "Hi", kill_at="log") == (["Hello.", "sent"], once + Counter(["log"]))


@pytest.mark.anyio
async def test_has_step_finds_the_results_of_earlier_attempts(tmp_path):
    agent = new_agent("tools")
    found = []

    @agent.task("work", retries=1)
    async def work(ctx, payload):
        found.append([await ctx.has_step(actonce.Step("load", key=key)) for key in "ab"])
        with ctx.skippable("the block"):
            await ctx.step(actonce.Step("load", key="a"), int)
            with pytest.raises(actonce.ConfigError, match="needs a key in the block"):
                ctx.step("load", int)
        assert ctx.attempt == 2

    async with running(agent, tmp_path) as replica:
        await outcome(replica, "work")
    assert found == [[False, False], [True, False]]
