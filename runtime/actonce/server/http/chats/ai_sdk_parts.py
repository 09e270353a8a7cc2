"""Builds the parts of an assistant's message from a stored turn, as `MessageWriter` would have streamed them. Pure."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import takewhile
from typing import Any, TypeAlias

import msgspec

from actonce.facade.status.chats import ChatTurn
from actonce.features.chats.calls import ACTED, NOT_RUN, Fate
from actonce.features.chats.events import PARAGRAPH, tool_error, with_answer
from actonce.features.chats.passages import Passage, Reasoning, arguments_of, read_passages
from actonce.features.waits.questions import Question, Reason, notes_in
from actonce.server.http.chats.dialogue import approval_id
from actonce.server.http.chats.following import tool_call_id
from actonce.server.http.chats.messages import ENDED_AFTER_ACTION

Part: TypeAlias = dict[str, Any]
NO_LONGER_OPEN = "this approval was no longer open"
WAS_STOPPED = "the turn was stopped"
_EXPIRED = "Nobody approved this "
"""How the result of a call begins whose approval has timed out, in our loop and in the adapters."""
_STEP: Part = {"type": "step-start"}
_OUTPUTS: dict[Fate, tuple[str, Part]] = {
    Fate.RETURNED: ("available", {"output": None}),
    Fate.FAILED: ("error", {"errorText": tool_error(None)}),
    Fate.ACTED: ("available", {"output": ACTED}),
    Fate.NOT_RUN: ("error", {"errorText": tool_error(NOT_RUN)}),
}


def json_or_text(text: str) -> object:
    try:
        return msgspec.json.decode(text)
    except ValueError, RecursionError:
        return text


def question_call(turn: ChatTurn, question: Question) -> str:
    """The id of the tool call that stands for an approval."""
    return tool_call_id(turn, question.call_id or question.key)


def known_outputs(turn: ChatTurn) -> dict[str, tuple[str, Part]]:
    """Give the outcome and its fields for each call of an unsuccessful turn whose fate is known."""
    return {tool_call_id(turn, call): _OUTPUTS[fate] for call, fate in turn.fates.items() if fate in _OUTPUTS}


def last_answered(turn: ChatTurn) -> int:
    """The number of the latest approval that has an answer, or 0."""
    return max((question.number for question in turn.asked if question.key in turn.decisions), default=0)


def answer_parts(
    turn: ChatTurn, start: int, end: int | None, *, answer: str | None, has_acted: bool, is_delayed: bool = False
) -> list[Part]:
    """From the question with the number `start` up to and with that of `end`, or else as far as the turn is settled.

    Args:
        answer: the turn's result as text, if it has succeeded.
        has_acted: it has failed or was stopped after an action.
        is_delayed: add what its last attempt has streamed before an outage.
    """
    if end is None and turn.state in ("queued", "running") and not is_delayed:
        end = max(start, last_answered(turn))
    passages = read_passages(turn.steps)
    questions = {one.number: one for one in turn.asked}
    last = max(questions, default=0)
    message = _Message(turn)
    for number in range(start, last if end is None else min(end, last)):
        question = questions.get(number + 1, Question())
        passage = passages.get(number, Passage())
        message.add(passage.text or question.said, passage, number)
        if question.signal:
            message.ask(question)
    if end is None and turn.state != "waiting":
        passage = passages.get(max(start, last), Passage())
        message.add(with_answer(passage.text, answer, is_open=passage.is_open), passage, last)
        message.add(ENDED_AFTER_ACTION if has_acted else "", Passage(), last)
    elif end is None:
        for question in turn.approvals:
            if not question.number:  # it began before the kind was a chat
                message.ask(question)
    return message.finish(passages.values())


class _Message:
    """A step begins with each request that a page would have made, that is after each answered approval."""

    def __init__(self, turn: ChatTurn) -> None:
        self._turn = turn
        self._decisions = turn.decisions
        self._parts: list[Part] = [_STEP]
        self._calls: dict[str, Part] = {}
        self._step_text = ""
        self._is_asking = False

    def add(self, text: str, passage: Passage, number: int) -> None:
        """A passage. If its text was replaced after a call, the call's place in it is lost."""
        if self._is_asking:
            return  # a page sees nothing that follows an open question
        done = 0
        for index, item in enumerate(passage.in_order()):
            if item.offset > done and not (text[item.offset - 1 : item.offset + 1]).isalnum():
                self._text(text[done : item.offset])
                done = item.offset
            if isinstance(item, Reasoning):
                self._parts.append({"type": "reasoning", "text": item.text, "state": "done"})
                continue
            call = tool_call_id(self._turn, item.id or f"{number}.{index}")
            if item.name and call not in self._calls:
                self._call(call, item.name, item.arguments, item.name)
        self._text(text[done:])

    def ask(self, question: Question) -> None:
        if not self._is_asking and not self._step_text.rstrip().endswith(question.question):
            self._text(question.question)
        call = question_call(self._turn, question)
        part = self._calls.get(call)
        arguments = arguments_of(question, self._turn.steps)
        if part is None or part["state"] != "input-available":
            self._settle(part, "available", output=None)  # the call asks once more, and its result goes to that card
            part = self._call(call, question.tool or "approval", arguments, question.question)
        else:
            part |= {"title": question.question, "input": json_or_text(arguments or "{}")}
            if question.tool:
                part["type"] = f"tool-{question.tool}"
        approval: dict[str, object] = {"id": approval_id(self._turn, question)}
        if question in self._turn.approvals:
            part |= {"state": "approval-requested", "approval": approval}
            self._is_asking = True
            return
        approved = self._decisions.get(question.key)
        if approved is None:
            part |= {"state": "output-error", "errorText": NO_LONGER_OPEN}
        else:
            approval["approved"] = approved
            if (reason := dict(notes_in(self._turn.steps, Reason)).get(question.key)) is not None:
                approval["reason"] = reason.text
            part |= {"state": "approval-responded" if approved else "output-denied", "approval": approval}
        if not self._is_asking:
            self._parts.append(_STEP)
            self._step_text = ""

    def finish(self, passages: Iterable[Passage]) -> list[Part]:
        """A result may lie in a later passage than its call."""
        for tool in (tool for passage in passages for tool in passage.tools if tool.result is not None):
            called = self._calls.get(tool_call_id(self._turn, tool.id))
            if called and called.get("errorText") == NO_LONGER_OPEN and (tool.result or "").startswith(_EXPIRED):
                called["callProviderMetadata"] = {"actonce": {"expired": True}}  # released pages read the error's text
            if self._turn.fates.get(tool.id) is Fate.ACTED:
                continue  # it has only failed together with its turn
            if tool.failed:
                self._settle(called, "error", errorText=tool_error(tool.result))
            else:
                self._settle(called, "available", output=json_or_text(tool.result or ""))
        for call, (outcome, fields) in known_outputs(self._turn).items():
            self._settle(self._calls.get(call), outcome, **fields)
        for part in self._calls.values():
            if part["state"] == "approval-responded" and self._turn.state in ("done", "waiting"):
                self._settle(part, "available", output=None)
            elif part["state"] == "approval-responded" and self._turn.state == "stopped":
                part |= {"state": "output-error", "errorText": WAS_STOPPED}
        asked = [part for part in self._parts if part.get("state") == "approval-requested"]
        last_step = list(takewhile(lambda part: part != _STEP, reversed(self._parts)))
        has_running_call = any(part.get("state") == "input-available" for part in last_step)
        if any(has_running_call or part not in last_step for part in asked):
            # The client sends only the answers of its last step, and only once the other calls there have an output.
            return [*(part for part in self._parts if part not in asked), _STEP, *asked]
        return self._parts

    def _text(self, text: str) -> None:
        if not text:
            return
        text = PARAGRAPH + text.removeprefix(PARAGRAPH) if self._step_text else text
        self._step_text += text
        if self._parts[-1]["type"] == "text":
            self._parts[-1]["text"] += text
        else:
            self._parts.append({"type": "text", "text": text, "state": "done"})

    def _call(self, call: str, name: str, arguments: str, title: str) -> Part:
        part = self._calls[call] = {"type": f"tool-{name}", "toolCallId": call, "state": "input-available"}
        part |= {"title": title, "input": json_or_text(arguments or "{}"), "providerExecuted": True}
        self._parts.append(part)
        return part

    def _settle(self, part: Part | None, outcome: str, **fields: object) -> None:
        if part is not None and part["state"] in ("input-available", "approval-responded"):
            part |= {"state": f"output-{outcome}", **fields}
