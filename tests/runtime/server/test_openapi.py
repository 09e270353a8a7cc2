"""`/openapi.json` is consistent, and a real replica answers as it says."""

import re
import subprocess
import sys

import anyio
import httpx
import pytest
from tests.agents import new_agent
from tests.marks import require

from actonce import CallableSink, Replica, SinkUnknown, TaskFailed
from actonce.core.http_protocol import http_token
from actonce.server.http.api import TABLE
from actonce.server.http.openapi import describe

SECRET = b"a secret that is long enough to be used"
CHECKS = "not_a_server_error,status_code_conformance,content_type_conformance,response_schema_conformance"
SELECTIONS = {
    "reads": ["--include-method", "GET", "--exclude-operation-id", "streamReminders"],  # which never ends
    "writes": ["--exclude-method", "GET", "--exclude-operation-id", "control"],
    "control": ["--include-operation-id", "control"],  # alone, because after a drain a submission gets 503
}
CONFIG = """
[[operations]]
include-operation-id = ["stream", "streamTurn"]  # each unknown task is awaited for two seconds
generation.max-examples = 3
phases.coverage.enabled = false

[[operations]]
include-operation-id = "getResult"
parameters."query.wait" = "0.01"

[phases.coverage]
unexpected-methods = []
"""


def test_every_reference_resolves_and_names_are_unique():
    document = describe(TABLE)
    for kind, name in re.findall(r"#/components/(\w+)/([\w.]+)", str(document)):
        assert name in document["components"][kind]
    names = [one["operationId"] for operations in document["paths"].values() for one in operations.values()]
    assert len(names) == len(set(names))


def make_agent():
    """Its tasks give every listing a row. The names are the examples of the description."""
    agent = new_agent("described")
    agent.quota("llm", 1000, "1m")
    agent.chat("reply", manage=True)
    agent.webhook("github", kind="reply", id_field="id")

    async def publish(body, key):
        if body == "lost":
            raise SinkUnknown("no answer")

    agent.sink("room", CallableSink(publish))

    @agent.task("reply")
    async def reply(ctx, payload):
        ctx.memory["notes"] = payload
        ctx.emit("hello")
        await ctx.post("room", "hello")

    @agent.task("chat", retries=0)
    async def chat(ctx, payload):
        ctx.conversation.list("history").append(payload)

    @agent.task("broken", retries=0)
    async def broken(ctx, payload):
        raise ValueError("broken")

    @agent.task("doubtful", on_doubt="skip")
    async def doubtful(ctx, payload):
        await ctx.post("room", "lost")

    @agent.task("approve")
    async def approve(ctx, payload):
        await ctx.wait_for("approval", timeout="1d")

    @agent.every("1h")
    async def hourly(ctx, payload):
        pass

    return agent


@pytest.mark.soak
@pytest.mark.anyio
@pytest.mark.parametrize("selection", SELECTIONS)
async def test_schemathesis_finds_no_server_error_and_no_undescribed_answer(selection, tmp_path):
    schemathesis = require("schemathesis")
    headers = {"Authorization": f"Bearer {http_token(SECRET)}"}
    async with (
        Replica(make_agent(), name="a", data=tmp_path / "a", listen="127.0.0.1:0", new=True, secret=SECRET) as replica,
        httpx.AsyncClient(base_url=f"http://{replica.address}", trust_env=False, timeout=60) as http,
    ):
        await replica.submit("approve", None, key="1")
        await (await replica.submit("reply", "hi", key="m-1")).result(60)
        await (await replica.submit("chat", "hi", conversation="ada")).result(60)
        await (await replica.submit("doubtful", None, key="1")).result(60)
        with pytest.raises(TaskFailed):
            await (await replica.submit("broken", None, key="1")).result(60)

        schema = schemathesis.openapi.from_dict((await http.get("/openapi.json")).json())
        schema.validate()
        await anyio.to_thread.run_sync(schemathesis_run, f"http://{replica.address}", headers, tmp_path, selection)
        assert (await http.get("/result/reply%2Fm-1", headers=headers)).status_code == 200


def schemathesis_run(url, headers, folder, selection):
    (folder / "schemathesis.toml").write_text(CONFIG)
    options = ["--checks", CHECKS, "--seed", "1", "--max-examples", "15", "--phases", "examples,coverage,fuzzing"]
    options += ["--suppress-health-check", "all", "--request-timeout", "120", "--generation-database", "none"]
    options += [word for name, value in headers.items() for word in ("--header", f"{name}: {value}")]
    command = [sys.executable, "-m", "schemathesis.cli", "run", f"{url}/openapi.json", *options, *SELECTIONS[selection]]
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=280, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
