"""Follows one turn, and yields the events from which every protocol builds its answer.

Text and tool calls come from the turn's stream, which may be reset or lost. Questions and the outcome come from the
replicated state. So the deltas since the last reset are from one run, and those of a success end with its answer.

After it has shown text, a reader pauses, and then takes all the pieces that have come meanwhile as one delta.
"""

from __future__ import annotations

import json
import math
from collections.abc import AsyncGenerator, Callable, Iterator
from contextlib import ExitStack, suppress
from functools import partial
from itertools import groupby
from operator import itemgetter

import anyio.lowlevel

from actonce.core.errors import ActonceError
from actonce.core.json_text import digest
from actonce.core.streams import KEEP_ALIVE_S
from actonce.core.world import nothing
from actonce.facade.status.chats import ChatTurn
from actonce.features.chats.events import ChatEvent, Draft, read_event, with_answer
from actonce.features.chats.usage import Usage
from actonce.features.streams.buffer import is_full_page
from actonce.features.streams.readers import Batch, Ended, Position, Reading
from actonce.server.http.chats.conversation import UNDISCLOSED, Conversation, approval_row
from actonce.server.http.responses import Refused
from actonce.server.http.waking import Wakeup
from actonce.tasks.replication.minority import CutOff
from actonce_crdt import unpack_value

STREAM_LAG_S = 0.5
"""How long a question or an outcome waits for the events before it. Their replica may be dead."""
KEEP_ALIVE = b": keep-alive\n\n"
PIECES = ("delta", "reasoning")


def data_line(value: object) -> bytes:
    """A server-sent event. It is ASCII, because some clients split lines at other characters too."""
    return f"data: {json.dumps(value)}\n\n".encode()


def tool_call_id(turn: ChatTurn, given: str) -> str:
    """The id of a tool call for a client. Some models use the same ids in every turn."""
    return f"{digest(turn.task, size=4)}-{given}"


def _with_joined_pieces(events: list[ChatEvent]) -> Iterator[ChatEvent]:
    for kind, group in groupby(events, key=itemgetter("type")):
        if kind in PIECES:
            yield {"type": kind, "text": "".join([event["text"] for event in group])}
        else:
            yield from group


