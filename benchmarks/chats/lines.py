"""The cheapest way to serve a chat: a connection for each turn, and a line for each token. Both ends are here."""

from __future__ import annotations

import asyncio
import json
from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import closing, suppress

from actonce.lab.bench.chats.model import ANSWER, CONTEXT_TURNS, QUESTION
from actonce.lab.bench.turns.workload import Start, Workload

BACKLOG = 4_096

History = list[dict[str, str]]
Answer = Callable[[str, str, History], AsyncIterator[str]]
"""Takes a turn's key, its question and the latest turns, and yields tokens."""


async def serve(start: Start, workload: Workload, answer: Answer) -> None:
    """Answer until standard input ends. Histories stay in this process's memory."""
    histories: defaultdict[int, History] = defaultdict(list)

    async def connected(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer), suppress(ConnectionError):
            person, number, question = json.loads(await reader.readline())
            history = histories[person]
            async for token in answer(f"{person}-{number}", question, history[-CONTEXT_TURNS:]):
                writer.write(_line(token))
                await writer.drain()
            writer.write(_line(len(history)))
            history.append({"user": question, "agent": ANSWER})

    async with await asyncio.start_server(connected, "127.0.0.1", start.ports[start.number], backlog=BACKLOG):
        await workload.serve(workload.post)


class LineTurn:
    """The reading end of one turn."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer
        self._earlier_turns: int | None = None

    async def stream(self) -> AsyncIterator[str]:
        with closing(self._writer):
            while isinstance(value := json.loads(await self._reader.readuntil()), str):
                yield value
            self._earlier_turns = value

    async def result(self) -> int | None:
        return self._earlier_turns


async def ask(ports: Sequence[int], person: int, number: int) -> LineTurn:
    """Each person always asks the same worker."""
    reader, writer = await asyncio.open_connection("127.0.0.1", ports[person % len(ports)])
    writer.write(_line([person, number, QUESTION]))
    return LineTurn(reader, writer)


def _line(value: object) -> bytes:
    return json.dumps(value).encode() + b"\n"
