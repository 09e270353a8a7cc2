"""The customers and orders of `actonce demo --ui`. Each task goes to a random replica that runs."""

from __future__ import annotations

import asyncio  # noqa: TID251 - the demo runs in real time, on a loop of its own
import itertools
import math
import random  # noqa: TID251 - makes the demo's random choices
from contextlib import suppress
from typing import Any

from actonce.lab.demo.ui.mesh import FaultyMesh
from actonce.lab.wire import Unreached

CUSTOMERS = ("ada", "ben", "chloe", "dev", "emma", "felix", "grace", "hiro", "ines", "jon", "kira", "leo")
QUESTIONS = (
    "Where is my order {order}?",
    "Can I change the address of order {order}?",
    "How do I return order {order}?",
    "Could you send me the invoice for order {order}?",
    "Great, thanks!",
)
TOPICS = ("espresso machines", "standing desks", "rain jackets", "bike lights", "cast iron pans", "headphones")
MESSAGES_PER_S = 2.0
WAVE_S = 60.0
"""The rate of messages rises and falls with this period."""
RESEARCH_EVERY_S = 2.0
TOP_UP_EVERY_S = 30.0
APPROVALS = 2
ANSWER_LIMIT_S = 3.0


class Traffic:
    """Submits tasks until it is cancelled."""

    def __init__(self, mesh: FaultyMesh, seed: int) -> None:
        self._mesh = mesh
        self._rng = random.Random(seed)
        self._numbers = itertools.count(1001)

    async def run(self) -> None:
        """Run all three streams of work."""
        await asyncio.gather(self._chat(), self._research(), self._top_up())

    async def _chat(self) -> None:
        while True:
            question = self._rng.choice(QUESTIONS).format(order=self._rng.randint(100, 999))
            await self._submit("reply", "message", {"customer": self._rng.choice(CUSTOMERS), "text": question})
            wave = math.sin(2 * math.pi * asyncio.get_running_loop().time() / WAVE_S)
            await asyncio.sleep(self._rng.expovariate(MESSAGES_PER_S * (1 + wave / 2)))

    async def _research(self) -> None:
        while True:
            await self._submit("research", "report", self._rng.choice(TOPICS))
            await asyncio.sleep(RESEARCH_EVERY_S)

    async def _top_up(self) -> None:
        """Keep something in each list of "Needs you", without letting it pile up."""
        while True:
            activity = await self._ask("GET", "/activity")
            status = await self._ask("GET", "/status")
            if activity is not None and status is not None:
                missing = {
                    "refund": APPROVALS - activity["attention"]["signals"],
                    "payout": 1 - activity["attention"]["doubts"],
                    "ship": 1 - status["tasks"]["failed"],
                }
                for kind, count in missing.items():
                    for _ in range(count):
                        await self._submit_order(kind)
            await asyncio.sleep(TOP_UP_EVERY_S)

    async def _submit_order(self, kind: str) -> None:
        number = next(self._numbers)
        order = {"order": number, "customer": self._rng.choice(CUSTOMERS), "euros": self._rng.randint(15, 400)}
        await self._ask("POST", "/submit", {"kind": kind, "key": f"order-{number}", "payload": order})

    async def _submit(self, kind: str, key: str, payload: object) -> None:
        await self._ask("POST", "/submit", {"kind": kind, "key": f"{key}-{next(self._numbers)}", "payload": payload})

    async def _ask(self, method: str, target: str, body: object = None) -> Any:
        """The answer of the first running replica that accepts the request, or None."""
        replicas = self._mesh.running()
        for replica in self._rng.sample(replicas, len(replicas)):
            wire = replica.new_wire()
            try:
                with suppress(Unreached):
                    status, answer = await wire.ask(method, target, body, limit_s=ANSWER_LIMIT_S)
                    if status < 300:
                        return answer
            finally:
                wire.close()
        return None
