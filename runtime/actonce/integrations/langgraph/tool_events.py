"""`stream=True`: emits the calls of a graph's tools and their ends, whether a `ToolNode` or another node runs them."""

from __future__ import annotations

from typing import Any
from uuid import UUID  # noqa: TID251 - names the type UUID, and makes none

from langchain_core.callbacks import BaseCallbackHandler
from langchain_core.messages import ToolMessage
from langgraph.errors import GraphInterrupt, ParentCommand
from langgraph.types import Command

from actonce.integrations.events import Event, is_in_doubt, tool_call_event, tool_result_event
from actonce.integrations.langgraph.breakpoints import open_calls, take_call_id
from actonce.integrations.langgraph.callbacks import NAMESPACE
from actonce.integrations.langgraph.calls import enclosing_calls
from actonce.integrations.langgraph.run import Run
from actonce.integrations.langgraph.text_stream import TextStream
from actonce.integrations.langgraph.values import digest

_FAILED = "tool failed"


class ToolEvents(BaseCallbackHandler):
    """A failure is shown only when its node ends, since a retry may still succeed.

    Args:
        has_details: the events have the arguments, results and error texts.
    """

    run_inline = True
    raise_error = True
    ignore_llm = True
    ignore_chat_model = True

    def __init__(self, run: Run, stream: TextStream, *, has_details: bool) -> None:
        self._run = run
        self._stream = stream
        self._has_details = has_details
        self._nodes: dict[UUID, str] = {}
        """The namespaces of the running nodes. That of the graph itself is empty."""
        self._requested: dict[str, list[Any]] = {}
        """By namespace, the model's calls that were open when the node began."""
        self._running: dict[UUID, tuple[str, str, str, str]] = {}
        """The namespace, key, id and name of each call."""
        self._failures: dict[tuple[str, str], Event] = {
            (task, key): event for task, key, event in run.notes.recovered(_FAILED)
        }

    def on_chain_start(self, serialized: Any, inputs: Any, *, run_id: UUID, **options: Any) -> None:
        """Note the graph itself, and each of its nodes."""
        if not self._nodes:
            self._nodes[run_id] = ""
        elif any(tag.startswith("graph:step:") for tag in options.get("tags") or ()):
            task = self._nodes[run_id] = (options.get("metadata") or {}).get(NAMESPACE, "")
            self._requested[task] = open_calls(inputs)

    def on_chain_end(self, outputs: Any, *, run_id: UUID, **options: Any) -> None:
        """Show the failures within a node that has ended."""
        if (node := self._nodes.pop(run_id, None)) is not None:
            with self._run.session.lock:
                for task, key in [place for place in self._failures if place[0].startswith(node)]:
                    self._stream.show(task, key, self._failures.pop((task, key)))

    def on_chain_error(self, error: BaseException, *, run_id: UUID, **options: Any) -> None:
        """A node that has failed may run again, but the graph does not. A cancelled call may have acted."""
        if self._nodes.get(run_id) == "" and isinstance(error, Exception):
            self.on_chain_end(None, run_id=run_id)

    def on_tool_start(self, serialized: Any, text: str, *, run_id: UUID, **options: Any) -> None:
        """Show the call. If its node has passed only the arguments, it gets the id of the model's call."""
        call_id = options.get("tool_call_id")
        is_inner = len(enclosing_calls()) > (call_id is not None)  # a `ToolNode` has begun this very call
        if is_inner or (task := self._stream.public_task(options)) is None:
            return
        name = serialized["name"]
        arguments = text if options.get("inputs") is None else options["inputs"]
        key = digest(f"{task} {name} {call_id or arguments!r}".encode(errors="replace")).hex()[:16]
        call_id = call_id or take_call_id(list(self._requested.get(task, ())), name, arguments) or key
        self._running[run_id] = (task, key, call_id, name)
        self._stream.show(task, key, tool_call_event(call_id, name, arguments if self._has_details else None))

    def on_tool_end(self, output: Any, *, run_id: UUID, **options: Any) -> None:
        """Show what the model is told: not an artifact, or the rest of a `Command`."""
        if isinstance(output, Command):
            messages = output.update.get("messages") if isinstance(output.update, dict) else None
            output = messages[-1] if isinstance(messages, list) and messages else None
            output = output if isinstance(output, ToolMessage) else None
        if isinstance(output, ToolMessage):
            self._end(run_id, str(output.text), failed=output.status == "error")
        else:
            self._end(run_id, output, failed=False)

    def on_tool_error(self, error: BaseException, *, run_id: UUID, **options: Any) -> None:
        """An interrupt or a doubt leaves the call open, and a handoff to the parent graph is no failure."""
        if isinstance(error, ParentCommand):
            self.on_tool_end(error.args[0], run_id=run_id)
        elif not isinstance(error, GraphInterrupt) and not is_in_doubt(error):
            self._end(run_id, str(error) or type(error).__name__, failed=True)

    def _end(self, run_id: UUID, result: Any, *, failed: bool) -> None:
        if run_id not in self._running:
            return
        task, key, call_id, name = self._running.pop(run_id)
        if self._run.denied.get(call_id):
            return
        event = tool_result_event(call_id, name, result if self._has_details else None, failed=failed)
        with self._run.session.lock:
            if failed:
                self._failures[task, key] = event
                self._stream.note(_FAILED, task, key, event)
            else:
                self._stream.show(task, key, event)
