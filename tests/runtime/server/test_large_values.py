"""Large values on real replicas: the Python API, HTTP, the CLI, and a kill."""

import hashlib
import json
import os
import subprocess

import httpx
import pytest
from tests.agents import new_agent
from tests.release.program import CURRENT
from tests.release.rig import FORMATS, Rig

from actonce import KeyReused, PayloadTooLarge, Replica
from actonce.core.settings import PAYLOAD_BYTES_MAX

LARGEST = PAYLOAD_BYTES_MAX - 5
"""Characters of the longest ASCII text."""


@pytest.mark.anyio
async def test_large_values_pass_through_the_api_http_and_webhooks(tmp_path):
    agent = new_agent("kevin")
    agent.webhook("events", kind="echo")

    @agent.task("echo")
    def echo(ctx, payload):
        return ctx.step("same", lambda: payload)

    photo = os.urandom(3_000_000)
    text = "é" * 1_000_000
    async with Replica(agent, name="a", data=tmp_path, listen="127.0.0.1:0", new=True) as replica:
        handle = await replica.submit("echo", photo, key="photo")
        assert await handle.result(60) == photo
        assert not (await replica.submit("echo", photo, key="photo")).new
        assert (await replica.explain(handle.id))["result"]["bytes"] == len(photo) + 5
        with pytest.raises(PayloadTooLarge, match="the limit is 33,554,432 bytes"):
            await replica.submit("echo", bytes(LARGEST + 1))
        with pytest.raises(KeyReused):
            await replica.submit("echo", photo[1:], key="photo")
        assert (await replica.status())["blobs"]["count"] == 1

        medium = await replica.submit("echo", "m" * 100_000, key="medium")
        assert (await replica.explain(medium.id))["payload"] == "m" * 100_000

        async with httpx.AsyncClient(base_url=f"http://{replica.address}", trust_env=False, timeout=60) as http:
            assert (await http.post("/submit", json={"kind": "echo", "key": "t", "payload": text})).status_code == 202
            assert (await http.get("/result/echo/t?wait=60")).json()["result"] == text
            assert (await http.get("/explain/echo/medium")).json()["payload"] == "m" * 100_000
            await medium.result(60)
            listed = {row["task"]: row["result"] for row in (await http.get("/tasks")).json()}
            assert listed["echo/medium"] == "m" * 100_000  # as in release 0.1.0
            assert listed["echo/t"].keys() == {"$blob", "bytes"}
            event = {"specversion": "1.0", "id": "1", "source": "s", "type": "t", "data": [1.5, {"a": 1}] * 20_000}
            headers = {"content-type": "application/cloudevents+json"}
            task = (await http.post("/hook/events", content=json.dumps(event), headers=headers)).json()["task"]
            assert (await replica.handle(task).result(60))["data"] == event["data"]
            assert (await http.post("/memory/notes", json={"value": text})).status_code == 200
            assert (await http.get("/memory/notes")).json()["value"] == (await replica.recall("notes"))["value"] == text
            assert (await http.post("/control", json={"mode": "run", "reason": text})).status_code == 413


AGENT = """
import asyncio, hashlib, os
from actonce import Agent

agent = Agent("large")

@agent.task("flip")
async def flip(ctx, text):
    def reverse():
        with open("steps", "a") as steps:
            steps.write(f"{os.getpid()}\\n")
        return text[::-1]

    flipped = await ctx.step("reverse", reverse)
    if not os.path.exists("killed"):
        open("killed", "w").close()
        os.kill(os.getpid(), 9)
    return flipped
"""


@pytest.mark.slow
def test_a_survivor_finishes_a_task_of_32_mib(tmp_path):
    text = (os.urandom(PAYLOAD_BYTES_MAX // 2).hex())[:LARGEST]
    with Rig(fixtures=FORMATS[0], folder=tmp_path) as rig:
        (tmp_path / "agent.py").write_text(AGENT)
        rig.start("a", "--new", "--preset=laptop")
        rig.start("b", "--preset=laptop", join="a")
        rig.start("c", "--preset=laptop", "--witness", join="ab")
        rig.until("three voters", lambda: len((rig.get("c", "/roster") or {}).get("voters", ())) == 3)
        rig.wait_for_route("/readyz")
        command = [*CURRENT.command, "submit", "flip", "-", "--key=k", f"--at=127.0.0.1:{rig.ports['a']}"]
        subprocess.run(command, input=json.dumps(text), text=True, env=CURRENT.environment(), timeout=90, check=True)
        killed = tmp_path / "killed"
        processes = dict(rig.processes)
        try:
            rig.processes.clear()  # or the rig takes the kill for a failure
            rig.until("the kill", lambda: any(process.poll() is not None for process in processes.values()))
        finally:
            rig.processes.update({name: process for name, process in processes.items() if process.poll() is None})
        assert killed.exists()
        (survivor,) = rig.processes.keys() - {"c"}
        answer = rig.outcome("flip/k")
        assert hashlib.sha256(answer["result"].encode()).digest() == hashlib.sha256(text[::-1].encode()).digest()
        assert len((tmp_path / "steps").read_text().split()) == 1
        stored = sum(path.stat().st_size for path in (tmp_path / survivor).rglob("*") if path.is_file())
        assert stored < 2.1 * PAYLOAD_BYTES_MAX
