"""People who ask, read the answer as it streams, pause, and ask again."""

from __future__ import annotations

import asyncio
import random
import time
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Any, Protocol

from actonce import ActonceError, NotSettled, Overloaded, StreamReset
from actonce.lab.bench.chats.model import ANSWER, ANSWER_S, FIRST_TOKEN_S
from actonce.lab.bench.figures import rank

PAUSE_S = 5.0
FINISH_LIMIT_S = 45.0
RETRY_PAUSE_S = 1.0


class Turn(Protocol):
    """A question that the system has acknowledged."""

    def stream(self) -> AsyncIterator[Any]:
        """The tokens of the answer."""

    async def result(self) -> Any:
        """The number of earlier turns that the handler found in the history."""


Ask = Callable[[int, int], Awaitable[Turn]]
"""Takes the numbers of a person and of their turn."""


class Crowd:
    """Some people, and what they experienced. A person whose turn fails leaves."""

    def __init__(self, ask: Ask, people: range, *, pause_s: float = PAUSE_S) -> None:
        self._ask = ask
        self._people = people
        self._pause_s = pause_s
        self.acknowledged: list[tuple[int, Turn]] = []
        """Each turn with its number in its conversation."""
        self.refusals = 0
        self.errors: Counter[str] = Counter()
        self.first_token_added_s: list[float] = []
        self.answer_added_s: list[float] = []

    async def chat(self, duration_s: float, finish_limit_s: float = FINISH_LIMIT_S) -> None:
        """Ask for `duration_s`, then wait for the last answers."""
        ends = time.monotonic() + duration_s
        async with asyncio.TaskGroup() as group:
            people = [group.create_task(self._converse(person, ends)) for person in self._people]
            _, unfinished = await asyncio.wait(people, timeout=duration_s + finish_limit_s)
            for task in unfinished:
                self.errors["unfinished"] += 1
                task.cancel()

    def delays(self) -> dict[str, float]:
        """Percentiles of the seconds that the system added to the model's own time.

        Raises:
            ActonceError: no turn was answered.
        """
        if not self.answer_added_s:
            raise ActonceError(f"no turn was answered: {dict(self.errors)}")
        return {
            f"{name}_added_{part}_s": rank(added_s, share)
            for name, added_s in (("first_token", self.first_token_added_s), ("answer", self.answer_added_s))
            for part, share in (("p50", 0.5), ("p99", 0.99))
        }

    async def _converse(self, person: int, ends: float) -> None:
        pauses = random.Random(person)
        await asyncio.sleep(pauses.uniform(0, min(ANSWER_S + self._pause_s, ends - time.monotonic())))
        number = 0
        while number == 0 or time.monotonic() < ends:
            try:
                problem = await self._take_turn(person, number)
            except (ActonceError, OSError, EOFError) as error:
                problem = type(error).__name__
            if problem:
                self.errors[problem] += 1
                return
            number += 1
            await asyncio.sleep(min(pauses.uniform(0, 2 * self._pause_s), ends - time.monotonic()))

    async def _take_turn(self, person: int, number: int) -> str | None:
        """Return what was wrong with the answer, if anything."""
        began = time.monotonic()
        turn = await self._ask_until_accepted(person, number)
        self.acknowledged.append((number, turn))
        first_token_at = began
        text = ""
        async for event in turn.stream():
            if not text:
                first_token_at = time.monotonic()
            text = "" if isinstance(event, StreamReset) else text + event
        if await turn.result() != number:
            return "wrong history"
        if text != ANSWER:
            return "wrong stream"
        self.first_token_added_s.append(first_token_at - began - FIRST_TOKEN_S)
        self.answer_added_s.append(time.monotonic() - began - ANSWER_S)
        return None

    async def _ask_until_accepted(self, person: int, number: int) -> Turn:
        while True:
            try:
                return await self._ask(person, number)
            except Overloaded, NotSettled:
                self.refusals += 1
                await asyncio.sleep(RETRY_PAUSE_S)
