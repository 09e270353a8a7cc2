"""Follows the tutorial with real processes. Only its ports and the placeholder PID are replaced."""

import asyncio
import json
import os
import re
import shlex
import signal
import socket
import sys
from collections.abc import AsyncIterator
from contextlib import ExitStack
from pathlib import Path

import pytest
from tests.docs.pages import DOCS, blocks, commands

pytestmark = [pytest.mark.anyio, pytest.mark.slow]

TUTORIAL = DOCS / "tutorial.md"
SOURCE_ROOTS = [str(DOCS.parents[1] / name) for name in ("crdt", "transports", "runtime")]
PORTS = ("7421", "7422", "7423")
WAIT_S = 60


def free_ports() -> dict[str, str]:
    with ExitStack() as stack:
        sockets = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in PORTS]
        return {port: str(one.getsockname()[1]) for port, one in zip(PORTS, sockets, strict=True)}


class Terminals:
    """The reader's terminals: one for each replica, and one for other commands."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.replicas: dict[str, asyncio.subprocess.Process] = {}
        self.lines: list[str] = []
        """Output of all terminals, in order of arrival."""
        self._ports = free_ports()
        self._printed = asyncio.Event()
        self._processes: list[asyncio.subprocess.Process] = []
        self._readers: list[asyncio.Task[None]] = []

    async def enter(self, command: str) -> str:
        """Run a command and return its output. A replica keeps running, and is awaited until it has joined."""
        command = re.sub(r"(?<=127\.0\.0\.1:)\d+", lambda port: self._ports[port[0]], command)
        words = shlex.split(command)
        start = len(self.lines)
        process = await asyncio.create_subprocess_exec(
            *([sys.executable, "-m", *words] if words[0] == "actonce" else ["sh", "-c", command]),
            cwd=self.folder,
            env={**os.environ, "PYTHONPATH": os.pathsep.join(SOURCE_ROOTS)},
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.STDOUT,
        )
        self._processes.append(process)
        reader = asyncio.create_task(self._read(process))
        self._readers.append(reader)
        if words[:2] == ["actonce", "run"]:
            name = words[words.index("--name") + 1]
            self.replicas[name] = process
            return await self.wait_for(f"{name}: view ", start)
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


async def test_the_tutorial_works_as_written(terminals: Terminals) -> None:
    shown = ""
    output = ""
    for language, block in blocks(TUTORIAL):
        if language == "python":
            (terminals.folder / "writer.py").write_text(block)
        elif language == "text":
            shown = await terminals.wait_for(block.strip())
        else:
            for command in commands(block):
                if "PID" in command:
                    victim = terminals.replicas["c"]
                    assert shown.startswith(f"process {victim.pid} ")
                    await terminals.enter(command.replace("PID", str(victim.pid)))
                    assert await victim.wait() == -signal.SIGKILL
                else:
                    output = await terminals.enter(command)

    assert "write/owls is done" in output
    calls = [line.partition("calls the model: ")[2] for line in terminals.lines if "calls the model" in line]
    assert calls == ["outline herons", "draft [outline herons]", "outline owls", *["draft [outline owls]"] * 2]
    articles = (terminals.folder / "articles.jsonl").read_text().splitlines()
    assert [json.loads(line)["body"]["text"] for line in articles] == [
        "[draft [outline herons]]",
        "[draft [outline owls]]",
    ]
