"""The pool of replica processes that a benchmark starts, sends commands to (see `worker.py`) and stops."""

from __future__ import annotations

import asyncio
import json
import os
import socket
import sys
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from actonce.core.errors import ActonceError
from actonce.guards.autopilot import VOTERS_MIN
from actonce.lab.bench.worker import Start
from actonce.lab.processes import NAMES, WAIT_LIMIT_S, Child, Network, Rig, free_port
from actonce.model.agent import GuardName

COMMAND_LIMIT_S = 300.0
LINE_BYTES_MAX = 256 * 1024 * 1024
FACTS_INTERVAL_S = 0.1


class WorkerFailed(ActonceError):
    """A worker process ended early, or does not answer."""


class WorkerProcess:
    """The controlling side of one worker process."""

    _reader: asyncio.StreamReader
    _writer: asyncio.StreamWriter | None = None

    def __init__(self, name: str, command: Sequence[str], folder: Path, environment: Mapping[str, str]) -> None:
        self.name = name
        self.child = Child(f"worker {name}", folder / f"worker-{name}.log", {**os.environ, **environment})
        self._command = command

    async def begin(self) -> None:
        """Start the process. Its first answer says that it is ready."""
        ours, theirs = socket.socketpair()
        with theirs:
            self._reader, self._writer = await asyncio.open_connection(sock=ours, limit=LINE_BYTES_MAX)
            self.child.start(self._command, stdin=theirs, stdout=theirs)

    async def read(self, timeout_s: float = COMMAND_LIMIT_S) -> Any:
        """Its next answer.

        Raises:
            WorkerFailed: it ended, or takes too long.
        """
        try:
            async with asyncio.timeout(timeout_s):
                return json.loads(await self._reader.readuntil())
        except TimeoutError:
            why = f"does not answer within {timeout_s:g} s"
        except asyncio.IncompleteReadError, ConnectionError:
            why = "ended early"
        raise WorkerFailed(f"worker {self.name} {why}:\n{self.child.tail()}")

    async def send(self, do: str, timeout_s: float = COMMAND_LIMIT_S, /, **command: Any) -> Any:
        """Send a command and return the reply."""
        assert self._writer is not None
        self._writer.write(json.dumps({"do": do, **command}).encode() + b"\n")
        return await self.read(timeout_s)

    async def kill(self) -> None:
        """End the process with SIGKILL. `begin` starts it again."""
        await self.child.akill()
        await self.end()

    async def end(self) -> None:
        """Close its input; kill it if it does not end soon."""
        if self._writer is not None:
            self._writer.transport.abort()
        if self.child.is_running:
            await asyncio.to_thread(self.child.wait)


class Workers(Rig):
    """A rig of worker processes."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder)
        self.workers: list[WorkerProcess] = []

    def add_worker(
        self, name: str, command: Sequence[str], environment: Mapping[str, str] | None = None
    ) -> WorkerProcess:
        """Declare a worker. `environment` is added to ours."""
        worker = WorkerProcess(name, command, self.folder, environment or {})
        self.workers.append(worker)
        self.children.append(worker.child)
        return worker

    async def launch(self) -> None:
        self.stack.push_async_callback(self._end)
        await self.start_workers()

    async def start_workers(self) -> None:
        """Start all at once, and wait until they are ready."""
        for worker in self.workers:
            await worker.begin()
        await asyncio.gather(*(worker.read() for worker in self.workers))  # one that fails may keep the others waiting

    async def _end(self) -> None:
        await asyncio.gather(*(worker.end() for worker in self.workers))

    async def all(self, do: str, **command: Any) -> list[Any]:
        """Send the same command to all workers at once and return their replies."""
        return await asyncio.gather(*(worker.send(do, **command) for worker in self.workers))


class WorkerPool(Workers):
    """A pool of caught-up replicas, one per process: `async with WorkerPool(folder, 3) as pool`."""

    def __init__(
        self,
        folder: Path,
        replicas: int,
        *,
        cuttable: bool = False,
        guard: GuardName = "majority",
        module: str = "actonce.lab.bench.worker",
    ) -> None:
        """
        Args:
            folder: of the journals, must exist.
            cuttable: whether `network.cut()` cuts the last replica off from the others.
            guard: of all tasks.
            module: what the processes run.
        """
        super().__init__(folder)
        self.network = Network.local(replicas, int(cuttable))
        self._guard = guard
        self._module = module
        self.posts = folder / "posts"
        self.posts.touch()

    async def launch(self) -> None:
        await self.stack.enter_async_context(self.network)
        for name in self.network.addresses:
            self.add_replica(name, is_founder=name == NAMES[0])
        await super().launch()
        await self.until_whole()
        if self._guard == "majority" and len(self.workers) >= VOTERS_MIN:
            await self.until_facts("become voters", lambda facts: all(one["votes"] for one in facts))

    def add_replica(self, name: str, *, is_founder: bool = False) -> WorkerProcess:
        """Declare the worker of a replica that has an address in the network."""
        start = Start(
            name=name,
            listen=self.network.addresses[name],
            join=[] if is_founder else self.network.joins(name),
            data=str(self.folder / name),
            new=is_founder,
            posts=str(self.posts),
            guard=self._guard,
        )
        return self.add_worker(name, (sys.executable, "-m", self._module, start.encode()))

    async def add(self) -> WorkerProcess:
        """Start one more replica with an empty journal, and return it once it has caught up."""
        name = NAMES[len(self.workers)]
        self.network.addresses[name] = f"127.0.0.1:{free_port()}"
        worker = self.add_replica(name)
        await worker.begin()
        await worker.read()
        return worker

    def disk_bytes(self, name: str) -> int:
        """The size of all files in this replica's data folder."""
        total = 0
        for folder, _, files in os.walk(self.folder / name):
            for file in files:
                with suppress(FileNotFoundError):  # the replica is running
                    total += Path(folder, file).stat().st_size
        return total

    async def until_whole(self) -> None:
        """Wait until all replicas see each other. Raises ChildFailed."""
        await self.until_facts("form a mesh", lambda facts: all(one["members"] == len(facts) for one in facts))

    async def until_facts(
        self, what: str, condition: Callable[[Sequence[dict[str, Any]]], bool], limit_s: float = WAIT_LIMIT_S
    ) -> None:
        """Wait until the facts about all replicas fulfil the condition. Raises ChildFailed."""

        async def holds() -> bool:
            return condition(await self.all("facts"))

        await self.until(f"the replicas to {what}", holds, limit_s, FACTS_INTERVAL_S)
