"""`durable`: a compiled graph whose runs survive the death of their replica."""

from __future__ import annotations

import asyncio  # noqa: TID251 - LangGraph runs on asyncio alone
import sys
from collections.abc import AsyncIterator, Collection, Iterator
from contextlib import aclosing, closing
from dataclasses import replace
from typing import Any, cast

from langchain_core.runnables import RunnableConfig
from langchain_core.runnables.config import get_config_list, merge_configs
from langgraph.channels import UntrackedValue
from langgraph.checkpoint.base import BaseCheckpointSaver
from langgraph.prebuilt import ToolNode
from langgraph.pregel import Pregel

from actonce import ConfigError
from actonce.integrations.approvals import Approver
from actonce.integrations.declarations import names_of_reads
from actonce.integrations.handler_loop import run_async, run_blocking
from actonce.integrations.langgraph.approving import is_question
from actonce.integrations.langgraph.checkpointer import Checkpointer
from actonce.integrations.langgraph.compatibility import allow_subgraphs_without_checkpoints
from actonce.integrations.langgraph.declared import check_tool_calls, check_tools, declare_functions
from actonce.integrations.langgraph.hooks import use_hooks
from actonce.integrations.langgraph.importing import Import
from actonce.integrations.langgraph.inner_work import number_inner_work
from actonce.integrations.langgraph.interrupts import check_interrupts
from actonce.integrations.langgraph.invocation import Invocation, named_thread, with_thread
from actonce.integrations.langgraph.models import record_model_calls
from actonce.integrations.langgraph.options import Options, check_subgraph, take_options
from actonce.integrations.langgraph.owners import Owner
from actonce.integrations.langgraph.run import RUN_KEY, current_run
from actonce.integrations.langgraph.session import current_session, require_context
from actonce.integrations.langgraph.store import store_for
from actonce.integrations.langgraph.streams import record_streams
from actonce.integrations.langgraph.tools import mark_as_node, record_tool_calls

_INVOKED_MODE = "actonce_invoked_mode"
_FIRST_RUN_OPTIONS = ("checkpoint_id", "checkpoint_map")