class TurnFollower:
    """One reader of a turn, or of the turn that takes it."""

    def __init__(self, conversation: Conversation, task: str, *, after: int = 0, preface: str = "") -> None:
        """
        Args:
            after: leave out what came before the question with this number.
            preface: text that comes before the turn's own.

        Raises:
            Overloaded: the token has too many streams, even for a repeat or an answer.
        """
        conversation.call.allowance.open_stream(is_urgent=True)
        self._conversation = conversation
        self._commands = conversation.call.commands
        self.after = after
        self._can_retract = True
        self._has_ended = False
        self.preface = preface
        self.turn = conversation.turn(task)
        self.shown = ""
        """The deltas since the last reset."""
        self._has_shown_tools = False
        self._shown_reasoning = ""
        self._reasoning = ""
        """What the current run has reasoned."""
        self._announced: set[str] = set()
        self._position: Position | None = Position()
        """None once the stream has nothing more."""
        self._is_complete = False
        self._draft = Draft()
        self._marker = 0
        self._lag_ends_at = math.inf
        self._watches = ExitStack()
        self._wakeup = Wakeup()
        self._readings: list[Reading] | None = None
        """Receives the reply to the open read. None if no read is open."""
        self._cancel_read: Callable[[], None] = nothing
        self._is_paused = False
        self._is_stale = True
        self._may_be_cut_off = True

    def usage(self) -> Usage:
        """Of the part of the turn that this reader shows."""
        return self._conversation.call.queries.chat_activity(self.turn.task, after=self.after).usage

    def is_delayed(self) -> bool:
        """Whether the client is told that an outage or a paused action holds the turn up."""
        return bool(self._conversation.outage(self.turn))

    def has_acted(self) -> bool:
        return self._conversation.call.queries.chat_activity(self.turn.task).has_acted

    def stop(self) -> None:
        """Cancel the turn, unless this reader has come to its end or its question."""
        if not self._has_ended and not self._is_cut_off():
            with suppress(ActonceError):
                self._commands.cancel(self.turn.task, lambda state: None)

    async def events(self, *, until_question: bool, can_retract: bool = True) -> AsyncGenerator[ChatEvent | None]:
        """Yields None when it is time for a keep-alive. The last event is always an "end".

        Without `can_retract`, a rerun causes a reset only once its text differs.

        Raises:
            CutOff: the rest of the answer will not come here. The turn goes on, and another replica has it.
        """
        self._can_retract = can_retract
        preface = {"type": "delta", "text": self.preface}
        if self.preface:
            yield preface
        try:
            self._watches.callback(self._commands.watch_cut_off(self._conversation.guard, self._observe_cut_off))
            self._watch()
            keep_alive_at = self._wakeup.now() + KEEP_ALIVE_S
            while True:
                if self._is_stale:
                    self._refresh()
                if self._conversation.outage(self.turn) == "waiting":
                    events = [self._end("delayed")]
                elif not self._has_due_news():
                    if self._may_be_cut_off and self._lag_ends_at == math.inf:
                        self._raise_if_cut_off()
                    events = await self._take(await self._read(min(keep_alive_at, self._lag_ends_at)))
                elif self.turn.done is not None or self.turn.said is not None:
                    events = await self._ending()
                elif until_question:
                    await self._spread_question()
                    events = [*self._questions(), self._end("waiting")]
                else:
                    awaited = self._awaited_messages()
                    events = [*self._questions(), *awaited]
                for event in events:
                    yield event
                    if event["type"] == "end":
                        return
                    if event["type"] == "reset" and self.preface:
                        yield preface
                if self._wakeup.now() >= keep_alive_at:
                    yield None
                    keep_alive_at = self._wakeup.now() + KEEP_ALIVE_S
        except CutOff:
            self._has_ended = True
            raise
        except (ActonceError, Refused) as error:
            yield self._end("failed", error=UNDISCLOSED if self._conversation.call.is_end_user else str(error))
        finally:
            self._watches.close()
            self._close_read()
            self._wakeup.close()

    def _is_cut_off(self) -> bool:
        return self._conversation.call.queries.is_cut_off(self._conversation.guard)

    def _observe_cut_off(self) -> None:
        self._may_be_cut_off = True
        self._wakeup.wake()

    def _raise_if_cut_off(self) -> None:
        if self._is_cut_off():
            raise CutOff.refusal()
        self._may_be_cut_off = False

    def _watch(self) -> None:
        def changed() -> None:
            self._is_stale = True
            self._wakeup.wake()

        self._watches.callback(self._commands.watch_turn(self.turn.task, changed))

    def _refresh(self) -> None:
        self._is_stale = False
        self.turn = self._conversation.turn(self.turn.task)
        if self.turn.merged_into is not None:
            self.after = self.turn.follows
            self.turn = self._conversation.turn(self.turn.merged_into)
            self._watch()
            self._close_read()
            if self._position is None:  # else what it has read is the other turn's stream already
                self._position = Position()
                self._is_complete = False

    def _has_due_news(self) -> bool:
        """Whether there is an outcome or a new question, and no reason to wait for the stream any longer."""
        new = [question for question in self.turn.pending if question.key not in self._announced]
        if self.turn.done is None and self.turn.said is None and not new:
            self._lag_ends_at = math.inf
            return False
        if self._position is None or (new and all(0 < question.number <= self._marker for question in new)):
            return True
        self._lag_ends_at = min(self._lag_ends_at, self._wakeup.now() + STREAM_LAG_S)
        return self._wakeup.now() >= self._lag_ends_at

    # The stream

    async def _read(self, deadline: float) -> Reading | None:
        """The next part of the stream; None if the turn changes or the deadline comes first. The read stays open."""
        if not self._is_paused or self._lag_ends_at < math.inf:  # a question or an outcome waits for no pause
            self._open_read()
        if self._readings:
            await anyio.lowlevel.checkpoint()  # a reader that catches up must not hold the loop
        else:
            await self._wakeup.wait(deadline)
        readings = self._readings
        if not readings:
            return None
        self._readings = None
        return readings[0]

    def _open_read(self) -> None:
        self._is_paused = False
        if self._readings is not None or self._position is None:
            return
        readings: list[Reading] = []

        def reply(reading: Reading) -> None:
            readings.append(reading)
            self._wakeup.wake()

        self._readings = readings
        self._cancel_read = self._commands.read_stream(self.turn.task, self._position, reply, allow_gaps=False)

    def _close_read(self) -> None:
        self._cancel_read()
        self._readings = None
        self._is_paused = False

    def _resume(self) -> None:
        if self._is_paused:
            self._open_read()

    async def _take(self, reading: Reading | None) -> list[ChatEvent]:
        if isinstance(reading, Batch):
            self._position = reading.position
            if reading.events and self.turn.done is not None:
                self._lag_ends_at = math.inf
            events = list(self._apply(await self._decode(reading), is_reset=reading.reset is not None))
            if events and events[-1]["type"] in PIECES and not is_full_page(reading.events):
                self._is_paused = True
                self._conversation.call.streams.pauses.add(self._resume)
            return events
        self._is_stale = True
        if reading is not None:
            self._position = None
            self._is_complete = isinstance(reading, Ended)
        return []

    async def _decode(self, batch: Batch) -> list[ChatEvent]:
        chat = self._conversation.chat

        def decode() -> list[ChatEvent]:
            return [event for data in batch.events if (event := read_event(chat, unpack_value(data))) is not None]

        if chat.event is None:
            return await self._conversation.call.values.run(sum(map(len, batch.events)), decode)
        try:
            return await self._conversation.run_user_code(decode)
        except Refused:  # which is logged, and the answer does not depend on the stream
            self._position = None
            return []

    def _apply(self, events: list[ChatEvent], *, is_reset: bool) -> Iterator[ChatEvent]:
        if is_reset:
            self._draft = Draft()
            self._marker = 0
            self._reasoning = ""
            if self._can_retract and (self.shown or self._has_shown_tools or self._shown_reasoning):
                yield self._reset()
        for event in _with_joined_pieces(events):
            if event["type"] == "wait":
                self._marker = event["number"]
            if self._marker >= self.after:
                self._draft.add(event)
                if event["type"] in ("tool_call", "tool_result"):
                    yield from self._show_draft()
                    self._has_shown_tools = True
                    yield event
                elif event["type"] == "reasoning":
                    yield from self._show_draft()
                    yield from self._show_reasoning(event["text"])
        yield from self._show_draft()

    def _show_reasoning(self, delta: str) -> Iterator[ChatEvent]:
        """Leave out what a rerun repeats."""
        self._reasoning += delta
        if not self._shown_reasoning.startswith(self._reasoning):
            new = self._reasoning.removeprefix(self._shown_reasoning)
            self._shown_reasoning = self._reasoning
            yield {"type": "reasoning", "text": new}

    def _show_draft(self) -> Iterator[ChatEvent]:
        text = self._draft.text
        if not self.shown.startswith(text):  # else a rerun is catching up
            yield from self._show(text)

    def _show(self, text: str) -> Iterator[ChatEvent]:
        if not text.startswith(self.shown):
            yield self._reset()
        if new := text[len(self.shown) :]:
            self.shown = text
            yield {"type": "delta", "text": new}

    def _reset(self) -> ChatEvent:
        self.shown = ""
        self._has_shown_tools = False
        self._shown_reasoning = ""
        self._announced.clear()
        return {"type": "reset"}

    # The replicated state

    async def _spread_question(self) -> None:
        """The reply may go to any replica, and one that lacks the question would take it for a new message."""
        call = self._conversation.call
        with call.until_cut_off(call.queries.strict_guard(self._conversation.chat.kind)), suppress(Refused):
            await call.command(partial(self._commands.when_wait_is_known, self.turn.task))

    async def _spread_outcome(self) -> None:
        """If only this replica has the outcome when it is cut off, the others run the turn again."""
        call = self._conversation.call
        guard = call.queries.strict_guard(self._conversation.chat.kind)
        if guard != "available":
            with call.until_cut_off(guard):
                await call.command(partial(self._commands.when_outcome_is_known, self.turn.task))

    def _awaited_messages(self) -> list[ChatEvent]:
        """The new questions that the user's next message answers."""
        new = (one for one in self.turn.pending if not one.signal and one.key not in self._announced)
        return [{"type": "question", "task": self.turn.task, "key": question.key} for question in new]

    def _questions(self) -> Iterator[ChatEvent]:
        first = self.turn.pending[0]
        text = self._draft.text if self._marker >= first.number else ""
        yield from self._show(text or first.said)
        for question in self.turn.approvals:
            if question.key not in self._announced:
                yield {"type": "approval", "task": self.turn.task, **approval_row(self.turn, question)}
        self._announced.update(question.key for question in self.turn.pending)

    async def _ending(self) -> list[ChatEvent]:
        if self.turn.said is None:  # a reminder speaks before its outcome is written
            await self._conversation.call.command(partial(self._commands.result, self.turn.task))  # until it is on disk
            await self._spread_outcome()
        turn = self._conversation.turn(self.turn.task)
        if turn.done is None and turn.said is None:
            return []  # an operator has retried it
        if turn.state != "done":
            return [self._end(turn.state, error=await self._conversation.error(turn))]
        answer = await self._conversation.answer(turn)
        text = self._draft.text if self._is_complete else ""
        if self.shown and not self._is_complete and not answer:
            return [self._end("failed", error="the rest of the text is lost, and the turn has returned no answer")]
        text = with_answer(text, answer, is_open=self._draft.is_open)
        return [*self._show(text), self._end("done", answer=answer)]

    def _end(self, state: str, *, answer: str | None = None, error: str | None = None) -> ChatEvent:
        self._has_ended = True
        return {"type": "end", "task": self.turn.task, "state": state, "answer": answer, "error": error}
