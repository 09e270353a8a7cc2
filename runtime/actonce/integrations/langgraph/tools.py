"""Records the calls of every `ToolNode` in a durable run.

Its public `wrap_tool_call` would not do: that is fixed when the node is built, and cannot give a call its own config.

The parallel calls of a node share one list of answers, and the first to call `interrupt` takes the first. So the
earliest call that asks is the one that is reported, and once there are answers the calls run in order.
"""

from __future__ import annotations

import asyncio  # noqa: TID251 - LangGraph runs on asyncio alone
import dataclasses
import functools
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import AbstractContextManager, contextmanager, suppress
from contextvars import ContextVar
from typing import Any

from langgraph.errors import GraphInterrupt
from langgraph.prebuilt import ToolNode

from actonce import NonRetryable
from actonce.integrations.effects import guarding_tool
from actonce.integrations.langgraph.breakpoints import denial
from actonce.integrations.langgraph.calls import SCRATCHPAD, NodeCall, is_in, tasks_in, unstored_graph
from actonce.integrations.langgraph.declared import check_in_run
from actonce.integrations.langgraph.interrupts import has_asked
from actonce.integrations.langgraph.journal import SEALED
from actonce.integrations.langgraph.noted_calls import note_request, note_result
from actonce.integrations.langgraph.records import Call
from actonce.integrations.langgraph.run import Run, current_run

_MARK = "__actonce_is_node__"

_siblings: ContextVar[dict[int, Future[BaseException | None]]] = ContextVar("actonce_langgraph_siblings")
"""The calls of the `ToolNode` that runs here, by identity and in order, each with the error that ends it."""


def mark_as_node(node: object) -> None:
    """This `ToolNode` or subgraph is a node of its own, as opposed to one that a node's function calls."""
    setattr(node, _MARK, True)


def is_node(node: object) -> bool:
    """Whether `mark_as_node` has marked it."""
    return hasattr(node, _MARK)


def asking_call(run: Run, interrupt_id: str) -> tuple[Any, Any, Any]:
    """The name, id and arguments of the tool call that has raised this interrupt. The first two may be None."""

    def load(key: str, default: Any) -> Any:
        record = run.thread.calls.get(key)
        return default if record is None or record.result is None else run.session.values.load(record.result, run.serde)

    call_id, arguments = load(f"{interrupt_id} call", (None, {}))
    return load(interrupt_id, None), call_id, arguments


@functools.cache
def record_tool_calls() -> None:
    """Have every `ToolNode` record each of its calls in a durable run. Elsewhere it works as before."""
    cls: Any = ToolNode
    cls._parse_input = _listing(cls._parse_input)
    cls._run_one = _ordering(_recording(cls._run_one))
    cls._arun_one = _ordering_async(_recording_async(cls._arun_one))


# Recording


def _recording(run_one: Callable[..., Any]) -> Callable[..., Any]:
    def recording(node: ToolNode, tool_call: Any, input_type: str, runtime: Any) -> Any:
        run = current_run()
        if run is None or not is_in(run, runtime.config) or unstored_graph(run, runtime.config):
            return run_one(node, tool_call, input_type, runtime)
        if (answer := _verdict(run, tool_call, runtime)) is not True:
            return denial(tool_call, answer)
        call = _begin(run, node, tool_call, runtime)
        if call.is_finished:
            return call.recorded_result()
        with _noting(run, call, tool_call, runtime) as returned, call.running(), guarding_tool():
            result = run_one(node, tool_call, input_type, dataclasses.replace(runtime, config=call.tool_config))
        if run.undeclared is not None:
            raise run.undeclared
        note_result(returned, tool_call, result)
        if call.can_be_skipped and not _is_only_call(node, runtime.state):
            call.finish(result, answers=call.answers)
            run.context.from_thread(call.enter)
        return result

    return recording


def _recording_async(run_one: Callable[..., Any]) -> Callable[..., Any]:
    async def recording(node: ToolNode, tool_call: Any, input_type: str, runtime: Any) -> Any:
        run = current_run()
        if run is None or not is_in(run, runtime.config) or unstored_graph(run, runtime.config):
            return await run_one(node, tool_call, input_type, runtime)
        if (answer := _verdict(run, tool_call, runtime)) is not True:
            return denial(tool_call, answer)
        call = _begin(run, node, tool_call, runtime)
        if call.is_finished:
            return call.recorded_result()
        with _noting(run, call, tool_call, runtime) as returned, call.running(), guarding_tool():
            result = await run_one(node, tool_call, input_type, dataclasses.replace(runtime, config=call.tool_config))
        if run.undeclared is not None:
            raise run.undeclared
        note_result(returned, tool_call, result)
        if call.can_be_skipped and not _is_only_call(node, runtime.state):
            call.finish(result, answers=call.answers)
            await run.on_loop(call.enter)
        return result

    return recording


def _begin(run: Run, node: ToolNode, tool_call: Any, runtime: Any) -> NodeCall:
    call = NodeCall(run, runtime.config, _name_of(tool_call), node.tools_by_name.get(tool_call["name"]))
    if not is_node(node):
        call.may_vary()
    return call


