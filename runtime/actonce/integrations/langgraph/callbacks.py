"""The callback handlers by which a run sees what its nodes do beside their writes."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from typing import Any
from uuid import UUID  # noqa: TID251 - names the type UUID, and makes none

from langchain_core.callbacks import BaseCallbackHandler, CallbackManager, UsageMetadataCallbackHandler
from langchain_core.outputs import ChatGeneration, LLMResult
from langchain_core.runnables import RunnableConfig
from langgraph.types import Command

from actonce.engine.handler import adapter_api
from actonce.integrations.langgraph.calls import enclosing_work, retry_tool, tasks_in
from actonce.integrations.langgraph.journal import SEALED
from actonce.integrations.langgraph.resuming import UNTRACKED
from actonce.integrations.langgraph.run import Run

NAMESPACE = "langgraph_checkpoint_ns"
_USAGE = "usage"


def _updates_in(output: Any) -> Iterator[tuple[Any, Any]]:
    """The keys of the state that a node has returned, with their values."""
    if isinstance(output, Command):
        yield from _updates_in(output.update)
    elif isinstance(output, dict):
        yield from output.items()
    elif isinstance(output, list | tuple):
        for one in output:
            yield from _updates_in(one)


class TaskWatcher(BaseCallbackHandler):
    """Sees each task begin and end.

    Args:
        untracked: the keys of the `UntrackedValue`s, which no checkpointer is given.
    """

    run_inline = True
    raise_error = True
    ignore_llm = True
    ignore_chat_model = True

    def __init__(self, run: Run, untracked: frozenset[str]) -> None:
        self._run = run
        self._untracked = untracked
        self._tasks: dict[UUID, tuple[str, str]] = {}

    def on_chain_start(self, *_: Any, run_id: UUID, metadata: dict[str, Any] | None = None, **options: Any) -> None:
        """A task's namespace is that of its graph or caller, its name and its id. The first chain is the task."""
        if not metadata or NAMESPACE not in metadata:
            return
        outer, _bar, own = metadata[NAMESPACE].rpartition("|")
        name, _colon, task = own.rpartition(":")
        run = self._run
        with run.session.lock:
            if run.mutations.is_running(task):
                return
            run.starts[task] = run.numbering.begin(is_retry=task in run.starts or run.has_seats)
            run.running.add(task)
            run.task_names[task] = name
            self._tasks[run_id] = (outer, task)
            enclosing = (*enclosing_work(), *tasks_in(outer))
            superstep = (outer, metadata.get("langgraph_step"))
            if metadata.get("langgraph_path", [None])[-1] is True:  # a @task
                caller = outer.rpartition(":")[2]
                run.mutations.begin(task, enclosing, caller=caller)
                run.write_order.begin(task, superstep, caller=caller)
            else:
                run.mutations.begin(task, enclosing, graph=outer)
                run.write_order.begin(task, superstep)

    def on_chain_end(self, outputs: Any, *, run_id: UUID, **options: Any) -> None:
        """LangGraph stores the task's writes next."""
        if run_id in self._tasks:
            self._run.write_order.expect(self._tasks[run_id][1])
        self._end(outputs, run_id)

    def _end(self, outputs: Any, run_id: UUID) -> None:
        """An untracked value that cannot be serialized is a resource, which its owner opens again after a resume."""
        if run_id in self._tasks:
            graph, task = self._tasks.pop(run_id)
            for label, waiting_task in self._run.awaited_by.copy().items():
                if waiting_task == task:  # a timeout has abandoned the effect's thread, so the handler is replayed
                    adapter_api.abandon_effect(self._run.context, label)
            with self._run.session.lock:
                self._run.mutations.end(task)
                self._run.running.discard(task)
            for key, value in _updates_in(outputs):
                if key in self._untracked:
                    with suppress(TypeError):
                        self._run.notes.add(UNTRACKED, (graph, task, key, value), until=(task,))

    def on_chain_error(self, error: BaseException, *, run_id: UUID, **options: Any) -> None:
        """Also for an interrupt."""
        self._end(None, run_id)

    def on_tool_error(self, error: BaseException, *, tool_call_id: str | None = None, **options: Any) -> None:
        """A middleware may call the tool again."""
        if tool_call_id is not None:
            retry_tool(self._run)


def restore_usage(run: Run, config: RunnableConfig) -> list[BaseCallbackHandler]:
    """Tell LangChain's usage counters of the model calls in skipped work. Returns the handlers that record more."""
    handlers = CallbackManager.configure(config.get("callbacks")).handlers
    counters = [one for one in handlers if isinstance(one, UsageMetadataCallbackHandler)]
    for message in run.notes.recovered(_USAGE):
        for counter in counters:
            counter.on_llm_end(LLMResult(generations=[[ChatGeneration(message=message)]]))
    return [_UsageRecorder(run)] if counters else []


class _UsageRecorder(BaseCallbackHandler):
    run_inline = True
    ignore_chain = True

    def __init__(self, run: Run) -> None:
        self._run = run

    def on_llm_end(self, response: Any, **options: Any) -> None:
        if response.generations and response.generations[0] and isinstance(response.generations[0][0], ChatGeneration):
            message = response.generations[0][0].message.model_copy(update={"content": "", "additional_kwargs": {}})
            self._run.notes.add(_USAGE, message, until=(SEALED, *enclosing_work()))
