"""`durable`: a compiled graph whose runs survive the death of their replica."""

from __future__ import annotations

import asyncio
import dataclasses
from collections.abc import AsyncIterator, Iterator
from contextlib import aclosing, closing, contextmanager
from typing import Any, TypeVar, cast

from langchain_core.runnables import RunnableConfig
from langchain_core.runnables.config import merge_configs
from langgraph.checkpoint.base import BaseCheckpointSaver
from langgraph.constants import START
from langgraph.prebuilt import ToolNode
from langgraph.pregel import Pregel
from langgraph.types import Command

from actonce import ConfigError, Context
from actonce.integrations.effects import performing
from actonce.integrations.handler_loop import run_async, run_blocking
from actonce.integrations.langgraph import failures
from actonce.integrations.langgraph.calls import mark_as_node, perform_effect, record_tool_calls
from actonce.integrations.langgraph.checkpointer import Checkpointer
from actonce.integrations.langgraph.compatibility import allow_subgraphs_without_checkpoints
from actonce.integrations.langgraph.models import record_model_calls
from actonce.integrations.langgraph.quota import Charges
from actonce.integrations.langgraph.run import RUN_KEY, Run, current_run
from actonce.integrations.langgraph.session import current_session, require_context
from actonce.integrations.langgraph.store import Store

_Graph = TypeVar("_Graph")

_IS_INVOKE = "actonce_is_invoke"
_DONE = object()


def durable(graph: _Graph, *, quota: str | None = None) -> _Graph:
    """Return a copy of a compiled graph for use in Actonce tasks. It has all the methods of the original.

    Its threads live in the task's conversation, and `thread_id` defaults to the conversation's key. When the handler
    runs again, as after a takeover, each call of `invoke` or `stream` continues where it stopped: finished nodes,
    tasks, model calls and tool calls do not repeat.

    Args:
        graph: from `StateGraph.compile`, `@entrypoint` or a prebuilt agent. Its checkpointer is replaced, but for its
            serializer. It gets a `Store` unless it has one.
        quota: the name of a quota of the agent, to which every model call of a run is charged.

    Raises:
        ConfigError: this is not a compiled graph.
    """
    if not isinstance(graph, Pregel):
        raise ConfigError(f"durable() needs a compiled graph, not {type(graph).__name__}: pass builder.compile()")
    original: Any = graph
    serde = original.checkpointer.serde if isinstance(original.checkpointer, BaseCheckpointSaver) else None
    store = Store() if original.store is None else original.store
    bases = (type(graph),) if isinstance(graph, _Durable) else (_Durable, type(graph))
    cls: Any = type(type(graph).__name__, bases, {"_quota": quota})  # copies, as by `with_config`, keep the class
    copy = cls.__new__(cls)
    vars(copy).update(vars(original), checkpointer=Checkpointer(serde=serde), store=store)
    copy.stream_eager = True  # so that a superstep's chunks come before its checkpoint
    allow_subgraphs_without_checkpoints()
    record_model_calls()
    record_tool_calls()
    for part in (copy, *(subgraph for _, subgraph in copy.get_subgraphs(recurse=True))):
        for node in getattr(part, "nodes", {}).values():
            if isinstance(node.bound, ToolNode):
                mark_as_node(node.bound)
    return cast(_Graph, copy)


