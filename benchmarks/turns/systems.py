"""The systems that run the turns, and how each is started."""

from __future__ import annotations

import os
import sys
import tempfile
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from importlib.metadata import PackageNotFoundError, version
from pathlib import Path

from actonce.lab.bench.turns.deployment import Deployment
from benchmarks.rivals.servers import Missing, Postgres, Server, cpu_s, require_loopback, tree
from benchmarks.turns.servers import Restate, Temporal

ROOT = Path(__file__).resolve().parents[2]
WORKERS = 3


@dataclass(frozen=True, slots=True, kw_only=True)
class System:
    """One row of the comparison."""

    key: str
    name: str
    module: str
    """What its workers run."""
    packages: tuple[str, ...] = ()
    server: type[Server] | None = None
    resumes: bool = True
    """Whether its time to resume a turn is measured."""
    share: float = 1.0
    """The part of the turns that it runs, if all would take many minutes."""

    def versions(self) -> str:
        """Of its packages and its server.

        Raises:
            Missing: one of them is not installed, or could reach the network.
        """
        try:
            found = [f"{package} {version(package)}" for package in self.packages]
        except PackageNotFoundError as error:
            raise Missing(f"{error.name} is not installed: pip install -e . --group rivals") from None
        if self.server is not None:
            require_loopback(self.name)
            found.append(f"{self.server.program} {self.server.version()}")
        return ", ".join(found)


OURS = "actonce.lab.bench.turns.worker"
SYSTEMS = (
    System(key="actonce", name="Actonce", module=OURS),
    System(key="dbos", name="DBOS", module="benchmarks.turns.dbos_worker", packages=("dbos",), server=Postgres),
    System(
        key="temporal",
        name="Temporal, development server",
        module="benchmarks.turns.temporal_worker",
        packages=("temporalio",),
        server=Temporal,
        share=1 / 8,
    ),
    System(
        key="restate",
        name="Restate",
        module="benchmarks.turns.restate_worker",
        packages=("restate-sdk", "hypercorn", "aiohttp"),
        server=Restate,
    ),
    System(
        key="langgraph",
        name="LangGraph on Actonce",
        module="benchmarks.turns.langgraph_actonce_worker",
        packages=("langgraph",),
        resumes=False,
    ),
    System(
        key="langgraph-postgres",
        name="LangGraph on Postgres",
        module="benchmarks.turns.langgraph_postgres_worker",
        packages=("langgraph-checkpoint-postgres",),
        server=Postgres,
        resumes=False,
    ),
)


class ServerDeployment(Deployment):
    """Workers that share a server, whose CPU time and memory count too."""

    server: Server

    async def start_workers(self) -> None:
        """One worker after another, because the first creates the tables."""
        for worker in self.workers:
            await worker.begin()
            await worker.read()

    async def usage(self) -> dict[str, float]:
        usage = await super().usage()
        return {
            "cpu_s": usage["cpu_s"] + cpu_s(self.server.child.pid),
            "memory_bytes": usage["memory_bytes"] + proportional_bytes(self.server.child.pid),
        }


@asynccontextmanager
async def deployed(system: System) -> AsyncIterator[Deployment]:
    """The running system, with empty data."""
    environment = worker_environment()
    command = (sys.executable, "-m", system.module)
    with tempfile.TemporaryDirectory(prefix=f"turns-{system.key}-") as name:
        folder = Path(name)
        if system.server is None:
            async with Deployment(folder, WORKERS, command=command, environment=environment) as deployment:
                yield deployment
            return
        server = system.server(folder / "data", durable=True)
        try:
            _start(server)  # not in a thread, whose end would kill it
            shared = ServerDeployment(folder, WORKERS, command=command, environment=environment, server=server.url)
            shared.server = server
            async with shared:
                yield shared
        finally:
            server.stop()


def worker_environment() -> dict[str, str]:
    """Lets a worker import `benchmarks`."""
    paths = [str(ROOT), os.environ.get("PYTHONPATH")]
    return {"PYTHONPATH": os.pathsep.join(filter(None, paths))}


def _start(server: Server) -> None:
    server.folder.parent.chmod(0o755)  # it may run as another user
    server.folder.mkdir(mode=0o755)
    server.start()


def proportional_bytes(pid: int) -> int:
    """The resident memory of a process and its descendants, with shared pages counted once."""
    total = 0
    for one in tree(pid):
        with suppress(OSError):
            lines = Path(f"/proc/{one}/smaps_rollup").read_text().splitlines()
            total += sum(int(line.split()[1]) * 1024 for line in lines if line.startswith("Pss:"))
    return total
