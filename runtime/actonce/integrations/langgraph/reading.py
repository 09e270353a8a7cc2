"""Reads a conversation's thread from outside the mesh, as a web process does."""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Generator
from contextlib import suppress
from typing import Any, TypeVar, overload

import anyio.to_thread
from langchain_core.runnables import RunnableConfig
from langgraph.checkpoint.base import BaseCheckpointSaver
from langgraph.pregel import Pregel
from langgraph.types import StateSnapshot

from actonce import Client, ConfigError, Replica, SyncClient
from actonce.integrations.langgraph.checkpointer import Checkpointer
from actonce.integrations.langgraph.graph import plain_copy
from actonce.integrations.langgraph.history import read_whole
from actonce.integrations.langgraph.invocation import with_thread
from actonce.integrations.langgraph.session import Session, marker_name
from actonce.integrations.langgraph.thread import Thread, log_name

_Result = TypeVar("_Result")


@overload
def read_state(
    client: SyncClient,
    kind: str | Callable[..., Any],
    key: object,
    graph: Any,
    config: RunnableConfig | None = None,
    **options: Any,
) -> StateSnapshot: ...
@overload
def read_state(
    client: Client | Replica,
    kind: str | Callable[..., Any],
    key: object,
    graph: Any,
    config: RunnableConfig | None = None,
    **options: Any,
) -> Coroutine[Any, Any, StateSnapshot]: ...
def read_state(
    client: Client | SyncClient | Replica,
    kind: str | Callable[..., Any],
    key: object,
    graph: Any,
    config: RunnableConfig | None = None,
    **options: Any,
) -> Any:
    """What `graph.get_state(config, **options)` gives after the finished turns of a conversation.

    Await it, unless the client is a `SyncClient`. An unknown conversation has an empty state. No node runs.
    It also finds a thread of the graph's old checkpointer that no turn has imported yet.

    Raises:
        ConfigError: `graph` is not a compiled graph.
    """
    return _Reading(client, kind, key, graph, config).run(lambda copy, named: copy.get_state(named, **options))


@overload
def read_history(
    client: SyncClient,
    kind: str | Callable[..., Any],
    key: object,
    graph: Any,
    config: RunnableConfig | None = None,
    **options: Any,
) -> list[StateSnapshot]: ...
@overload
def read_history(
    client: Client | Replica,
    kind: str | Callable[..., Any],
    key: object,
    graph: Any,
    config: RunnableConfig | None = None,
    **options: Any,
) -> Coroutine[Any, Any, list[StateSnapshot]]: ...
def read_history(
    client: Client | SyncClient | Replica,
    kind: str | Callable[..., Any],
    key: object,
    graph: Any,
    config: RunnableConfig | None = None,
    **options: Any,
) -> Any:
    """As `read_state`, for `graph.get_state_history`: a list of states, newest first."""
    reading = _Reading(client, kind, key, graph, config)
    return reading.run(lambda copy, named: list(copy.get_state_history(named, **options)))


class _Fetched(Checkpointer):
    """Has one thread, and needs no task."""

    def __init__(self, thread_id: str, log: list[bytes], serde: Any) -> None:
        super().__init__(serde=serde)
        self._fetched = Session(None)
        self._fetched.threads[thread_id] = Thread(thread_id, self._fetched.values, None, read_whole(reversed(log)))

    def _session(self) -> Session:
        return self._fetched


class _Reading:
    def __init__(
        self, client: Any, kind: str | Callable[..., Any], key: object, graph: Any, config: RunnableConfig | None
    ) -> None:
        if not isinstance(graph, Pregel):
            raise ConfigError(f"reading a thread needs its compiled graph, not {type(graph).__name__}")
        self._client = client
        self._conversation = (kind, key)
        self._graph: Any = graph
        self._config = with_thread(graph, config, default=str(key))
        self._thread_id: str = self._config["configurable"]["thread_id"]
        self._owner: Any = getattr(graph, "_owner", None)
        self._log: list[bytes] = []
        self._is_old = False
        """It is still in the checkpointer that the graph had before."""

    def run(self, read: Callable[[Any, RunnableConfig], _Result]) -> _Result | Coroutine[Any, Any, _Result]:
        if not isinstance(self._client, SyncClient):
            return self._run_async(read)
        requests = self._fetch()
        with suppress(StopIteration):
            answer = None
            while True:
                answer = requests.send(answer)
        return self._read(read)

    async def _run_async(self, read: Callable[[Any, RunnableConfig], _Result]) -> _Result:
        requests = self._fetch()
        with suppress(StopIteration):
            answer = None
            while True:
                answer = await requests.send(answer)
        return await anyio.to_thread.run_sync(self._read, read)

    def _fetch(self) -> Generator[Any, Any]:
        """Yields each call of the client, and is sent its answer."""
        name = log_name(self._thread_id)
        after: str | None = ""
        while after is not None:
            found = yield self._client.conversation(*self._conversation, name=name, after=after)
            page = {} if found is None else found["memory"].get(name, {})
            self._log += page.get("value", [])
            after = page.get("next")
        if not self._log and self._owner is not None and self._owner.previous is not None:
            marker = yield self._client.recall(marker_name(self._thread_id))
            erasure = yield self._client.erasure(*self._conversation)
            self._is_old = marker is None and erasure is None

    def _read(self, read: Callable[[Any, RunnableConfig], _Result]) -> _Result:
        saver = self._graph.checkpointer
        if self._is_old:
            saver = self._owner.previous
            self._config["configurable"]["thread_id"] = self._thread_id.removesuffix(self._owner.suffix)
        else:
            saver = _Fetched(
                self._thread_id, self._log, saver.serde if isinstance(saver, BaseCheckpointSaver) else None
            )
        return read(plain_copy(self._graph, saver), self._config)