class _Durable:
    """Goes before the graph's own class. Every way to run a graph leads through `stream` or `astream`."""

    _quota: str | None

    def invoke(self, input: Any, config: RunnableConfig | None = None, **options: Any) -> Any:
        """Run the graph, or continue the run that an earlier attempt of this task began."""
        return self._plain.invoke(input, config, **options, **{_IS_INVOKE: True})

    async def ainvoke(self, input: Any, config: RunnableConfig | None = None, **options: Any) -> Any:
        """As `invoke`."""
        return await self._plain.ainvoke(input, config, **options, **{_IS_INVOKE: True})

    def stream(self, input: Any, config: RunnableConfig | None = None, **options: Any) -> Iterator[Any]:
        """As `invoke`. A run that is continued first yields the chunks that it has recorded."""
        call = _Call(self, input, config, options)
        if outer := current_run():
            config = merge_configs(config, {"configurable": {RUN_KEY: outer}})
            yield from self._plain.stream(input, config, **call.options)
            return
        require_context()
        run = run_blocking(call.begin)
        yield from run.recovered_chunks()
        if run.is_over:
            return
        try:
            with call.ending():
                with call.advancing():
                    chunks = self._plain.stream(call.input, call.config, **call.options)
                with closing(chunks):
                    while True:
                        with call.advancing():
                            chunk = next(chunks, _DONE)
                        if chunk is _DONE:
                            break
                        if call.pass_on(chunk):
                            yield chunk
        finally:
            if call.charges is not None:
                run.context.from_thread(call.charges.close)
        run.context.from_thread(run.finish)

    async def astream(self, input: Any, config: RunnableConfig | None = None, **options: Any) -> AsyncIterator[Any]:
        """As `stream`."""
        call = _Call(self, input, config, options)
        if current_run() is not None:
            async with aclosing(self._plain.astream(input, config, **call.options)) as chunks:
                async for chunk in chunks:
                    yield chunk
            return
        require_context()
        run = await run_async(call.begin)
        for chunk in run.recovered_chunks():
            yield chunk
        if run.is_over:
            return
        try:
            with call.ending():
                async with aclosing(self._plain.astream(call.input, call.config, **call.options)) as chunks:
                    while True:
                        chunk = await call.next_chunk(chunks)
                        if chunk is _DONE:
                            break
                        if call.pass_on(chunk):
                            yield chunk
        finally:
            if call.charges is not None:
                await call.charges.close()
        await run.on_loop(run.finish)

    def get_state(self, config: RunnableConfig | None = None, **options: Any) -> Any:
        """As the graph's own method, with the conversation's thread as the default."""
        return self._plain.get_state(_with_thread(self, config), **options)

    async def aget_state(self, config: RunnableConfig | None = None, **options: Any) -> Any:
        """As the graph's own method, with the conversation's thread as the default."""
        return await self._plain.aget_state(_with_thread(self, config), **options)

    def get_state_history(self, config: RunnableConfig | None = None, **options: Any) -> Any:
        """As the graph's own method, with the conversation's thread as the default."""
        return self._plain.get_state_history(_with_thread(self, config), **options)

    def aget_state_history(self, config: RunnableConfig | None = None, **options: Any) -> Any:
        """As the graph's own method, with the conversation's thread as the default."""
        return self._plain.aget_state_history(_with_thread(self, config), **options)

    def bulk_update_state(self, config: RunnableConfig | None, *args: Any, **options: Any) -> Any:
        """As the graph's own method, with the conversation's thread as the default."""
        return self._plain.bulk_update_state(_with_thread(self, config), *args, **options)

    async def abulk_update_state(self, config: RunnableConfig | None, *args: Any, **options: Any) -> Any:
        """As the graph's own method, with the conversation's thread as the default."""
        return await self._plain.abulk_update_state(_with_thread(self, config), *args, **options)

    @property
    def _plain(self) -> Any:
        return super()


