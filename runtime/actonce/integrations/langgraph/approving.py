"""Answers a graph's interrupts and breakpoints with the `approve=` of its call: a function, or the chat's user."""

from __future__ import annotations

import inspect
import json
from dataclasses import replace
from typing import Any, Literal

from langgraph.channels import LastValue
from langgraph.constants import END
from langgraph.types import Command, Interrupt, StateSnapshot

from actonce import ConfigError, WaitTimeout, current_context
from actonce.engine.handler import adapter_api
from actonce.integrations.approvals import ApprovalRequest, Approver, ask
from actonce.integrations.events import approval_event, bounded, emit
from actonce.integrations.handler_loop import run_blocking
from actonce.integrations.langgraph import cards
from actonce.integrations.langgraph.breakpoints import Breakpoint, breakpoints_in, denial, open_calls, take_call_id
from actonce.integrations.langgraph.cards import Card
from actonce.integrations.langgraph.noted_calls import note_request
from actonce.integrations.langgraph.run import Run
from actonce.integrations.langgraph.session import require_context
from actonce.integrations.langgraph.tools import asking_call
from actonce.integrations.langgraph.values import digest
from actonce.integrations.warning import warn_once

QUESTION_CHARS_MAX = 4000
"""Leaves room for the arguments in one event."""


class Questions:
    """The interrupts and breakpoints at which a run has ended. It is false if there are none.

    Args:
        shows_tools: the readers get tool events, so an approval event names its call.
    """

    def __init__(self, run: Run, graph: Any, approve: Approver | Literal[True], *, shows_tools: bool) -> None:
        self._run = run
        self._graph = graph
        self._is_for_user = approve is True
        self._approve = self._wait_for_user if approve is True else approve
        self._names_calls = shows_tools or self._is_for_user
        self._cards: dict[str, Card] = {}
        """By signal."""
        self._config = {"configurable": {"thread_id": run.thread.id}}
        state = self._state = graph._plain.get_state(self._config, subgraphs=True)
        self._interrupts = [(one, self._requests_for(one.id, one, self._asked_by(one))) for one in state.interrupts]
        stops = list(breakpoints_in(graph, state))
        if stops and not run.context.patched("langgraph-breakpoints"):  # an earlier run has left them to the handler
            stops = []
        for stop in stops:
            stop.check_visible(run.thread.checkpoints)
        self._breakpoints = [
            (one, self._requests_for(f"breakpoint {number}", one.state, _asked_at(one)))
            for number, one in enumerate(stops)
        ]
        self._requests = [request for _, requests in (*self._interrupts, *self._breakpoints) for request in requests]

    def __bool__(self) -> bool:
        return bool(self._requests)

    async def answer(self) -> Command[Any] | None:
        """The input with which the graph goes on."""
        return self._next_input({one.signal: await ask(self._approve, self._announce(one)) for one in self._requests})

    def answer_blocking(self) -> Command[Any] | None:
        """As `answer`."""
        answers = {one.signal: _ask_blocking(self._approve, self._announce(one)) for one in self._requests}
        return self._next_input(answers)

    def _asked_by(self, interrupt: Interrupt[Any]) -> list[Card]:
        """A function is told the node of the graph itself, and the user that of the innermost subgraph."""
        nodes, state = _path_to(interrupt, self._state)
        node = nodes[-1 if self._is_for_user else 0] if nodes else ""
        tool, call_id, arguments = asking_call(self._run, interrupt.id)
        asked = cards.read(interrupt, Card(tool or node, arguments, call_id), is_for_user=self._is_for_user)
        calls = open_calls(state.values)
        return [replace(one, call_id=one.call_id or take_call_id(calls, one.tool, one.arguments)) for one in asked]

    def _requests_for(self, question: str, item: Any, asked: list[Card]) -> list[ApprovalRequest]:
        requests = []
        for number, card in enumerate(asked):
            signal = f"approval-{digest(f'{self._run.journal.name} {question} {number}'.encode()).hex()[:16]}"
            text = json.dumps(card.arguments, ensure_ascii=False, default=str)
            requests.append(ApprovalRequest(tool=card.tool, arguments=text, signal=signal, item=item))
            self._cards[signal] = card
        return requests

    def _announce(self, request: ApprovalRequest) -> ApprovalRequest:
        """Tell the readers of the task's stream, as the other adapters do."""
        card = self._cards[request.signal]
        self._note(request.signal, card)
        arguments = request.arguments.encode(errors="replace").decode()
        question = (card.question or None) if self._is_for_user else None  # a function may emit its own
        if self._is_for_user and card.reply:
            emit({"type": "message", **bounded("text", question or arguments)})
        else:
            event = approval_event(request.signal, card.call_id, request.tool, arguments)
            if not (self._names_calls and card.call_id):
                del event["id"]
            emit(event | bounded("question", question and str(question)[:QUESTION_CHARS_MAX]))
        return request

    def _note(self, signal: str, card: Card) -> None:
        """Note the model's own call. A tool may ask with any other value."""
        asked = {"name": card.tool, "args": card.arguments}
        calls = [call for call in open_calls(self._state.values) if call["id"] == card.call_id]
        call = calls[0] if len(calls) == 1 else asked
        note_request(self._run.calls, self._state.values)
        self._run.calls.asking(signal, card.call_id, call["name"], call["args"])

    def _wait_for_user(self, request: ApprovalRequest) -> Any:
        context = require_context()
        return context.next_message() if self._cards[request.signal].reply else context.wait_for(request.signal)

    def _next_input(self, answers: dict[str, Any]) -> Command[Any] | None:
        for signal, card in self._cards.items():
            if self._is_for_user and card.reply:
                answers[signal] = card.reply(_text_of(answers[signal]))
            else:
                self._run.denied[card.call_id] = _is_denial(answers[signal])
        self._run.calls.answered({signal: not _is_denial(answer) for signal, answer in answers.items()})
        for stop, requests in self._breakpoints:
            verdicts = [answers[request.signal] for request in requests]
            if any(isinstance(verdict, Command) for verdict in verdicts):
                raise ConfigError(f"the breakpoint before {stop.node!r} takes no value: return True, False or a reason")
            if stop.is_for_tools:
                self._run.verdicts |= {task: list(zip(stop.calls, verdicts, strict=True)) for task in stop.tasks}
            elif verdicts[0] is not True:
                return self._end(verdicts[0])
        resume: dict[str, Any] = {}
        for interrupt, requests in self._interrupts:
            given = [answers[request.signal] for request in requests]
            if self._is_for_user and (inbox := cards.inbox_requests(interrupt.value)):
                resume[interrupt.id] = list(map(cards.inbox_response, inbox, given, strict=False))
                if None in resume[interrupt.id]:
                    return self._end(given[0])
            elif cards.needs_value(interrupt) and _is_denial(given[0]):
                return self._end(given[0])
            else:
                resume[interrupt.id] = _resume_value(interrupt, given)
        return Command(resume=resume) if resume else None

    def _end(self, answer: Any) -> Command[Any] | None:
        """Drop the nodes that are due. Open tool calls get a result, without which providers refuse the history."""
        self._graph.update_state(self._config, None, as_node=END)
        denials = [denial(call, answer) for call in open_calls(self._state.values)]
        if isinstance(self._graph.channels.get("messages"), LastValue) and denials:
            denials = [*self._state.values["messages"], *denials]
        return Command(update={"messages": denials}) if denials else None


