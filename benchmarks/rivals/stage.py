"""One rival with its server, three workers and its producers, while it is measured; nothing of it is left after."""

from __future__ import annotations

import asyncio
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from contextlib import suppress
from importlib.metadata import PackageNotFoundError, version
from pathlib import Path

from actonce.core.errors import ActonceError
from actonce.lab.bench.pool import Workers
from actonce.lab.processes import Child, free_port
from benchmarks.rivals.catalog import Rival
from benchmarks.rivals.record import BEGAN, ENDED, Reader, Record
from benchmarks.rivals.servers import Failed, Missing, Server, cpu_s, kill_tree, require_loopback

WORKERS = 3
WARM_LIMIT_S = 30.0
WARM_BATCH = 12
WARM_NUMBER = 10**9
"""Tasks that only warm up count from here."""
LOOK_S = 0.02
TROUBLE = (Missing, Failed, ActonceError, OSError, subprocess.SubprocessError)
"""What a measurement of a rival may raise."""


class Stage(Workers):
    """`async with Stage(rival) as stage`: everything runs and is warm. Its `workers` are the producers."""

    def __init__(self, rival: Rival, *, fast: bool = False, producers: int = WORKERS) -> None:
        """
        Args:
            fast: with the settings of the fastest takeover.
            producers: how many processes submit. Where they work too, there are always as many as workers.
        """
        check_packages(rival)
        self.rival, self._fast = rival, fast
        super().__init__(Path(tempfile.mkdtemp(prefix=f"rival-{rival.key}-")))
        self.folder.chmod(0o755)  # a server may run as another user
        self.reader = Reader(self.folder)
        self.server: Server | None = None
        self._consumers: list[Child] = []
        self._count = producers if rival.command is not None else WORKERS
        self._warmed = WARM_NUMBER

    async def launch(self) -> None:
        self.stack.push(self._remove_folder)
        await asyncio.to_thread(self._start)
        await super().launch()
        await self._warm()

    def _start(self) -> None:
        if self.rival.server is not None:
            self.server = self.rival.server(self.folder, durable=self.rival.durable)
            self.children.append(self.server.child)
            self.stack.callback(self.server.stop)
            self.server.start()
        module = self.rival.module
        if self.rival.setup:
            make = [sys.executable, "-c", f"import {module} as rival; rival.setup()"]
            subprocess.run(make, check=True, env={**os.environ, **self._environment(0)})
        if self.rival.command is not None:
            for number in range(WORKERS):
                name = f"consumer-{number}"
                consumer = Child(name, self.folder / f"{name}.log", os.environ | self._environment(number))
                self._consumers.append(consumer)
                self.children.append(consumer)
                self.stack.callback(kill_tree, consumer)
                consumer.start(self.rival.command(number))
        produce = ["benchmarks.rivals.produce", module] if self.rival.command is not None else [module]
        command = [sys.executable, "-m", *produce]
        ports = ",".join(str(free_port()) for _ in range(WORKERS))
        for number in range(self._count):
            self.add_worker(str(number), command, {**self._environment(number), "RIVAL_PORTS": ports})

    def _environment(self, worker: int) -> dict[str, str]:
        return {
            "RIVAL_FOLDER": str(self.folder),
            "RIVAL_URL": self.server.url if self.server is not None else "",
            "RIVAL_WORKER": str(worker),
            "RIVAL_FAST": "1" if self._fast else "0",
            "PYTHONPATH": os.pathsep.join([str(Path.cwd()), *filter(None, sys.path)]),
        }

    async def _warm(self) -> None:
        """Submit a few tasks again and again, until each worker has run one; then wait until all have run.

        Raises:
            Failed: that takes too long.
        """
        wanted = 1 if self.rival.leader else WORKERS
        deadline = time.monotonic() + WARM_LIMIT_S
        while len({record.worker for record in self.reader.read()}) < wanted:
            if time.monotonic() > deadline:
                raise Failed(f"{self.rival.name} does not get going within {WARM_LIMIT_S:g} s; see {self.folder}")
            for _ in range(WARM_BATCH):
                await self.workers[0].send("submit", number=self._warmed, seconds=0.05)
                self._warmed += 1
            await asyncio.sleep(0.3)
        await self.until_ended(self._warmed - WARM_NUMBER, WARM_LIMIT_S)

    async def until_ended(self, tasks: int, limit_s: float) -> None:
        """Wait until that many different tasks have ended, of those submitted since the start.

        Raises:
            Failed: they have not, in time.
        """
        deadline = time.monotonic() + limit_s
        while True:
            if self.reader.count() >= 2 * tasks:
                ended = {record.number for record in self.reader.read() if record.what == ENDED}
                if len(ended) >= tasks:
                    return
            if time.monotonic() > deadline:
                ended = {record.number for record in self.reader.read() if record.what == ENDED}
                raise Failed(f"{self.rival.name}: {len(ended)} of {tasks} tasks ended; see {self.folder}")
            await asyncio.sleep(LOOK_S)

    def ended(self) -> int:
        """How many different tasks have ended so far."""
        return len({record.number for record in self.reader.read() if record.what == ENDED})

    async def until_began(self, number: int, since_ns: int, limit_s: float) -> Record | None:
        """The first record that this task began after that moment; None if it does not in time."""
        deadline = time.monotonic() + limit_s
        seen = 0
        while time.monotonic() < deadline:
            records = self.reader.read()
            for record in records[seen:]:
                if record.what == BEGAN and record.number == number and record.at_ns > since_ns:
                    return record
            seen = len(records)
            await asyncio.sleep(LOOK_S)
        return None

    def cpu_s(self) -> float:
        """User and system seconds so far of the server, the workers, the producers."""
        return sum(cpu_s(child.pid) for child in self.children)

    def kill(self, worker: int) -> None:
        """kill -9 of this worker and all that it started."""
        kill_tree(self._child(worker))

    def pause(self, worker: int) -> None:
        """Send SIGSTOP to the main process of this worker."""
        self._child(worker).signal(signal.SIGSTOP)

    def _child(self, worker: int) -> Child:
        return self._consumers[worker] if self._consumers else self.workers[worker].child

    def _remove_folder(self, failure: type[BaseException] | None, *_: object) -> None:
        if failure is None:
            shutil.rmtree(self.folder, ignore_errors=True)


def check_packages(rival: Rival) -> None:
    """
    Raises:
        Missing: a package or the server is not installed, or the rival could reach the network.
    """
    for package in rival.packages if rival.server is not None else ():
        try:
            version(package)
        except PackageNotFoundError:
            raise Missing(f"{package} is not installed: pip install -e . --group rivals") from None
    if rival.server is not None:
        rival.server.find()
        require_loopback(rival.name)


def versions(rival: Rival) -> dict[str, str]:
    """Package or server -> version, of those that are installed."""
    found = {}
    for package in rival.packages:
        try:
            found[package] = version(package)
        except PackageNotFoundError:
            continue
    if rival.server is not None:
        with suppress(Missing):
            found[rival.server.program] = rival.server.version()
    return found