def durable[Graph](
    graph: Graph,
    *,
    reads: Collection[str] = (),
    quota: str | None = None,
    thread: str | None = None,
    stream: bool | Collection[str] = False,
    tool_details: bool = False,
    approve: Approver | bool | None = None,
) -> Graph:
    """Return a copy of a compiled graph for use in Actonce tasks. It has all the methods of the original.

    Its threads live in the task's conversation, and `thread_id` defaults to the conversation's key. When the handler
    is replayed, as after a failover, each call of `invoke` or `stream` continues where it stopped: finished nodes,
    tasks, model calls and tool calls do not repeat. A call may override `stream`, `tool_details` and `approve`.

    A replay skips edges, middleware, tool wrappers, output parsers and inner agents together with their node or tool
    call. Reducers run again, on the saved writes. Callback handlers are not called for skipped code, but the totals of
    a `UsageMetadataCallbackHandler` are restored. Nodes and tools that run at once while one of them changes an object
    in place are saved together, so a replay runs them all again unless all had ended. It fails the turn if one of them
    is an effect or a `@task`, or if its subgraph has continued. Values that a node returns have no such limit.

    An unfinished node asks its model again if the prompt or the options differ, as when the prompt holds the current
    time. It also does so in time travel, if the handler calls the graph again after an error, if the node did not read
    the model's stream to its end, or if it called `stream_events(version="v3")`.

    When a `RetryPolicy` tries a node again, it resumes each subgraph and `@task` that has made a side effect, and one
    that has finished returns its result again. The others start anew. `ToolRetryMiddleware` and `with_retry` resume a
    sub-agent too. If an operator retries a turn after its chat has continued, the graph starts anew, and the turn
    fails if it had made a side effect.

    Each input of a `batch` needs its own `thread_id`. `durability` is always "sync". `TranscriptChannel`,
    `astream_log` and `astream_events(version="v1")` are not supported.

    Args:
        graph: from `StateGraph.compile`, `@entrypoint` or a prebuilt agent. Its checkpointer is replaced, but for its
            serializer, and each thread is imported from it on first use. So is one that is assigned to the copy later.
            It gets a `Store` unless it has one.
        reads: names of the tools that are safe to repeat, also in subgraphs and in agents that a tool runs. Any other
            tool needs `@effect`, unless it is the framework's own, such as `write_todos`.
        quota: the name of a quota of the agent, to which every model call of a run is charged.
        thread: gives the graph a thread of its own, beside those of the conversation's other graphs.
        stream: `invoke` and `ainvoke` emit the models' text and the tool calls to the task's readers: those of all
            nodes, or of these.
        tool_details: the tool events also have the arguments, results and error texts.
        approve: answers each interrupt and breakpoint within the call. True asks the chat's user. A function is given
            an `ApprovalRequest`: True approves it, `Command(resume=value)` gives an interrupt that value, and anything
            else denies. False leaves them to the handler. Return a `Command` for an `edit` decision, for Agent Inbox's
            list of responses, or for a `response_schema` that refuses True. A denial of such a schema's interrupt ends
            the run. With True, the user's next message answers an interrupt that has `response_schema=str`, or a
            request that allows a response but no approval.

    Raises:
        ConfigError: this is not a compiled graph, an option has a value that it cannot use, or a tool is not declared.
    """
    if not isinstance(graph, Pregel):
        raise ConfigError(f"durable() needs a compiled graph, not {type(graph).__name__}: pass builder.compile()")
    options = Options(
        reads=names_of_reads(reads),
        quota=quota,
        thread=thread,
        stream=stream,
        tool_details=tool_details,
        approve=approve,
    )
    options.check(graph)
    original: Any = graph
    graphs = [original, *(subgraph for _, subgraph in original.get_subgraphs(recurse=True))]
    nodes = [node.bound for part in graphs for node in getattr(part, "nodes", {}).values()]
    tool_nodes = [node for node in nodes if isinstance(node, ToolNode)]
    all_reads = options.reads.union(*(part._options.reads for part in graphs if isinstance(part, _Durable)))
    options = replace(options, reads=all_reads)
    tools = [tool for node in tool_nodes for tool in node.tools_by_name.values()]
    check_tools(tools, all_reads)
    declare_functions([*nodes, *tools])
    owner = getattr(graph, "_owner", None)
    if owner is None or thread is not None:
        owner = Owner(graph, thread=thread, previous=_old_saver(original.checkpointer), caller=sys._getframe(1))
    checkpointer = _checkpointer_for(owner, original.checkpointer)
    store = store_for(original.store)
    bases = (type(graph),) if isinstance(graph, _Durable) else (_Durable, type(graph))
    channels = [channel for part in graphs for channel in getattr(part, "channels", {}).items()]
    settings = {
        "_options": options,
        "_owner": owner,
        "_untracked": frozenset(name for name, channel in channels if isinstance(channel, UntrackedValue)),
    }
    cls: Any = type(type(graph).__name__, bases, settings)  # `with_config` keeps the class
    copy = cls.__new__(cls)
    vars(copy).update(vars(original), checkpointer=checkpointer, store=store)
    copy.stream_eager = True  # so that a superstep's chunks come before its checkpoint
    allow_subgraphs_without_checkpoints()
    record_model_calls()
    record_tool_calls()
    number_inner_work()
    record_streams()
    check_interrupts()
    check_tool_calls()
    for node in nodes:
        if isinstance(node, ToolNode | Pregel):
            mark_as_node(node)
    return cast(Graph, copy)


def _old_saver(given: Any) -> BaseCheckpointSaver[Any] | None:
    """The checkpointer from which a graph imports its threads, if the app gives it this one."""
    if isinstance(given, Checkpointer):
        return None if given._owner is None else given._owner.previous
    return given if isinstance(given, BaseCheckpointSaver) else None


def _checkpointer_for(owner: Owner, given: Any) -> Checkpointer:
    checkpointer = Checkpointer(serde=given.serde if isinstance(given, BaseCheckpointSaver) else None)
    checkpointer._owner = owner
    return checkpointer


