"""Answers a graph's interrupts with the `approve=` function of its call."""

from __future__ import annotations

import inspect
import json
from collections.abc import Iterator
from typing import Any

from langgraph.types import Command, Interrupt, StateSnapshot

from actonce import WaitTimeout, current_context
from actonce.integrations.approvals import ApprovalRequest, Approver, ask
from actonce.integrations.handler_loop import run_blocking
from actonce.integrations.langgraph.run import Run
from actonce.integrations.langgraph.tools import asking_tool
from actonce.integrations.langgraph.values import digest

ARGUMENTS_CHARS_MAX = 60_000
"""Keeps an event below its limit of 256 KiB, at four bytes a character."""


class Questions:
    """The interrupts with which a run has ended."""

    def __init__(self, run: Run, state: StateSnapshot) -> None:
        nodes = {one.id: task.name for task in state.tasks for one in task.interrupts}
        self._asked = [(one, list(_requests(run, one, nodes.get(one.id, "")))) for one in state.interrupts]

    async def answer(self, approve: Approver) -> Command[Any] | None:
        """The input that resumes the graph, or None if it asks nothing."""
        answers = {}
        for interrupt, requests in self._asked:
            answers[interrupt.id] = _resume_value(
                interrupt, [await ask(approve, _announce(request)) for request in requests]
            )
        return Command(resume=answers) if answers else None

    def answer_blocking(self, approve: Approver) -> Command[Any] | None:
        """As `answer`."""
        answers = {}
        for interrupt, requests in self._asked:
            answers[interrupt.id] = _resume_value(
                interrupt, [_ask_blocking(approve, _announce(request)) for request in requests]
            )
        return Command(resume=answers) if answers else None


def is_question(chunk: Any) -> bool:
    """Whether a chunk reports an interrupt. The reader gets none of those that an approver answers."""
    payload = chunk[-1] if isinstance(chunk, tuple) and chunk else chunk
    if isinstance(payload, dict) and payload.keys() >= {"type", "ns", "data"}:  # version="v2"
        return bool(payload.get("interrupts")) or is_question(payload["data"])
    return isinstance(payload, dict) and bool(payload.get("__interrupt__"))


def _announce(request: ApprovalRequest) -> ApprovalRequest:
    """Tell the readers of the task's stream, as the other adapters do."""
    if (context := current_context()) is not None:
        arguments = request.arguments[:ARGUMENTS_CHARS_MAX].encode(errors="replace").decode()
        cut = {"truncated": True} if len(request.arguments) > ARGUMENTS_CHARS_MAX else {}
        context.emit({"type": "approval", "signal": request.signal, "name": request.tool, "arguments": arguments} | cut)
    return request


def _ask_blocking(approve: Approver, request: ApprovalRequest) -> Any:
    try:
        answer = approve(request)
    except WaitTimeout:
        return "Nobody approved this call in time."
    return run_blocking(lambda context: ask(lambda _: answer, request)) if inspect.isawaitable(answer) else answer


def _is_batch(value: Any) -> bool:
    """Whether it comes from `HumanInTheLoopMiddleware`."""
    return isinstance(value, dict) and "action_requests" in value and "review_configs" in value


def _is_single(value: Any) -> bool:
    """Whether it comes from that middleware with `interrupt_mode="per_call"`. A tool may ask with the same `type`."""
    return isinstance(value, dict) and value.get("type") == "tool_approval" and {"name", "args"} <= value.keys()


def _requests(run: Run, interrupt: Interrupt[Any], node: str) -> Iterator[ApprovalRequest]:
    value = interrupt.value
    if _is_batch(value):
        calls = [(action["name"], action["args"]) for action in value["action_requests"]]
    elif _is_single(value):
        calls = [(value["name"], value["args"])]
    else:
        calls = [(asking_tool(run, interrupt.id) or node, value)]
    for number, (tool, arguments) in enumerate(calls):
        place = digest(f"{run.journal.name} {interrupt.id} {number}".encode()).hex()[:16]
        text = json.dumps(arguments, ensure_ascii=False, default=str)
        yield ApprovalRequest(tool=tool, arguments=text, signal=f"approval-{place}", item=interrupt)


def _resume_value(interrupt: Interrupt[Any], answers: list[Any]) -> Any:
    """A plain interrupt gets False for a denial, since `if interrupt(...)` would take its reason for a yes."""
    if _is_batch(interrupt.value):
        return {"decisions": [_decision(answer) for answer in answers]}
    if _is_single(interrupt.value) and interrupt.response_schema is not None:
        return _decision(answers[0])
    return answers[0] is True


def _decision(answer: Any) -> dict[str, str]:
    if answer is True:
        return {"type": "approve"}
    return {"type": "reject", "message": answer} if isinstance(answer, str) and answer else {"type": "reject"}
