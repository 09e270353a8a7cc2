"""A replica process for `lasting.py`: it runs tasks without keeping a record of them, and reports its size.

python -m actonce.lab.bench.growing '{"name": "a", ...}'        see `worker.Start`
"""

from __future__ import annotations

import asyncio
import json
import random
import sys
import time
from pathlib import Path
from typing import Any

from actonce.core.errors import NotSettled, Overloaded
from actonce.engine.engine import Engine
from actonce.lab.bench import worker
from actonce.lab.bench.holdings import sizes
from actonce.lab.bench.naive import peak_rss_bytes, rss_bytes
from actonce.lab.bench.turn_meter import TurnMeter
from actonce.lab.bench.turn_task import KIND, add_turn_task, make_payload
from actonce.lab.bench.worker import RESULT_LIMIT_S, Start, Worker, work
from actonce.model.agent import Agent, GuardName
from actonce.server.replica import Replica
from actonce_crdt import Claim, Json

IMPORTED_AT = time.monotonic()
IN_FLIGHT = 8
"""Unfinished tasks of each replica."""
PROBE_INTERVAL_S = 0.05


class GrowingWorker(Worker):
    """A worker that can load its replica, and measure it without holding up its engine."""

    def __init__(self, start: Start, replica: Replica) -> None:
        super().__init__(start, replica)
        self._started_s = time.monotonic() - IMPORTED_AT
        self._rng = random.Random()
        self._turns: TurnMeter | None = None
        self._takeovers = 0
        self._again = 0
        self._overloaded = 0
        self._probing: asyncio.Task[list[float]] | None = None
        self._stop_probing = asyncio.Event()
        self._commands |= {
            "grow": self._grow,
            "weigh": self._weigh,
            "idle": self._idle,
            "started": self._started,
            "probe": self._probe,
            "probed": self._probed,
        }

    async def serve(self) -> None:
        await self._replica.inspect(self._instrument)
        await super().serve()

    def _instrument(self, engine: Engine) -> None:
        self._turns = TurnMeter()
        engine.claims.taking_over.subscribe(self._count_takeover)

    def _count_takeover(self, task: str, claim: Claim) -> None:
        self._takeovers += 1

    async def _grow(self, first: int, upto: int, rate: float | None, value_bytes: int) -> None:
        """Run the tasks of these numbers to their outcomes, at this rate or as fast as possible."""
        todo = iter(range(first, upto))
        begin = time.monotonic()

        async def run() -> None:
            for number in todo:
                if rate is not None:
                    await asyncio.sleep(max(0.0, begin + (number - first) / rate - time.monotonic()))
                await self._complete(KIND, make_payload(self._rng, number, value_bytes), f"{self._name}{number}")

        await asyncio.gather(*(run() for _ in range(IN_FLIGHT)))

    async def _complete(self, kind: str, payload: Json, key: str) -> None:
        """Submit a task until it is accepted, and wait for its outcome."""
        while True:
            try:
                handle = await self._replica.submit(kind, payload, key=key)
            except Overloaded as error:
                self._overloaded += 1
                await asyncio.sleep(error.retry_after_s)
            except NotSettled:
                self._again += 1
            else:
                await handle.result(RESULT_LIMIT_S)
                return

    async def _weigh(self) -> dict[str, Any]:
        """Sizes in bytes, totals so far, and the longest engine turn since the last call."""
        turns = self._turns
        assert turns is not None
        found = await self._replica.inspect(lambda engine: {**sizes(engine), **turns.take()})
        return {
            **found,
            "rss_bytes": rss_bytes(),
            "peak_rss_bytes": peak_rss_bytes(),
            "cpu_s": await self._cpu(),
            "takeovers": self._takeovers,
            "again": self._again,
            "overloaded": self._overloaded,
        }

    async def _idle(self) -> bool:
        """Whether nothing is open, and all that is written is on the disk."""
        return await self._replica.inspect(
            lambda engine: not engine.claims.open and engine.ledger.durable_clock == engine.ledger.next_clock
        )

    async def _started(self) -> float:
        """Seconds from the end of the imports until the replica had caught up."""
        return self._started_s

    async def _probe(self) -> None:
        """From now on run one empty task after another, and time each."""

        async def run() -> list[float]:
            waits = list[float]()
            while not (waits and self._stop_probing.is_set()):
                began = time.monotonic()
                await self._complete("noop", {"at": time.time()}, f"probe-{self._name}{len(waits)}")
                waits.append(time.monotonic() - began)
                await asyncio.sleep(PROBE_INTERVAL_S)
            return waits

        self._probing = asyncio.create_task(run())

    async def _probed(self) -> list[float]:
        """Stop probing. The seconds from each probe's submission to its outcome."""
        assert self._probing is not None
        self._stop_probing.set()
        return await self._probing


def make_agent(posts: Path, guard: GuardName) -> Agent:
    """The agent of `worker.py`, with the agent-sized task."""
    agent = worker.make_agent(posts, guard)
    add_turn_task(agent, random.Random())
    return agent


if __name__ == "__main__":
    asyncio.run(work(Start(**json.loads(sys.argv[1])), GrowingWorker, make_agent))
