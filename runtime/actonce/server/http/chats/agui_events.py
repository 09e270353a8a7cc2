"""Writes the events of a turn as those of an AG-UI run. Needs the extra `ag-ui`."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Iterable, Iterator, Sequence
from contextlib import aclosing
from functools import partial
from itertools import count

from ag_ui import core as ag
from ag_ui.encoder import EventEncoder

from actonce.core.errors import ActonceError
from actonce.core.json_text import digest, well_formed
from actonce.facade.status.chats import ChatTurn
from actonce.features.chats.events import PARAGRAPH, ChatEvent, tool_error
from actonce.features.chats.passages import arguments_of
from actonce.features.chats.usage import Usage
from actonce.features.waits.questions import Question
from actonce.server.http.call import Call
from actonce.server.http.chats.dialogue import approval_id
from actonce.server.http.chats.following import KEEP_ALIVE, TurnFollower, tool_call_id

RESPONSE_SCHEMA = {
    "type": "object",
    "properties": {"approved": {"type": "boolean"}},
    "required": ["approved"],
    "additionalProperties": False,
}


def _encode(events: Iterable[ag.BaseEvent]) -> bytes:
    return "".join(map(EventEncoder().encode, events)).encode()


class RunWriter:
    """One run. The ids of its messages begin alike in every repeat, which so replaces what the client has of them."""

    def __init__(self, call: Call, run: ag.RunAgentInput) -> None:
        self._call = call
        self._run = run
        self._started = ag.RunStartedEvent(thread_id=run.thread_id, run_id=run.run_id)
        self._finished = partial(ag.RunFinishedEvent, thread_id=run.thread_id, run_id=run.run_id)
        prefix = digest(run.thread_id, sorted(entry.interrupt_id for entry in run.resume or ()) or run.run_id, size=6)
        attempt = call.queries.new_id()
        self._ids = (f"{prefix}-{attempt}-{number}" for number in count())
        self._history = [message for message in run.messages if not message.id.startswith(prefix)]
        self._open_message: str | None = None
        self._open_reasoning: str | None = None
        self._used = Usage()
        self._has_result: dict[str, bool] = {}
        """For each tool call that the client knows."""

    async def refuse(self, error: ActonceError, *, stays_open: bool) -> AsyncGenerator[bytes]:
        """A run that has answered nothing. `stays_open` is about the interrupts in its `resume`."""
        yield _encode([self._started, *self._fail(str(error), type(error).__name__, stays_open=stays_open)])

    async def write(
        self, followers: Sequence[TurnFollower], history: list[ag.Message] | None = None
    ) -> AsyncGenerator[bytes]:
        """The whole run: its turns in order, up to an interrupt. `history` replaces the client's messages."""
        self._history = self._history if history is None else history
        self._forget_own_calls()
        yield _encode([self._started])
        if history is not None or len(self._history) < len(self._run.messages):
            yield await self._snapshot()
        if not followers:
            yield _encode([self._finished(outcome=ag.RunFinishedSuccessOutcome())])
        while followers:
            follower, *followers = followers
            async with aclosing(follower.events(until_question=True)) as events:
                async for event in events:
                    if event is not None and event["type"] == "end":
                        self._add_usage(follower.usage())
                        followers = self._next_after(follower.turn, followers)
                        if followers:
                            yield _encode(self._pass_on(follower, event["error"]))
                            continue
                    yield KEEP_ALIVE if event is None else _encode(self._translate(event, follower.turn))
                    if event is not None and event["type"] == "reset":
                        self._forget_own_calls()
                        yield await self._snapshot()

    def _add_usage(self, used: Usage) -> None:
        self._used = total = Usage(*map(sum, zip(self._used, used, strict=True)))
        if any(total):
            self._finished = partial(self._finished, usage=[ag.TokenUsage(**total._asdict(), total_tokens=sum(total))])

    def _next_after(self, turn: ChatTurn, followers: Sequence[TurnFollower]) -> list[TurnFollower]:
        """None while the turn waits for the user, and none whose message it has taken."""
        known = ((one, self._call.queries.chat_turn(one.turn.task)) for one in followers if not turn.pending)
        return [follower for follower, later in known if later is None or later.merged_into != turn.task]

    def _pass_on(self, follower: TurnFollower, error: str | None) -> Iterator[ag.BaseEvent]:
        """Ends a turn that is not the run's last. Its text outlasts a takeover of the next one."""
        notice = "" if error is None else f"{PARAGRAPH}*The earlier message has failed: {error}*"
        if notice:
            yield from self._text(well_formed(notice))
        yield from self._end_text()
        if text := well_formed(follower.shown + notice).strip():
            self._history = [*self._history, ag.AssistantMessage(id=next(self._ids), content=text)]

    def _fail(self, message: str, code: str, *, stays_open: bool = False) -> Iterator[ag.BaseEvent]:
        """The official client forgets an interrupt only at RUN_FINISHED, and until then starts no run without it."""
        if self._run.resume and not stays_open:
            yield self._finished(outcome=ag.RunFinishedCancelledOutcome())
        yield ag.RunErrorEvent(message=message, code=code)

    async def _snapshot(self) -> bytes:
        return await self._call.work_on_body(lambda: _encode([ag.MessagesSnapshotEvent(messages=self._history)]))

    def _forget_own_calls(self) -> None:
        self._has_result = {}
        for message in self._history:
            if isinstance(message, ag.AssistantMessage):
                self._has_result.update((call.id, False) for call in message.tool_calls or ())
            elif isinstance(message, ag.ToolMessage):
                self._has_result[message.tool_call_id] = True

    def _translate(self, event: ChatEvent, turn: ChatTurn) -> Iterator[ag.BaseEvent]:
        event = {name: well_formed(value) if isinstance(value, str) else value for name, value in event.items()}
        if event["type"] == "delta":
            yield from self._text(event["text"])
            return
        if event["type"] == "reasoning":
            yield from self._reasoning(event["text"])
            return
        yield from self._end_text()
        match event:
            case {"type": "tool_call"}:
                call_id = tool_call_id(turn, event.get("id") or next(self._ids))
                yield from self._tool_call(call_id, event.get("name", ""), event.get("arguments", ""))
            case {"type": "tool_result", "id": given} if self._has_result.get(tool_call_id(turn, given)) is False:
                call_id = tool_call_id(turn, given)
                self._has_result[call_id] = True
                result = partial(ag.ToolCallResultEvent, message_id=next(self._ids), tool_call_id=call_id)
                if "failed" in event:
                    yield result(content=tool_error(event.get("result")), metadata={"failed": True})
                else:
                    yield result(content=event.get("result", ""))
            case {"type": "end", "state": "failed", "error": error}:
                yield from self._fail(error, "TaskFailed")
            case {"type": "end", "state": "stopped"}:
                yield self._finished(outcome=ag.RunFinishedCancelledOutcome())
            case {"type": "end"} if turn.approvals:
                yield from self._interrupt(turn)
            case {"type": "end", "answer": answer}:
                yield self._finished(outcome=ag.RunFinishedSuccessOutcome(), result=answer)

    def _text(self, delta: str) -> Iterator[ag.BaseEvent]:
        if self._open_message is None:
            yield from self._end_text()
            self._open_message = next(self._ids)
            delta = delta.removeprefix(PARAGRAPH) or delta
            yield ag.TextMessageStartEvent(message_id=self._open_message, role="assistant")
        yield ag.TextMessageContentEvent(message_id=self._open_message, delta=delta)

    def _reasoning(self, delta: str) -> Iterator[ag.BaseEvent]:
        if self._open_reasoning is None:
            yield from self._end_text()
            self._open_reasoning = next(self._ids)
            yield ag.ReasoningStartEvent(message_id=self._open_reasoning)
            yield ag.ReasoningMessageStartEvent(message_id=self._open_reasoning, role="reasoning")
        yield ag.ReasoningMessageContentEvent(message_id=self._open_reasoning, delta=delta)

    def _end_text(self) -> Iterator[ag.BaseEvent]:
        if self._open_reasoning is not None:
            yield ag.ReasoningMessageEndEvent(message_id=self._open_reasoning)
            yield ag.ReasoningEndEvent(message_id=self._open_reasoning)
            self._open_reasoning = None
        if self._open_message is not None:
            yield ag.TextMessageEndEvent(message_id=self._open_message)
            self._open_message = None

    def _tool_call(self, call_id: str, name: str, arguments: str) -> Iterator[ag.BaseEvent]:
        if call_id not in self._has_result:
            self._has_result[call_id] = False
            parent = next(self._ids)
            yield ag.ToolCallStartEvent(tool_call_id=call_id, tool_call_name=name or "tool", parent_message_id=parent)
            yield ag.ToolCallArgsEvent(tool_call_id=call_id, delta=arguments or "{}")
            yield ag.ToolCallEndEvent(tool_call_id=call_id)

    def _interrupt(self, turn: ChatTurn) -> Iterator[ag.BaseEvent]:
        for question in turn.approvals:
            if question.call_id:
                arguments = arguments_of(question, turn.steps)
                yield from self._tool_call(tool_call_id(turn, question.call_id), question.tool, arguments)
        interrupts = [_as_interrupt(turn, question) for question in turn.approvals]
        yield self._finished(outcome=ag.RunFinishedInterruptOutcome(interrupts=interrupts))


def _as_interrupt(turn: ChatTurn, question: Question) -> ag.Interrupt:
    """The arguments are in the metadata too, since no event can add them to a call that has ended."""
    arguments = arguments_of(question, turn.steps)
    return ag.Interrupt(
        id=approval_id(turn, question),
        reason="tool_call" if question.call_id else "confirmation",
        message=question.question,
        tool_call_id=tool_call_id(turn, question.call_id) if question.call_id else None,
        response_schema=RESPONSE_SCHEMA,
        metadata={"tool": question.tool, "arguments": arguments} if arguments else None,
    )