def plain_copy(graph: Any, checkpointer: BaseCheckpointSaver[Any]) -> Any:
    """The graph as it was before `durable`, with this checkpointer."""
    cls = next(cls for cls in type(graph).__mro__ if not issubclass(cls, _Durable))
    copy = cls.__new__(cls)
    vars(copy).update(vars(graph), checkpointer=checkpointer)
    return copy


class _Durable:
    """Goes before the graph's own class. Every way to run a graph leads through `stream` or `astream`."""

    _options: Options
    _owner: Owner
    _untracked: frozenset[str]
    _actonce_is_durable = True

    def __setattr__(self, name: str, value: Any) -> None:
        """A checkpointer or a store that the app assigns counts like one that it has passed to `compile`."""
        if vars(self).get(name, value) is not value:
            if name == "checkpointer":
                self._owner.previous = _old_saver(value)
                value = _checkpointer_for(self._owner, value)
            elif name == "store":
                value = store_for(value)
        super().__setattr__(name, value)

    def copy(self, update: dict[str, Any] | None = None) -> Any:
        """As the graph's own method. A copy with another checkpointer imports its threads from that one."""
        update = dict(update or {})
        if "store" in update:
            update["store"] = store_for(update["store"])
        if "checkpointer" not in update:
            return self._plain.copy(update)
        return durable(plain_copy(self, update["checkpointer"]).copy(update), **vars(self._options))

    def invoke(self, input: Any, config: RunnableConfig | None = None, **options: Any) -> Any:
        """Run the graph, or continue the run that an earlier attempt of this task began."""
        return self._plain.invoke(input, config, **_marked(options))

    async def ainvoke(self, input: Any, config: RunnableConfig | None = None, **options: Any) -> Any:
        """As `invoke`."""
        return await self._plain.ainvoke(input, config, **_marked(options))

    def stream(self, input: Any, config: RunnableConfig | None = None, **options: Any) -> Iterator[Any]:
        """As `invoke`. A run that is continued first yields the chunks that it has recorded."""
        mode = options.pop(_INVOKED_MODE, None)
        if outer := current_run():
            check_subgraph(self, options, outer.options)
            outer.reads |= self._options.reads
            yield from self._plain.stream(input, merge_configs(config, {"configurable": {RUN_KEY: outer}}), **options)
            return
        require_context()
        use_hooks()
        own = take_options(self, options, is_invoke=mode is not None)
        call = None
        while True:
            call = Invocation(self, input, config, options, own, needs_only_state=mode == "values", previous=call)
            with closing(call.stream()) as chunks:
                yield from (chunk for chunk in chunks if not (own.approve and is_question(chunk)))
            if not call.questions:
                return
            input = call.questions.answer_blocking()
            config = _for_next_run(config)

    async def astream(self, input: Any, config: RunnableConfig | None = None, **options: Any) -> AsyncIterator[Any]:
        """As `stream`."""
        mode = options.pop(_INVOKED_MODE, None)
        if outer := current_run():
            check_subgraph(self, options, outer.options)
            outer.reads |= self._options.reads
            async with aclosing(self._plain.astream(input, config, **options)) as chunks:
                async for chunk in chunks:
                    yield chunk
            return
        require_context()
        use_hooks()
        own = take_options(self, options, is_invoke=mode is not None)
        call = None
        while True:
            call = Invocation(self, input, config, options, own, needs_only_state=mode == "values", previous=call)
            async with aclosing(call.astream()) as chunks:
                async for chunk in chunks:
                    if not (own.approve and is_question(chunk)):
                        yield chunk
            if not call.questions:
                return
            input = await call.questions.answer()
            config = _for_next_run(config)

    def batch(self, inputs: Any, config: Any = None, **options: Any) -> Any:
        """As the graph's own method. Each input needs a `thread_id` of its own."""
        return self._plain.batch(inputs, self._separate(inputs, config), **options)

    async def abatch(self, inputs: Any, config: Any = None, **options: Any) -> Any:
        """As `batch`."""
        return await self._plain.abatch(inputs, self._separate(inputs, config), **options)

    def batch_as_completed(self, inputs: Any, config: Any = None, **options: Any) -> Any:
        """As `batch`."""
        return self._plain.batch_as_completed(inputs, self._separate(inputs, config), **options)

    def abatch_as_completed(self, inputs: Any, config: Any = None, **options: Any) -> Any:
        """As `batch`."""
        return self._plain.abatch_as_completed(inputs, self._separate(inputs, config), **options)

    def get_state(self, config: RunnableConfig | None = None, **options: Any) -> Any:
        """As the graph's own method, with the conversation's thread as the default."""
        return self._plain.get_state(self._open_blocking(config), **options)

    async def aget_state(self, config: RunnableConfig | None = None, **options: Any) -> Any:
        """As the graph's own method, with the conversation's thread as the default."""
        return await self._plain.aget_state(await self._open(config), **options)

    def get_state_history(self, config: RunnableConfig | None = None, **options: Any) -> Any:
        """As the graph's own method, with the conversation's thread as the default."""
        return self._plain.get_state_history(self._open_blocking(config), **options)

    async def aget_state_history(self, config: RunnableConfig | None = None, **options: Any) -> AsyncIterator[Any]:
        """As the graph's own method, with the conversation's thread as the default."""
        async for state in self._plain.aget_state_history(await self._open(config), **options):
            yield state

    def bulk_update_state(self, config: RunnableConfig | None, *args: Any, **options: Any) -> Any:
        """As the graph's own method, with the conversation's thread as the default."""
        return self._plain.bulk_update_state(self._open_blocking(config), *args, **options)

    async def abulk_update_state(self, config: RunnableConfig | None, *args: Any, **options: Any) -> Any:
        """As the graph's own method, with the conversation's thread as the default."""
        return await self._plain.abulk_update_state(await self._open(config), *args, **options)

    @property
    def _plain(self) -> Any:
        return super()

    def _separate(self, inputs: Any, config: Any) -> Any:
        """The config of a batch. Runs on one thread could begin in another order in a rerun, and swap their results."""
        configs = get_config_list(config, len(inputs))
        is_shared = len({str(named_thread(self, one)) for one in configs}) < len(configs)
        if is_shared and current_run() is None and configs[0].get("max_concurrency") != 1:
            raise ConfigError("the inputs of a batch run at once: pass a list of configs, each with its own thread_id")
        return config

    async def _open(self, config: RunnableConfig | None) -> Any:
        """The config with its thread, which is imported if that is due."""
        if _is_for_subgraph(config):
            return config
        named, importing = self._find(config)
        if require_context().in_step:
            await asyncio.to_thread(importing.preview)
        else:
            await run_async(importing.perform)
        return named

    def _open_blocking(self, config: RunnableConfig | None) -> Any:
        if _is_for_subgraph(config):
            return config
        named, importing = self._find(config)
        if require_context().in_step or _is_on_a_loop():
            importing.preview()
        else:
            run_blocking(importing.perform)
        return named

    def _find(self, config: RunnableConfig | None) -> tuple[RunnableConfig, Import]:
        session = current_session()
        named = with_thread(self, config)
        thread = session.thread(named["configurable"]["thread_id"])
        if (latest := thread.latest("")) and not session.is_unlabelled:
            self._owner.check_label(latest.graph, is_explicit=named_thread(self, config) is not None)
        return named, Import(session, thread, self._owner)


def _marked(options: dict[str, Any]) -> dict[str, Any]:
    """The options of `invoke`, which passes them on to `stream`."""
    return {**options, _INVOKED_MODE: options.get("stream_mode", "values") or ()}


def _is_for_subgraph(config: RunnableConfig | None) -> bool:
    """Whether a graph asks its subgraph, with its own thread and checkpointer."""
    return "__pregel_checkpointer" in (config or {}).get("configurable", {})


def _is_on_a_loop() -> bool:
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return False
    return True


def _for_next_run(config: RunnableConfig | None) -> Any:
    """Without the id of the first run, and the checkpoint at which it began."""
    options = (config or {}).get("configurable", {})
    kept = {name: value for name, value in (config or {}).items() if name != "run_id"}
    return kept | {"configurable": {name: options[name] for name in options if name not in _FIRST_RUN_OPTIONS}}
