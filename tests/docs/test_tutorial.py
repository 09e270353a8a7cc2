"""Follows the tutorial with real processes. Only its ports and the placeholder PID are replaced."""

import asyncio
import json
import os
import re
import shlex
import signal
import sys
from collections.abc import AsyncIterator
from pathlib import Path

import httpx
import pytest
from tests.docs.pages import DOCS, blocks, commands

from actonce.lab.processes import free_port

pytestmark = [pytest.mark.anyio, pytest.mark.slow]

TUTORIAL = DOCS / "guide" / "tutorial.md"
SOURCE_ROOTS = [str(DOCS.parents[1] / name) for name in ("crdt", "transports", "runtime")]
FIRST_PORT = 7420
WAIT_S = 60


class Terminals:
    """The reader's terminals: one for `actonce dev`, and one for other commands."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self._dev: asyncio.subprocess.Process | None = None
        self.lines: list[str] = []
        """Output of all terminals, in order of arrival."""
        self._port = free_port(3)
        self._printed = asyncio.Event()
        self._processes: list[asyncio.subprocess.Process] = []
        self._readers: list[asyncio.Task[None]] = []

    def localized(self, text: str) -> str:
        return re.sub(r"(?<=127\.0\.0\.1:)\d+", lambda port: str(int(port[0]) - FIRST_PORT + self._port), text)

    async def enter(self, command: str) -> str:
        """Run a command and return its output. `actonce dev` keeps running, and Ctrl-C ends an earlier one."""
        words = shlex.split(self.localized(command))
        if is_dev := words[:2] == ["actonce", "dev"]:
            words += ["--port", str(self._port)]
            if self._dev is not None:
                self._dev.send_signal(signal.SIGINT)
                assert await asyncio.wait_for(self._dev.wait(), WAIT_S) == 0
        start = len(self.lines)
        process = await asyncio.create_subprocess_exec(
            *([sys.executable, "-m", *words] if words[0] == "actonce" else ["sh", "-c", command]),
            cwd=self.folder,
            env={**os.environ, "PYTHONPATH": os.pathsep.join(SOURCE_ROOTS), "ACTONCE_AT": f"127.0.0.1:{self._port}"},
            stdin=asyncio.subprocess.PIPE,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.STDOUT,
        )
        process.stdin.write(b"hello\n" if command == "actonce chat" else b"")
        process.stdin.close()
        self._processes.append(process)
        reader = asyncio.create_task(self._read(process))
        self._readers.append(reader)
        if is_dev:
            self._dev = process
            return await self.wait_for("dev | ready", start)
        async with asyncio.timeout(2 * WAIT_S):
            await reader
            status = await process.wait()
        output = "\n".join(self.lines[start:])
        assert status == 0, f"{command}\n{output}"
        return output

    async def wait_for(self, text: str, start: int = 0) -> str:
        try:
            async with asyncio.timeout(WAIT_S):
                while not (found := [line for line in self.lines[start:] if text in line]):
                    self._printed.clear()
                    await self._printed.wait()
        except TimeoutError:
            pytest.fail(f"{text!r} did not appear in:\n" + "\n".join(self.lines))
        return found[0]

    async def close(self) -> None:
        for process in self._processes:
            if process.returncode is None:
                process.kill()
            await process.wait()
        await asyncio.gather(*self._readers)

    async def _read(self, process: asyncio.subprocess.Process) -> None:
        assert process.stdout is not None
        async for line in process.stdout:
            self.lines.append(line.decode().rstrip())
            self._printed.set()


@pytest.fixture
async def terminals(tmp_path: Path) -> AsyncIterator[Terminals]:
    made = Terminals(tmp_path)
    yield made
    await made.close()


@pytest.mark.promise("The tutorial works as written")
async def test_the_tutorial_works_as_written(terminals: Terminals) -> None:
    shown = ""
    outputs = {}
    for language, block in blocks(TUTORIAL):
        if language == "python":
            with (terminals.folder / "bot.py").open("a") as bot:
                bot.write(f"{block}\n\n")
        elif language == "text":
            shown = await terminals.wait_for(block.strip())
        else:
            for command in commands(block):
                if "PID" in command:
                    pid = re.match(r"c +\| process (\d+) ", shown)[1]
                    await terminals.enter(command.replace("PID", pid))
                    await terminals.wait_for("c was killed by signal 9")
                else:
                    outputs[command.split()[1]] = await terminals.enter(command)

    assert "write/owls is done" in outputs["explain"]
    assert "You said: hello" in outputs["chat"]
    dashboard = terminals.localized(re.search(r"<(http://.*?)>", TUTORIAL.read_text(encoding="utf-8"))[1])
    await terminals.wait_for(f"dev | dashboard: {dashboard}")
    async with httpx.AsyncClient(trust_env=False, follow_redirects=True, timeout=WAIT_S) as client:
        assert (await client.get(dashboard)).headers["content-type"].startswith("text/html")
    calls = [line.partition("calls the model: ")[2] for line in terminals.lines if "calls the model" in line]
    assert calls == ["outline herons", "draft [outline herons]", "outline owls", *["draft [outline owls]"] * 2]
    articles = (terminals.folder / "articles.jsonl").read_text().splitlines()
    assert [json.loads(line)["body"]["text"] for line in articles] == [
        "[draft [outline herons]]",
        "[draft [outline owls]]",
    ]
