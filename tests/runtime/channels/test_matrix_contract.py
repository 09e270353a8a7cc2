"""The contract of sinks, on Matrix: for replicas that share an access token, and for those with a token each.

`test_matrix_lookup.py` has the details of a lookup, and `tests/matrix` tries a real server.
"""

import asyncio
from collections.abc import Callable, Coroutine, Sequence
from typing import Any

import pytest
from tests.agents import new_agent
from tests.runtime.channels.scripted import WAIT_S, Answer, Asked, Scripted, http

from actonce.core.sink import Sink
from actonce.matrix import Matrix, MatrixSink
from actonce.sinks.contract_suite import SinkBench, SinkContract
from actonce_crdt import Json

ROOM = "!room:here"


class MatrixBench:
    """A homeserver on a real socket, which does a transaction of one token once."""

    def __init__(self) -> None:
        self.events: dict[str, tuple[str, Json]] = {}
        self.hangs = False
        self.server = Scripted(self.answer)
        self.listener: asyncio.Server | None = None

    def answer(self, asked: Asked) -> Answer:
        if self.hangs:
            return None
        transaction = asked.path.rsplit("/", 1)[1]
        event, _ = self.events.setdefault(transaction, (f"$e{len(self.events)}", asked.body["body"]))
        return http(200, {"event_id": event})

    def body(self, number: int) -> Json:
        return {"room": ROOM, "text": f"hello {number}"}

    def run(self, test: Callable[[], Coroutine[Any, Any, None]]) -> None:
        tasks = set[asyncio.Task[None]]()

        def connected(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            tasks.add(asyncio.ensure_future(self.server.serve(reader, writer)))

        async def scenario() -> None:
            self.listener = await asyncio.start_server(connected, "127.0.0.1", 0)
            self.server.url = f"http://127.0.0.1:{self.listener.sockets[0].getsockname()[1]}"
            try:
                await test()
            finally:
                self.stop()
                await asyncio.wait_for(asyncio.gather(*tasks), WAIT_S)

        asyncio.run(scenario())

    def sink(self, timeout_s: float = 10.0) -> Sink:
        return MatrixSink(self.server.url, "token", shared_device=True, timeout_s=timeout_s)

    def done(self) -> Sequence[tuple[str, Json]]:
        return list(self.events.values())

    def hang(self) -> None:
        self.hangs = True

    def stop(self) -> None:
        assert self.listener is not None
        self.listener.close()


class TestMatrix(SinkContract):
    @pytest.fixture
    def bench(self) -> SinkBench:
        return MatrixBench()


class OwnDeviceBench(MatrixBench):
    """Each sink has a device of its own, so it reads the room to find an event."""

    def __init__(self) -> None:
        super().__init__()
        self.contents: dict[str, Json] = {}

    def answer(self, asked: Asked) -> Answer:
        match asked.path.split("/")[1:]:
            case _ if self.hangs:
                return None
            case ["account", "whoami"]:
                return http(200, {"user_id": "@bot:here"})
            case ["joined_rooms"]:
                return http(200, {"joined_rooms": [ROOM]})
            case ["rooms", _, "messages"]:
                events = [{"event_id": event, "content": content} for event, content in self.contents.items()]
                return http(200, {"chunk": events[::-1]})
            case ["rooms", _, "send", *_]:
                event = f"$e{len(self.contents)}"
                self.contents[event] = asked.body
                return http(200, {"event_id": event})
        return http(404, {"errcode": "M_NOT_FOUND"})

    def sink(self, timeout_s: float = 10.0) -> Sink:
        return MatrixSink(self.server.url, "token", timeout_s=timeout_s)

    def done(self) -> Sequence[tuple[str, Json]]:
        return list(self.contents.items())


class ChannelBench(OwnDeviceBench):
    def body(self, number: int) -> Json:
        return {"chat": ROOM, "text": f"hello {number}"}

    def sink(self, timeout_s: float = 10.0) -> Sink:
        return Matrix(new_agent("bot"), self.server.url, "token", timeout=timeout_s).sink


class TestMatrixWithLookups(SinkContract):
    @pytest.fixture(params=[OwnDeviceBench, ChannelBench])
    def bench(self, request: pytest.FixtureRequest) -> SinkBench:
        return request.param()
