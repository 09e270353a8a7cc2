"""Writes the events of a turn as the UI message stream of Vercel's AI SDK, for its versions 6 and 7."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Iterable, Iterator
from contextlib import aclosing
from itertools import count
from typing import Any, TypeAlias

from actonce.facade.status.chats import ChatTurn
from actonce.features.chats.events import PARAGRAPH, ChatEvent, tool_error
from actonce.features.chats.passages import Passage, arguments_of, read_passages
from actonce.features.waits.questions import Question
from actonce.server.http.chats.ai_sdk_ids import answer_id
from actonce.server.http.chats.ai_sdk_messages import StoredMessage, usage_metadata
from actonce.server.http.chats.ai_sdk_parts import (
    NO_LONGER_OPEN,
    WAS_STOPPED,
    Part,
    json_or_text,
    known_outputs,
    question_call,
)
from actonce.server.http.chats.ai_sdk_requests import ASKED_AGAIN, UiPart
from actonce.server.http.chats.dialogue import approval_id
from actonce.server.http.chats.following import KEEP_ALIVE, TurnFollower, data_line, tool_call_id
from actonce.server.http.chats.messages import ENDED_AFTER_ACTION, RESTART_NOTICE
from actonce.tasks.replication.minority import CutOff

Chunk: TypeAlias = dict[str, Any]
FAILED_NOTICE = "*This answer has failed.*"
_DONE = b"data: [DONE]\n\n"


def _encode(chunks: Iterable[Chunk]) -> bytes:
    return b"".join(map(data_line, chunks))


class MessageWriter:
    """One assistant message. Its id comes from its turn, so a resumed stream replaces what the client has of it."""

    def __init__(self, continued: Iterable[UiPart] = (), *, fails_over: bool = False) -> None:
        """
        Args:
            continued: the parts that the message has already, if the request answers its approvals.
            fails_over: the client discards what came before a second "start", and repeats its request if the stream
                lacks its end.
        """
        self._continued = [part for part in continued if part.tool_call_id]
        self._fails_over = fails_over
        self._stored: list[Part] = [{"type": "step-start"}]
        """The parts with which the message begins."""
        self._forget_written()

    def _forget_written(self) -> None:
        self._has_output = {part.tool_call_id: part.state.startswith("output") for part in self._continued}
        """For each tool call that the client knows."""
        self._step_calls: dict[str, str] = {}
        """The tool of each call in the current step."""
        self._approved: list[str] = []
        self._numbers = count()
        self._open_text: tuple[str, str] | None = None
        """The type and the id of the part that deltas go to."""

    async def write_notice(self, text: str, asking: ChatTurn | None, number: int) -> AsyncGenerator[bytes]:
        """With the approvals of `asking` again, since a client sends only the answers of its last message by itself."""
        chunks = [{"type": "start"}, *self._text(text), *self._end_text()]
        if asking is not None:
            chunks += self._ask(asking, asking.approvals[0].question, suffix=f"{ASKED_AGAIN}{number}")
        yield _encode([*chunks, {"type": "finish"}]) + _DONE

    async def write_stored(self, message: StoredMessage) -> AsyncGenerator[bytes]:
        """One that has ended, or waits for the user. A failure is in its metadata, or each page load would throw it."""
        is_asking = any(part.get("state") == "approval-requested" for part in message["parts"])
        reason = "error" if "error" in message["metadata"] else "tool-calls" if is_asking else "stop"
        finish = {"type": "finish", "finishReason": reason, "messageMetadata": message["metadata"]}
        start = {"type": "start", "messageId": message["id"]}
        parts = message["parts"]
        if reason == "error" and not self._fails_over and parts[-1].get("text") != ENDED_AFTER_ACTION:
            parts = [*parts, {"type": "text", "text": FAILED_NOTICE}]  # a page may not read the metadata
        yield _encode([start, *self._replay(parts), {"type": "finish-step"}, finish]) + _DONE

    async def write(self, answer: TurnFollower, begun: StoredMessage | None = None) -> AsyncGenerator[bytes]:
        """`begun` is the message up to where `answer` reads on.

        An attempt during an outage is held back until it shows something new, so the client keeps its delayed message.
        """
        name = answer_id(answer.turn.task, answer.after)
        known = None
        if begun is not None:
            name, self._stored = begun["id"], begun["parts"]
            if answer.is_delayed():
                known = read_passages(answer.turn.steps).get(answer.after, Passage())
        self._start = {"type": "start"} if self._continued else {"type": "start", "messageId": name}
        chunks = self._begin(answer.turn)
        held = [] if known is None else chunks[1:]
        yield _encode(chunks if known is None else chunks[:1])
        async with aclosing(answer.events(until_question=True, can_retract=self._fails_over)) as events:
            try:
                async for event in events:
                    if event is None:
                        yield KEEP_ALIVE
                        continue
                    held += self._translate(event, answer)
                    if known is None or not known.is_repeated_by(event, answer.shown):
                        yield _encode(held)
                        known, held = None, []
                    if self._fails_over and event.get("state") == "failed" and answer.turn.state != "failed":
                        return  # only the reading has failed, and another replica may do better
            except CutOff:
                if self._fails_over:
                    return  # without an error, which the client would count against the answer
                raise
        yield _DONE

    def _begin(self, turn: ChatTurn) -> list[Chunk]:
        return [self._start, *self._decisions(turn), *self._replay(self._stored)]

    def _decisions(self, turn: ChatTurn) -> Iterator[Chunk]:
        """The first answer stands. No chunk sets another one, but a new request removes that of this client."""
        for part in self._continued:
            if part.state == "approval-responded" and part.approval is not None:
                call = part.tool_call_id
                approved = turn.decisions.get(part.approval.question_key)
                if approved is not None and approved is not part.approval.approved:
                    yield {"type": "tool-approval-request", "toolCallId": call, "approvalId": part.approval.id}
                if approved:
                    self._approved.append(call)
                elif approved is None and part.approval.approved:
                    yield from self._output(call, "error", errorText=NO_LONGER_OPEN)
                else:
                    yield from self._output(call, "denied")

    def _replay(self, parts: Iterable[Part]) -> Iterator[Chunk]:
        for index, part in enumerate(parts):
            if part["type"] == "step-start":
                yield from ({"type": "finish-step"}, {"type": "start-step"}) if index else ({"type": "start-step"},)
                self._step_calls.clear()
            elif part["type"] in ("text", "reasoning"):
                yield from (*self._text(part["text"], part["type"]), *self._end_text())
            else:
                yield from self._replay_call(part["toolCallId"], part)

    def _replay_call(self, call: str, part: Part) -> Iterator[Chunk]:
        yield from self._input(call, part["type"].removeprefix("tool-"), part["input"], part["title"])
        match part["state"]:
            case "approval-requested":
                yield {"type": "tool-approval-request", "toolCallId": call, "approvalId": part["approval"]["id"]}
            case "approval-responded":
                self._approved.append(call)
            case "output-available":
                yield from self._output(call, "available", output=part["output"])
            case "output-error":
                yield from self._output(call, "error", errorText=part["errorText"])
            case "output-denied":
                yield from self._output(call, "denied")

    def _translate(self, event: ChatEvent, follower: TurnFollower) -> Iterator[Chunk]:
        match event:
            case {"type": "delta", "text": text}:
                yield from self._text(text)
            case {"type": "reasoning", "text": text}:
                yield from self._text(text, "reasoning")
            case {"type": "reset"} if self._fails_over:
                self._forget_written()
                yield from self._begin(follower.turn)
            case {"type": "reset"}:
                yield from self._text(RESTART_NOTICE)
            case {"type": "tool_call"}:
                call = tool_call_id(follower.turn, event.get("id") or f"{follower.after}.{next(self._numbers)}")
                if call not in self._has_output:
                    arguments = json_or_text(event.get("arguments") or "{}")
                    yield from self._input(call, event.get("name") or "tool", arguments)
            case {"type": "tool_result", "id": given, "failed": True}:
                error = tool_error(event.get("result"))
                yield from self._output(tool_call_id(follower.turn, given), "error", errorText=error)
            case {"type": "tool_result", "id": given}:
                output = json_or_text(event.get("result", "null"))
                yield from self._output(tool_call_id(follower.turn, given), "available", output=output)
            case {"type": "end", "state": "failed", "error": error}:
                yield from self._end_early(follower)
                yield {"type": "error", "errorText": error}
            case {"type": "end", "state": "stopped"}:
                yield from self._end_early(follower)
                for call in self._approved:
                    yield from self._output(call, "error", errorText=WAS_STOPPED)
                yield {"type": "abort"}
            case {"type": "end"}:
                yield from self._finish(follower)

    def _end_early(self, follower: TurnFollower) -> Iterator[Chunk]:
        for call, (outcome, fields) in known_outputs(follower.turn).items():
            yield from self._output(call, outcome, **fields)
        if follower.turn.done is not None and follower.has_acted():
            yield from self._text(PARAGRAPH + ENDED_AFTER_ACTION if follower.shown else ENDED_AFTER_ACTION)
        yield from self._end_text()

    def _finish(self, follower: TurnFollower) -> Iterator[Chunk]:
        """The client sends its request again as long as an approved call lacks an output."""
        for call in self._approved:
            yield from self._output(call, "available", output=None)
        if follower.turn.approvals:
            yield from self._ask(follower.turn, follower.shown)
        yield from self._end_text()
        reason = "tool-calls" if follower.turn.approvals else "stop"
        metadata = usage_metadata(follower.usage())
        if follower.is_delayed():
            metadata |= {"delayed": True, "delayedBy": follower.turn.delayed_by}
        yield {"type": "finish-step"}
        yield {"type": "finish", "finishReason": reason, "messageMetadata": metadata}

    def _ask(self, turn: ChatTurn, shown: str, *, suffix: str = "") -> Iterator[Chunk]:
        """The first question is text too, for a page without buttons, whose user types the reply."""
        asked: dict[str, Question] = {question_call(turn, one): one for one in turn.approvals}
        text = turn.approvals[0].question
        if not shown.rstrip().endswith(text):
            yield from self._text(PARAGRAPH + text if shown else text)
        if any(not self._has_output[call] for call in self._step_calls.keys() - asked.keys()):
            # The client sends its answers only once all other calls of the last step have an output.
            yield from self._end_text()
            yield from ({"type": "finish-step"}, {"type": "start-step"})
            self._step_calls.clear()
        for call, question in asked.items():
            arguments = json_or_text(arguments_of(question, turn.steps) or "{}")
            tool = question.tool or self._step_calls.get(call, "approval")
            yield from self._input(call, tool, arguments, question.question)  # which updates a call of this step
            name = approval_id(turn, question) + suffix
            yield {"type": "tool-approval-request", "toolCallId": call, "approvalId": name}

    def _text(self, delta: str, kind: str = "text") -> Iterator[Chunk]:
        if self._open_text is None or self._open_text[0] != kind:
            yield from self._end_text()
            self._open_text = kind, str(next(self._numbers))
            yield {"type": f"{kind}-start", "id": self._open_text[1]}
        yield {"type": f"{kind}-delta", "id": self._open_text[1], "delta": delta}

    def _end_text(self) -> Iterator[Chunk]:
        if self._open_text is not None:
            kind, name = self._open_text
            yield {"type": f"{kind}-end", "id": name}
            self._open_text = None

    def _input(self, call: str, name: str, arguments: object, title: str = "") -> Iterator[Chunk]:
        """`providerExecuted` keeps the page from running the tool, and from sending its output back."""
        self._has_output[call] = False
        self._step_calls[call] = name
        yield from self._end_text()
        fields = {"toolName": name, "title": title or name, "input": arguments, "providerExecuted": True}
        yield {"type": "tool-input-available", "toolCallId": call, **fields}

    def _output(self, call: str, outcome: str, **fields: object) -> Iterator[Chunk]:
        if self._has_output.get(call) is False:
            self._has_output[call] = True
            yield {"type": f"tool-output-{outcome}", "toolCallId": call, **fields}