def _text_of(message: Any) -> str:
    text = message.get("text") if isinstance(message, dict) else getattr(message, "text", message)
    if not isinstance(text, str):
        raise ConfigError("approve=True found no text in the user's reply: give the kind's payload a field 'text'")
    return text


def is_question(chunk: Any) -> bool:
    """Whether a chunk reports an interrupt. The reader gets none of those that an approver answers."""
    payload = chunk[-1] if isinstance(chunk, tuple) and chunk else chunk
    if isinstance(payload, dict) and payload.keys() >= {"type", "ns", "data"}:  # version="v2"
        return bool(payload.get("interrupts")) or is_question(payload["data"])
    return isinstance(payload, dict) and "__interrupt__" in payload


def _ask_blocking(approve: Approver, request: ApprovalRequest) -> Any:
    try:
        with adapter_api.reading_answer(request.signal):
            answer = approve(request)
    except WaitTimeout:
        return "Nobody approved this call in time."
    if inspect.isawaitable(answer) or (answer is False and current_context() is not None):  # which may have a reason
        return run_blocking(lambda context: ask(lambda _: answer, request))
    return answer


def _is_denial(answer: Any) -> bool:
    return answer is None or answer is False or isinstance(answer, str)


def _path_to(interrupt: Interrupt[Any], state: StateSnapshot) -> tuple[list[str], StateSnapshot]:
    """The nodes in which an interrupt was raised, outermost first, and the state of the last one's graph."""
    for task in state.tasks:
        if any(one.id == interrupt.id for one in task.interrupts):
            nodes, inner = _path_to(interrupt, task.state) if isinstance(task.state, StateSnapshot) else ([], state)
            return [task.name, *nodes], inner
    return [], state


def _asked_at(stop: Breakpoint) -> list[Card]:
    """The rest of the state may be private, so only `request.item` has it."""
    if stop.is_for_tools:
        return [Card(call["name"], call["args"], call["id"]) for call in stop.calls]
    return [Card(stop.node, [{"name": call["name"], "args": call["args"]} for call in stop.calls] or {})]


def _resume_value(interrupt: Interrupt[Any], answers: list[Any]) -> Any:
    """A plain interrupt gets False for a denial, since `if interrupt(...)` would take its reason for a yes."""
    if cards.is_batch(interrupt.value):
        return {"decisions": [_decision(answer) for answer in answers]}
    if cards.is_single(interrupt.value) and interrupt.response_schema is not None:
        return _decision(answers[0])
    if isinstance(answers[0], Command):
        return _given(answers[0])
    if cards.inbox_requests(interrupt.value):
        warn_once(
            "an interrupt in Agent Inbox's format gets True or False from its approve= function, and not a list of "
            "responses: pass approve=True, or return Command(resume=[{'type': 'accept', 'args': None}])"
        )
    if not cards.needs_value(interrupt):
        return answers[0] is True
    if answers[0] is True:
        raise ConfigError(
            "True does not fit the response_schema of this interrupt: let the approver return a value that does, "
            "as in Command(resume=value)"
        )
    return answers[0]


def _given(command: Command[Any]) -> Any:
    if command.update is not None or command.goto or command.graph:
        raise ConfigError("an approver may return Command(resume=...) with nothing else: let the node update the state")
    return command.resume


def _decision(answer: Any) -> Any:
    if isinstance(answer, Command):
        return _given(answer)
    if answer is True:
        return {"type": "approve"}
    return {"type": "reject", "message": answer} if isinstance(answer, str) and answer else {"type": "reject"}
