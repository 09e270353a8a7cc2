"""`actonce bench chats`: the runs on Actonce, each in a mesh of its own."""

from __future__ import annotations

import json
import sys
import tempfile
import time
from collections import Counter
from pathlib import Path
from typing import Any

from actonce import ActonceError, Client
from actonce.lab.bench.chats import worker
from actonce.lab.bench.chats.crowd import Crowd, Turn
from actonce.lab.bench.chats.model import QUESTION
from actonce.lab.bench.speed import spreads
from actonce.lab.bench.turns.deployment import Deployment
from actonce.lab.bench.turns.workload import POSTS
from actonce.lab.demo.driver import Narrator

DURATION_S = 30.0
FILES_PER_PERSON = 2
SPARE_FILES = 256


class ChatMesh(Deployment):
    """Replicas that answer chats, and in this process a `Client` that prefers each."""

    def __init__(self, folder: Path, replicas: int, *, slots: int | str = "auto") -> None:
        command = (sys.executable, "-m", worker.__name__)
        super().__init__(folder, replicas, command=command, environment={worker.SLOTS_VARIABLE: json.dumps(slots)})
        addresses = [f"127.0.0.1:{port}" for port in self.ports]
        self._clients = [Client(addresses[first:] + addresses[:first]) for first in range(replicas)]

    async def launch(self) -> None:
        await super().launch()
        for client in self._clients:
            await self.stack.enter_async_context(client)

    async def ask(self, person: int, number: int) -> Turn:
        client = self._clients[person % len(self._clients)]
        return await client.submit(worker.KIND, {"user": person, "text": QUESTION}, key=f"{person}-{number}")


def allow_connections(people: int) -> None:
    """Raise the limit of open files, for this process and those that it starts.

    Raises:
        ActonceError: the system allows too few.
    """
    import resource  # not on Windows, where the command line must still import

    needed = FILES_PER_PERSON * people + SPARE_FILES
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if 0 <= soft < needed:
        try:
            resource.setrlimit(resource.RLIMIT_NOFILE, (needed, hard))
        except ValueError, OSError:
            raise ActonceError(f"{people:,} people need {needed:,} open files: raise `ulimit -Hn`") from None


def repeated_model_calls(deployment: Deployment) -> int:
    calls = (deployment.folder / POSTS).read_text().split()
    return len(calls) - len(set(calls))


async def measure(deployment: Deployment, crowd: Crowd, duration_s: float) -> dict[str, float]:
    """Let the crowd chat with a started system. What went wrong is then in `crowd.errors`."""
    before = await deployment.usage()
    client_before_s = time.process_time()
    await crowd.chat(duration_s)
    client_s = time.process_time() - client_before_s
    after = await deployment.usage()
    if repeated := repeated_model_calls(deployment):
        crowd.errors["repeated model call"] = repeated
    turns = len(crowd.answer_added_s)
    return crowd.delays() | {
        "turns": turns,
        "refusals": crowd.refusals,
        "cpu_ms_per_turn": (after["cpu_s"] - before["cpu_s"]) / turns * 1000,
        "client_cpu_ms_per_turn": client_s / turns * 1000,
        "memory_mb": after["memory_bytes"] / 1e6,
    }


async def run_chats(
    narrator: Narrator, *, people: int, duration_s: float, pause_s: float, slots: int | str, replicas: int, runs: int
) -> dict[str, Any]:
    """Medians over the runs, the least and largest, and the errors of all runs."""
    allow_connections(people)
    found = []
    errors: Counter[str] = Counter()
    for run in range(runs):
        narrator.progress(run, runs)
        with tempfile.TemporaryDirectory(prefix="actonce-chats-") as folder:
            async with ChatMesh(Path(folder), replicas, slots=slots) as mesh:
                crowd = Crowd(mesh.ask, range(people), pause_s=pause_s)
                found.append(await measure(mesh, crowd, duration_s))
        errors += crowd.errors
    narrator.progress(runs, runs)
    options = {"people": people, "duration_s": duration_s, "pause_s": pause_s, "slots": slots, "replicas": replicas}
    return {**options, **spreads(found), "errors": dict(errors)}
