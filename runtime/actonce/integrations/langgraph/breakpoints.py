"""The nodes before which `interrupt_before` or `interrupt_after` has stopped a run."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Any

from langchain_core.messages import AIMessage, ToolMessage
from langchain_core.runnables import RunnableBinding, RunnableWithFallbacks
from langgraph.prebuilt import ToolNode
from langgraph.types import StateSnapshot

from actonce import ConfigError

DENIED = "The user denied this call."


@dataclass(frozen=True, slots=True)
class Breakpoint:
    """One node that is due, or all `ToolNode`s of a graph that are."""

    node: str
    state: StateSnapshot
    calls: list[Any]
    """The tool calls that have no result yet."""
    tasks: list[str]
    is_for_tools: bool = False
    """A `ToolNode` can leave out single calls."""

    def check_visible(self, namespaces: Iterable[str]) -> None:
        """Raise `ConfigError` if the node has begun, and has stopped in a graph whose state LangGraph cannot find."""
        if any(task in namespace for namespace in namespaces for task in self.tasks):
            raise ConfigError(
                f"a graph inside the node {self.node!r} has a breakpoint that approve= cannot show: "
                "ask there with interrupt() or HumanInTheLoopMiddleware"
            )


def breakpoints_in(graph: Any, state: StateSnapshot) -> Iterator[Breakpoint]:
    """Of a graph and its subgraphs. A task that has neither finished nor asked stands at one."""
    due: dict[str, list[str]] = {}
    for task in state.tasks:
        if task.name not in state.next or task.result is not None:
            continue
        if isinstance(task.state, StateSnapshot) and task.state.next:
            yield from breakpoints_in(dict(graph.get_subgraphs())[task.name], task.state)
        elif not task.interrupts:
            due.setdefault(task.name, []).append(task.id)
    calls = open_calls(state.values)
    tools = [name for name in due if calls and _is_tool_node(graph.nodes[name].bound)]
    if tools:
        yield Breakpoint(tools[0], state, calls, [task for name in tools for task in due.pop(name)], is_for_tools=True)
    yield from (Breakpoint(name, state, calls, due[name]) for name in due)


def open_calls(values: Any) -> list[Any]:
    """The calls of the model's last message in a state that no tool has answered."""
    messages = values.get("messages") if isinstance(values, dict) else None
    answered = set()
    for message in reversed(messages if isinstance(messages, list) else []):
        if not isinstance(message, ToolMessage):
            calls = message.tool_calls if isinstance(message, AIMessage) else []
            return [call for call in calls if call["id"] not in answered]
        answered.add(message.tool_call_id)
    return []


def take_call_id(calls: list[Any], name: str, arguments: Any) -> Any:
    """Remove the first call with this name and these arguments, and return its id. None if there is none."""
    for index, call in enumerate(calls):
        if call["name"] == name and repr(call["args"]) == repr(arguments):
            return calls.pop(index)["id"]
    return None


def denial(call: Any, answer: Any) -> ToolMessage:
    """The result of a call that was not approved."""
    reason = f" {answer}" if isinstance(answer, str) and answer else ""
    return ToolMessage(DENIED + reason, name=call["name"], tool_call_id=call["id"], status="error")


def _is_tool_node(node: Any) -> bool:
    if isinstance(node, RunnableWithFallbacks):
        return _is_tool_node(node.runnable)
    return _is_tool_node(node.bound) if isinstance(node, RunnableBinding) else isinstance(node, ToolNode)