class _Call:
    """One call of `stream` or `astream`, with the arguments that make LangGraph begin or continue it."""

    def __init__(self, graph: Any, input: Any, config: RunnableConfig | None, options: dict[str, Any]) -> None:
        self.input = input
        self.config: Any = config
        self.options = {name: value for name, value in options.items() if name != _IS_INVOKE}
        self.charges: Charges | None = None
        self._graph = graph
        self._is_invoke = _IS_INVOKE in options
        self._is_resumed = False
        self._run: Run

    async def begin(self, context: Context) -> Run:
        """Recover what earlier attempts recorded, and adjust the arguments to it."""
        graph = self._graph
        session = current_session()
        self.config = _with_thread(graph, self.config)
        configurable = self.config["configurable"]
        self.options["durability"] = "sync"
        modes = self.options.get("stream_mode") or graph.stream_mode
        builder = getattr(graph, "builder", None)
        run = self._run = Run(
            context=context,
            session=session,
            thread_id=configurable["thread_id"],
            serde=graph.checkpointer.serde,
            modes={modes} if isinstance(modes, str) else set(modes),
            has_free_start=builder is not None and not builder.branches.get(START),
        )
        try:
            records = await run.read()
            if records:
                self._is_resumed = True
                await self._address_answer()
            with session.lock:
                run.recover(records)
            run.save()
        finally:
            run.journal.is_advancing = False
        configurable[RUN_KEY] = run
        if run.has_advanced:
            self.input = None
            configurable.pop("checkpoint_id", None)
            configurable.pop("checkpoint_map", None)
        if graph._quota is not None:
            self.charges = Charges(run, graph._quota)
            self.config = merge_configs(self.config, {"callbacks": self.charges.handlers})
        return run

    async def _address_answer(self) -> None:
        """Tie a plain `Command(resume=...)` to its interrupt. That may be answered by now, and the next one is not."""
        if isinstance(self.input, Command) and self.input.resume is not None:
            answer = self.input.resume
            pending = {one.id for one in (await self._graph.aget_state(self.config)).interrupts}
            is_addressed = isinstance(answer, dict) and not pending.isdisjoint(answer)
            if len(pending) == 1 and not is_addressed:
                self.input = dataclasses.replace(self.input, resume=dict.fromkeys(pending, answer))

    @contextmanager
    def advancing(self) -> Iterator[None]:
        """The block in which LangGraph runs. It must not span a `yield`, or the reader's code would be inside it."""
        with self._run.advancing(), performing(perform_effect):
            yield

    async def next_chunk(self, chunks: AsyncIterator[Any]) -> Any:
        """The next chunk, or `_DONE`. Where the run stops, it first waits for the effects that its nodes have left."""
        run = self._run
        try:
            with self.advancing():
                chunk = await anext(chunks, _DONE)
                await asyncio.sleep(0)  # LangGraph stores the writes behind a chunk in a task of its own
        except Exception:
            await run.await_effects()
            raise
        if chunk is _DONE or run.is_interrupted:
            await run.await_effects()
        return chunk

    def pass_on(self, chunk: Any) -> bool:
        """Record a chunk. Returns whether the reader gets it."""
        if not self._is_invoke:  # the reader may stop here, and its task end before this generator is closed
            self._run.save()
        if self._is_resumed:
            _remove_cache_mark(chunk)
        return self._run.add_chunk(chunk)

    @contextmanager
    def ending(self) -> Iterator[None]:
        """The block of the whole run. Its end is recorded with the next run, unless it is flushed before."""
        run = self._run
        try:
            yield
        except Exception as error:
            run.journal.end(failures.describe(error))
            raise
        except asyncio.CancelledError:
            run.journal.end(failures.describe(TimeoutError("the run was cancelled")))
            raise
        finally:
            run.journal.end()
            run.save()


def _with_thread(graph: Any, config: RunnableConfig | None) -> Any:
    """A copy of the config that names a thread."""
    copy = merge_configs(config)
    configurable = copy["configurable"] = dict(copy.get("configurable", {}))
    thread_id = {**(graph.config or {}).get("configurable", {}), **configurable}.get("thread_id")
    configurable["thread_id"] = current_session().default_thread if thread_id is None else str(thread_id)
    return copy


def _remove_cache_mark(chunk: Any) -> None:
    """LangGraph marks the update of a node that finished before a resume. To this reader it is as new as any other."""
    payload = chunk[-1] if isinstance(chunk, tuple) else chunk
    if isinstance(payload, dict) and payload.get("type") == "updates":
        payload = payload.get("data")
    if isinstance(payload, dict) and payload.get("__metadata__") == {"cached": True}:
        del payload["__metadata__"]
