"""Records what nodes stream, so that a continued run also streams the part of those that it skips.

The reader's chunks are recorded when their superstep ends. That is too late for a task that finishes before: a parallel
node, a node of a subgraph, a `@task` or a tool call. So its items are taken where they are made, however slow the
reader is, and go into the journal together with its result.
"""

from __future__ import annotations

import functools
from collections.abc import Callable
from typing import Any
from uuid import uuid4  # noqa: TID251 - LangChain's callbacks know a run by such an id

from langchain_core.runnables import RunnableConfig
from langchain_core.tracers.log_stream import LogStreamCallbackHandler
from langgraph.pregel import main

from actonce import ConfigError
from actonce.integrations.langgraph.callbacks import NAMESPACE
from actonce.integrations.langgraph.calls import enclosing_work, tasks_in
from actonce.integrations.langgraph.journal import SEALED, next_checkpoint
from actonce.integrations.langgraph.records import Chunks
from actonce.integrations.langgraph.run import Run, current_run

_NODE_MODES = ("messages", "custom", "tools")
"""The other modes are streamed by a graph's loop."""

_Item = tuple[tuple[str, ...], str, Any]
"""Namespace, mode and payload."""


@functools.cache
def record_streams() -> None:
    """Tap the queue of each durable run that streams more than its state. Other queues stay as they are."""
    for name, method in (("SyncQueue", "put"), ("AsyncQueue", "put_nowait")):
        setattr(main, name, functools.partial(_make_queue, getattr(main, name), method))


def _make_queue(cls: Callable[[], Any], method: str) -> Any:
    queue = cls()
    run = current_run()
    if run is not None and (run.has_rich_stream or run.early) and not run.is_tapped:  # later ones are subgraphs'
        run.is_tapped = True
        setattr(queue, method, _QueueTap(run, getattr(queue, method)).put)
    return queue


class _QueueTap:
    """Records the items of a run's queue, and puts those of earlier attempts in front."""

    def __init__(self, run: Run, put: Callable[[_Item], None]) -> None:
        self._run = run
        self._put = put
        self._recovered: list[_Item] = [run.session.values.load(ref, run.serde) for ref in run.early]
        self._messages = {_message_id(payload[0]) for _, mode, payload in self._recovered if mode == "messages"}
        self._messages.discard(None)
        self._subgraphs = {tuple(namespace.split("|")) for namespace in run.resumed}
        """Those that will begin with their state, which the reader has had."""
        if "values" not in run.modes:  # else they follow the state with which the run begins
            self._put_recovered()

    def put(self, item: _Item) -> None:
        namespace, mode, _ = item
        with self._run.session.lock:
            if not namespace and mode not in _NODE_MODES:
                self._put(item)
                self._put_recovered()
            elif not self._is_repeated(item):
                self._put_recovered()
                self._record(item)
                self._put(item)

    def _put_recovered(self) -> None:
        for item in self._recovered:
            self._put(item)
        self._recovered.clear()

    def _is_repeated(self, item: _Item) -> bool:
        namespace, mode, payload = item
        if mode == "values" and namespace in self._subgraphs:
            self._subgraphs.remove(namespace)
            return True
        # LangGraph streams a message that a node returns, unless this process has streamed its tokens.
        is_whole_message = mode == "messages" and "ls_model_type" not in payload[1]
        return is_whole_message and _message_id(payload[0]) in self._messages

    def _record(self, item: _Item) -> None:
        run = self._run
        namespace, mode, payload = item
        graph = "|".join(namespace)
        until = (SEALED, *enclosing_work(), *tasks_in(graph))
        if mode == "messages":
            until += tasks_in(payload[1].get(NAMESPACE, ""))
        elif mode not in _NODE_MODES:
            until = (*tasks_in(graph), next_checkpoint(graph))
        run.journal.add(Chunks(after=None, chunks=[], early=run.session.values.add_chunk(item, run.serde)), until=until)


def _message_id(message: Any) -> Any:
    """Of a message, or of the event that starts one in a "v3" stream."""
    return (
        (message.get("message_id") or message.get("id")) if isinstance(message, dict) else getattr(message, "id", None)
    )


def event_handler(config: RunnableConfig) -> Any:
    """The callback handler of the `astream_events` that this call serves, if any."""
    handlers = reversed(_handlers(config))
    return next((one for one in handlers if type(one).__name__ == "_AstreamEventsCallbackHandler"), None)


def check_log_stream(config: RunnableConfig) -> None:
    """Log streams are not recorded, so after a failover one would lack what an earlier attempt has done.

    Raises:
        ConfigError: the call serves one.
    """
    if any(isinstance(handler, LogStreamCallbackHandler) for handler in _handlers(config)):
        raise ConfigError(
            'a durable graph cannot continue astream_log or astream_events(version="v1") after a failover or a retry: '
            'use astream, or astream_events(version="v2")'
        )


def _handlers(config: RunnableConfig) -> Any:
    callbacks = config.get("callbacks") or []
    return getattr(callbacks, "handlers", callbacks)


class EventTap:
    """Stands in for the stream to which `astream_events` sends, and records the events of one run.

    The graph's own run id is stored as "", since each attempt has a new one.
    """

    def __init__(self, run: Run, handler: Any, config: RunnableConfig) -> None:
        self._run = run
        self._handler = handler
        self._stream = handler.send_stream
        self._id = config["run_id"] = config.get("run_id") or uuid4()
        self._has_started = False
        self._end: dict[str, Any] | None = None
        handler.send_stream = self

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream, name)

    def send_nowait(self, event: dict[str, Any]) -> None:
        """Record a live event, and pass it on."""
        if event["run_id"] != str(self._id):
            if current_run() is self._run:
                self._record(event, (SEALED, *enclosing_work(), *tasks_in(event["metadata"].get(NAMESPACE, ""))))
        elif event["event"] == "on_chain_end":
            self._record(event, (SEALED,))
        elif event["event"] == "on_chain_start":
            if self._has_started:
                return
            self._has_started = True
        self._stream.send_nowait(event)

    def _record(self, event: dict[str, Any], until: tuple[str, ...]) -> None:
        run = self._run
        with run.session.lock:
            ref = run.session.values.add_chunk(_with_id(event, str(self._id), ""), run.serde)
            run.journal.add(Chunks(after=None, chunks=[], event=ref), until=until)

    async def start(self, input: Any, name: str, config: RunnableConfig) -> None:
        """Announce a continued run. LangChain stops reading a stream whose first chunk comes before that."""
        await self._handler.on_chain_start(
            None,
            input,
            run_id=self._id,
            parent_run_id=getattr(config.get("callbacks"), "parent_run_id", None),
            name=config.get("run_name", name),
            tags=config.get("tags"),
            metadata=config.get("metadata"),
        )

    def replay(self, event: dict[str, Any]) -> None:
        """Send an event of an earlier attempt. That of the graph's end waits for `end`."""
        restored = _with_id(event, "", str(self._id))
        if event["run_id"]:
            self._stream.send_nowait(restored)
        else:
            self._end = restored

    def end(self) -> None:
        """Announce the end that an earlier attempt has reached."""
        if self._end is not None:
            self._stream.send_nowait(self._end)


def _with_id(event: dict[str, Any], old: str, new: str) -> dict[str, Any]:
    run_id, *parents = (new if one == old else one for one in (event["run_id"], *event["parent_ids"]))
    return {**event, "run_id": run_id, "parent_ids": parents}
