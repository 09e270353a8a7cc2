"""The work of a turn whose answer can be checked, and the logs that show what was done twice or never."""

from __future__ import annotations

import asyncio
import base64
import hashlib
import os
from collections import Counter
from collections.abc import Collection
from pathlib import Path

from actonce.lab.bench.turns.workload import POSTS, STEPS, VALUE_BYTES, Payload, Start, Workload

PLAIN, DEDUPLICATING = SINKS = ("plain", "deduplicating")
SKIPPING_KIND = "skipping-turn"
"""A turn that skips a post in doubt. After a fault, a paused post to the plain sink would wait for a person."""
STEP_LOG, KEYED_POSTS = "steps", "keyed-posts"
SEED_LENGTH = 32
"""A step is given so much of the text before it, and the turn answers with so much of the last."""


def expand(seed: str) -> str:
    """The result of a step."""
    return base64.b64encode(hashlib.shake_128(seed.encode()).digest(VALUE_BYTES * 3 // 4)).decode()


def expected_answer(payload: Payload) -> str:
    """The right answer, which depends on the payload and on every step."""
    text = payload["text"]
    for _ in STEPS:
        text = expand(text[:SEED_LENGTH])
    return text[:SEED_LENGTH]


class LoggedWorkload(Workload):
    """Steps and sinks that log each execution, in files that all workers share."""

    def __init__(self, start: Start) -> None:
        super().__init__(start)
        self._logs = {
            name: os.open(Path(start.folder, name), os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600)
            for name in (STEP_LOG, POSTS, KEYED_POSTS)
        }
        self._post_s = float(os.environ["POST_S"])

    async def report(self) -> None:
        """Answer commands for usage and timings, until standard input ends."""

        async def refuse(payload: Payload) -> None:
            raise RuntimeError("these turns are sent over HTTP, not by the workers")

        await self.serve(refuse)

    async def run_step(self, key: str, step: str, seed: str) -> str:
        """The body of a step."""
        os.write(self._logs[STEP_LOG], f"{key}/{step}\n".encode())
        return expand(seed)

    async def post_plainly(self, body: Payload, idempotency_key: str) -> None:
        """Post to a sink that ignores the idempotency key."""
        await self._send(POSTS, body["key"])

    async def post_with_key(self, body: Payload, idempotency_key: str) -> None:
        """Post to a sink that ignores a second request with the same key. `count_posts` applies that rule."""
        await self._send(KEYED_POSTS, f"{body['key']} {idempotency_key}")

    async def _send(self, log: str, line: str) -> None:
        """The post takes effect halfway, so a fault is as likely to come before that as after it."""
        await self._travel()
        os.write(self._logs[log], f"{line}\n".encode())
        await self._travel()

    async def _travel(self) -> None:
        if self._post_s:
            await asyncio.sleep(self._post_s / 2)


def count_posts(folder: Path, sink: str, turns: Collection[str]) -> tuple[int, int]:
    """How many posts of these turns the sink performed once too often, and how many never."""
    if sink == PLAIN:
        performed = Counter((folder / POSTS).read_text().splitlines())
    else:
        performed = Counter(request.split()[0] for request in set((folder / KEYED_POSTS).read_text().splitlines()))
    return sum(max(performed[turn] - 1, 0) for turn in turns), sum(not performed[turn] for turn in turns)


def count_repeated_steps(folder: Path) -> int:
    """How many executions of steps were not the first."""
    steps = (folder / STEP_LOG).read_text().splitlines()
    return len(steps) - len(set(steps))