def _noting(run: Run, call: NodeCall, tool_call: Any, runtime: Any) -> AbstractContextManager[Callable[..., None]]:
    note_request(run.calls, runtime.state)
    return run.calls.calling(call.key, tool_call["id"], tool_call["name"], tool_call["args"])


def _verdict(run: Run, tool_call: Any, runtime: Any) -> Any:
    """True if the call may run. After a breakpoint, that takes the approval of these very arguments."""
    asked = run.verdicts.get(tasks_in(runtime.config["configurable"]["checkpoint_ns"])[-1])
    if asked is None:
        return True
    for call, answer in asked:
        if _name_of(call) == _name_of(tool_call):
            return answer
    raise NonRetryable(
        f"the call of {tool_call['name']!r} differs from those in the state's last message, which the approver was "
        "shown at the breakpoint: call interrupt() in the tool instead"
    )


def _name_of(tool_call: dict[str, Any]) -> str:
    """With the arguments, since some models give all their calls one id."""
    return f"{tool_call['name']} {tool_call['id']} {tool_call['args']!r}"


def _is_only_call(node: ToolNode, state: Any) -> bool:
    """The node's own writes follow at once, and record it."""
    messages = state.get("messages") if is_node(node) and isinstance(state, dict) else None
    return isinstance(messages, list) and bool(messages) and len(getattr(messages[-1], "tool_calls", ())) == 1


# The order of questions


class _Sibling:
    """One of the parallel calls of a node."""

    def __init__(self, run: Run, tool_call: Any, runtime: Any) -> None:
        siblings = _siblings.get()
        self._run = run
        self._call = tool_call
        self._options = runtime.config["configurable"]
        self._end = siblings[id(tool_call)]
        self._earlier = list(siblings.values())[: list(siblings).index(id(tool_call))]
        self.has_answers = bool(self._options[SCRATCHPAD].resume) or has_asked(run, runtime.config)

    def wait_blocking(self) -> None:
        """Wait for the earlier calls, and raise the first of their errors."""
        for end in self._earlier:
            if error := end.result():
                raise error

    async def wait(self) -> None:
        """As `wait_blocking`."""
        for end in self._earlier:
            if error := await asyncio.shield(asyncio.wrap_future(end)):
                raise error

    def note_question(self, pause: GraphInterrupt) -> None:
        """Record the call for the approver, unless a tool within it has asked."""
        run = self._run
        call = self._call
        root = self._options["checkpoint_map"][""]
        with run.session.lock, suppress(TypeError):  # a node may pass arguments that the serializer refuses
            new = [one.id for one in pause.args[0] if one.id not in run.thread.calls]
            for suffix, value in (("", call["name"]), (" call", (call["id"], dict(call["args"])))):
                for key in new:
                    ref = run.session.values.add(value, run.serde)
                    run.add(Call(thread=run.thread.id, checkpoint=root, key=key + suffix, result=ref), until=(SEALED,))

    @contextmanager
    def running(self) -> Iterator[None]:
        try:
            yield
        except BaseException as error:
            self._end.set_result(error)
            raise
        self._end.set_result(None)


def _listing(parse_input: Callable[..., Any]) -> Callable[..., Any]:
    def listing(node: ToolNode, input: Any) -> Any:
        tool_calls, input_type = parse_input(node, input)
        if run := current_run():
            check_in_run(run, node.tools_by_name.values())  # all at once, so that the error names them all
            tool_calls = [dict(tool_call) for tool_call in tool_calls]
            _siblings.set({id(tool_call): Future() for tool_call in tool_calls})
        return tool_calls, input_type

    return listing


def _ordering(run_one: Callable[..., Any]) -> Callable[..., Any]:
    def ordering(node: ToolNode, tool_call: Any, input_type: str, runtime: Any) -> Any:
        run = current_run()
        if run is None or not is_in(run, runtime.config):
            return run_one(node, tool_call, input_type, runtime)
        sibling = _Sibling(run, tool_call, runtime)
        with sibling.running():
            if sibling.has_answers:
                sibling.wait_blocking()
            try:
                return run_one(node, tool_call, input_type, runtime)
            except GraphInterrupt as pause:
                sibling.wait_blocking()
                sibling.note_question(pause)
                raise

    return ordering


def _ordering_async(run_one: Callable[..., Any]) -> Callable[..., Any]:
    async def ordering(node: ToolNode, tool_call: Any, input_type: str, runtime: Any) -> Any:
        run = current_run()
        if run is None or not is_in(run, runtime.config):
            return await run_one(node, tool_call, input_type, runtime)
        sibling = _Sibling(run, tool_call, runtime)
        with sibling.running():
            if sibling.has_answers:
                await sibling.wait()
            try:
                return await run_one(node, tool_call, input_type, runtime)
            except GraphInterrupt as pause:
                await sibling.wait()
                sibling.note_question(pause)
                raise

    return ordering
