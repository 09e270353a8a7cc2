"""The work of a turn, and the command loop of a worker process. Every measured system shares both.

A turn has a payload, three steps and one post, each of 2,000 bytes. The post is a line in a file that all workers
share. This module needs only the standard library.
"""

from __future__ import annotations

import asyncio
import base64
import json
import os
import random
import sys
import time
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

STEPS = ("plan", "tool", "answer")
VALUE_BYTES = 2_000
HELD = "held"
"""The key of the turn that hangs in its second step the first time, and the file that names its process."""
RESUMED = "resumed"
"""The file that gets the time at which that step began again."""
POSTS = "posts"

Payload = dict[str, str]
RunTurn = Callable[[Payload], Awaitable[object]]


@dataclass(frozen=True, slots=True, kw_only=True)
class Start:
    """The parameters of a worker process."""

    number: int
    folder: str
    ports: list[int]
    """One for each worker."""
    server: str = ""
    """The address of the system's server, if it has one."""

    def encode(self) -> str:
        return json.dumps(asdict(self))

    @classmethod
    def from_arguments(cls) -> Start:
        return cls(**json.loads(sys.argv[1]))


def random_text() -> str:
    """Base64 of random bytes, so that no value repeats another."""
    return base64.b64encode(random.randbytes(VALUE_BYTES * 3 // 4)).decode()


def make_payload(key: str) -> Payload:
    return {"key": key, "text": random_text()}


async def drive(run_turn: RunTurn, *, turns: int, in_flight: int, prefix: str) -> list[float]:
    """Run turns, each as soon as an earlier one has its result. Return the seconds that each took."""
    numbers = iter(range(turns))
    took_s = []

    async def one_after_another() -> None:
        for number in numbers:
            began = time.perf_counter()
            await run_turn(make_payload(f"{prefix}{number}"))
            took_s.append(time.perf_counter() - began)

    await asyncio.gather(*(one_after_another() for _ in range(in_flight)))
    return took_s


def own_usage() -> dict[str, float]:
    """The CPU time and peak resident memory of this process."""
    import resource  # not on Windows, where the command line must still import

    usage = resource.getrusage(resource.RUSAGE_SELF)
    peak_bytes = usage.ru_maxrss * (1 if sys.platform == "darwin" else 1024)
    if sys.platform == "linux":  # where `ru_maxrss` starts at the size of the parent
        peak_bytes = int(Path("/proc/self/status").read_text().partition("VmHWM:")[2].split()[0]) * 1024
    return {"cpu_s": usage.ru_utime + usage.ru_stime, "memory_bytes": peak_bytes}


class Workload:
    """What the steps and the post of a turn do, and how long the system took for each."""

    def __init__(self, start: Start) -> None:
        self._folder = Path(start.folder)
        self._posts = os.open(self._folder / POSTS, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600)
        self._timings: defaultdict[str, list[float]] = defaultdict(list)

    async def think(self, key: str, step: str) -> str:
        """The body of a step."""
        if key == HELD and step == STEPS[1]:
            await self._hang_once()
        return random_text()

    async def post(self, body: Payload) -> None:
        """The body of the post."""
        os.write(self._posts, f"{body['key']}\n".encode())

    @contextmanager
    def timed(self, name: str) -> Iterator[None]:
        """Time a durable call, as the handler sees it."""
        began = time.perf_counter()
        yield
        self._timings[name].append(time.perf_counter() - began)

    async def serve(self, run_turn: RunTurn) -> None:
        """Execute commands, one line of JSON each, until standard input ends."""
        background = set()
        _answer("ready")
        while line := await asyncio.to_thread(sys.stdin.readline):
            command = json.loads(line)
            match command.pop("do"):
                case "drive":
                    _answer(await drive(run_turn, **command))
                case "timings":
                    _answer(self._timings)
                    self._timings.clear()
                case "usage":
                    _answer(own_usage())
                case "hold":
                    background.add(asyncio.ensure_future(run_turn(make_payload(HELD))))
                    _answer(None)
        os._exit(0)  # a held turn would delay a clean exit, and the data is thrown away

    async def _hang_once(self) -> None:
        try:
            (self._folder / HELD).symlink_to(str(os.getpid()))  # atomic, with its content
        except FileExistsError:
            (self._folder / RESUMED).symlink_to(str(time.monotonic()))
        else:
            await asyncio.Event().wait()


def _answer(value: Any) -> None:
    print(json.dumps(value), flush=True)
