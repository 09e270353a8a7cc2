"""Runs the client guide on real processes. Only its addresses are replaced, by free ports."""

import asyncio
import contextlib
import os
import re
import runpy
import shlex
import signal
import subprocess
import sys
from collections import defaultdict

import httpx
import pytest
from tests.docs.pages import DOCS, blocks, commands
from tests.processes import Replicas
from tests.release.program import CURRENT

from actonce import SyncClient
from actonce.lab.processes import free_port

pytestmark = pytest.mark.slow
WAIT_S = 90
REQUESTS = 60
DEV = {"a": "127.0.0.1:7420", "b": "127.0.0.1:7421", "c": "127.0.0.1:7422"}
JOIN = ",".join(DEV.values())


class Guide:
    def __init__(self, replicas):
        found = blocks(DOCS / "howto" / "client.md")
        self.programs = [block for language, block in found if language == "python"]
        self.commands = [line for language, block in found if language == "console" for line in commands(block)]
        self.replicas = replicas
        self.addresses = defaultdict(lambda: f"127.0.0.1:{free_port()}")

    def program(self, text):
        return next(program for program in self.programs if text in program)

    def command(self, prefix):
        return shlex.split(next(line for line in self.commands if line.startswith(prefix)))

    def localized(self, text):
        return re.sub(r"127\.0\.0\.1:74\d\d", lambda found: self.addresses[found[0]], text)

    def save(self, name, program):
        file = self.replicas.folder / name
        file.write_text(self.localized(program))
        return str(file)

    def start_replicas(self):
        """The replicas of `actonce dev`, as processes that a test can kill by name."""
        self.save("bot.py", self.programs[0])
        for name, address in DEV.items():
            line = f"run bot.py:agent --name {name} --listen {address} --bootstrap-expect 3 --join {JOIN}"
            self.replicas.run(self.localized(line).split(), waits=False)
        for name in self.replicas.processes:
            self.replicas.until_started(name)


@pytest.fixture
def replicas(tmp_path):
    with Replicas(tmp_path) as replicas:
        yield replicas


def test_the_script_needs_no_particular_replica(replicas, capsys):
    guide = Guide(replicas)
    guide.start_replicas()
    script = guide.save("script.py", guide.program("with SyncClient"))
    runpy.run_path(script)
    replicas.kill("a")
    runpy.run_path(script)
    assert capsys.readouterr().out == "You said: hello\n" * 2
    with SyncClient(replicas.addresses.values()) as client:
        assert not client.submit("reply", "hello", key="message-1").new


@contextlib.contextmanager
def uvicorn(words, folder):
    """Yields the server's URL once all of its workers are up."""
    command = [sys.executable, "-m", *("0" if word == "8000" else word for word in words), "--no-access-log"]
    with subprocess.Popen(
        command, cwd=folder, env=CURRENT.environment(), stderr=subprocess.PIPE, text=True, start_new_session=True
    ) as server:
        try:
            log = ""
            while log.count("Application startup complete") < 4:
                line = server.stderr.readline()
                assert line, log
                assert "Traceback" not in line, log
                log += line
            yield re.search(r"running on (http://\S+)", log)[1]
        finally:
            os.killpg(server.pid, signal.SIGKILL)


@pytest.mark.anyio
async def test_four_workers_answer_every_request_while_a_replica_is_killed(replicas):
    guide = Guide(replicas)
    guide.start_replicas()
    guide.save("app.py", guide.program("from fastapi"))
    _, _, method, url = guide.command("curl")

    async def send(number):
        async with at_once:
            response = await http.put(f"/messages/m-{number}", params={"text": number})
        if number == REQUESTS // 4:
            replicas.kill("a")
        return response.json()

    at_once = asyncio.Semaphore(12)
    with uvicorn(guide.command("uvicorn"), replicas.folder) as base_url:
        limits = httpx.Limits(max_keepalive_connections=0)  # each request may reach another worker
        async with httpx.AsyncClient(base_url=base_url, trust_env=False, timeout=WAIT_S, limits=limits) as http:
            assert (await http.request(method, url.removeprefix("http://127.0.0.1:8000"))).json() == "You said: hello"
            answers = await asyncio.gather(*map(send, range(REQUESTS)))
            assert (await http.put("/messages/m-0", params={"text": "other"})).status_code == 422
    assert answers == [f"You said: {number}" for number in range(REQUESTS)]
    with SyncClient(replicas.addresses.values()) as client:
        status = client.status()
    assert sum(status["tasks"].values()) == REQUESTS + 1
    assert [peer["name"] for peer in status["replicas"] if peer.get("linked")] in (["b"], ["c"]), "the survivors parted"
