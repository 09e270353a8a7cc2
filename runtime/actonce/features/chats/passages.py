"""What a turn has streamed, as far as its questions and its result do not say it, as loose notes. Pure.

A *passage* is the part of a turn's stream that follows its question with some number, or its start for 0. Most turns
stream only their answer, and need no note.
"""

from __future__ import annotations

from collections.abc import Iterable
from operator import itemgetter

import msgspec
from msgspec.structs import replace

from actonce.core.errors import PayloadInvalid, PayloadTooLarge
from actonce.core.values.payloads import pack_payload
from actonce.features.chats.events import PARAGRAPH, ChatEvent, Draft
from actonce.features.waits.questions import FIELD_CHARS_MAX, Question, bounded
from actonce_crdt import Note, Step, order, pack_value, read_note, unpack_value

NOTE_BYTES_MAX = 64 * 1024
SHORT_FIELD_CHARS = 200
"""For the arguments and results of a passage that is too large."""
TEXT_CHARS_MAX = 32_000
TOOLS_MAX = 200


class Tool(msgspec.Struct, frozen=True, array_like=True, omit_defaults=True):
    """A call, which came after `offset` characters of the passage's text."""

    offset: int
    id: str
    name: str
    arguments: str
    result: str | None = None
    """None until it has returned. Without a name, it is the result of a call in an earlier passage."""
    failed: bool = False


class Reasoning(msgspec.Struct, frozen=True, array_like=True):
    """What the model has reasoned after `offset` characters of the passage's text, and after some of its tools."""

    offset: int
    tools_before: int
    text: str


class Passage(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """`text` lacks what the question that ends the passage, or the turn's result, holds already."""

    text: str = ""
    is_open: bool = False
    """As `Draft.is_open`."""
    tools: tuple[Tool, ...] = ()
    reasoning: tuple[Reasoning, ...] = ()

    def in_order(self) -> list[Tool | Reasoning]:
        """Its tools and its reasoning, as they were emitted."""
        placed: list[tuple[int, Tool | Reasoning]] = [(one.tools_before, one) for one in self.reasoning]
        return [item for _, item in sorted([*placed, *enumerate(self.tools)], key=itemgetter(0))]

    def is_repeated_by(self, event: ChatEvent, text: str) -> bool:
        """Whether an event of a later run shows nothing new. `text` is all that this run has written."""
        match event["type"]:
            case "delta":
                return text in self.text
            case "reasoning":
                return event["text"] in "".join(one.text for one in self.reasoning)
            case "tool_call" | "tool_result":
                return any(tool.id == event.get("id", "") for tool in self.tools)
        return event["type"] == "reset" or event.get("state") == "delayed"


class Recording:
    """The passage that a run is streaming."""

    def __init__(self) -> None:
        self.draft = Draft()
        self._events: list[tuple[str, int, ChatEvent]] = []
        """Of tools and reasoning, each with the step that emitted it, and its offset."""

    def add(self, event: ChatEvent, step: str) -> None:
        self.draft.add(event)
        if event["type"] in ("tool_call", "tool_result"):
            self._events.append((step, len(self.draft.text), event))
        elif event["type"] == "reasoning":
            self._events.append((step, self.draft.ended_chars, event))

    def withdraw(self, step: str) -> None:
        """A step starts over."""
        self._events = [one for one in self._events if one[0] != step]

    def call_of(self, approval: ChatEvent) -> str:
        """Find the id of the call that an approval without one is about: the only unfinished call of its tool."""
        tools = self._without_text().tools
        calls = [tool for tool in tools if tool.name == approval.get("name") and tool.result is None]
        if len(calls) != 1 or calls[0].arguments not in ("", approval.get("arguments", calls[0].arguments)):
            return ""
        return calls[0].id

    def disclose_arguments(self, call_id: str) -> None:
        """The user is asked to approve this call, and so must see its arguments even if they are private."""
        for _, _, event in self._events:
            if event.get("id") == call_id and "withheld" in event:
                event["arguments"] = event.pop("withheld")

    def before_question(self) -> Passage:
        text = self.draft.text
        return replace(self._without_text(), text=text if len(text) > FIELD_CHARS_MAX else "")

    def at_end(self, result: object) -> Passage:
        """`result` is None if the run has none."""
        text = self.draft.text
        passage = self._without_text()
        before_last_tool = text[: self._events[-1][1]] if self._events else ""
        if _holds(result, text[len(before_last_tool) :].removeprefix(PARAGRAPH)):
            return replace(passage, text=before_last_tool)
        return replace(passage, text=text, is_open=bool(text) and self.draft.is_open)

    def _without_text(self) -> Passage:
        tools: dict[str | int, Tool] = {}
        deltas: dict[tuple[int, int], list[str]] = {}
        for _, offset, event in self._events:
            given = event.get("id", "")
            if event["type"] == "reasoning":
                deltas.setdefault((offset, len(tools)), []).append(event["text"])
            elif event["type"] == "tool_call":
                call = Tool(offset, given, event.get("name") or "tool", event.get("arguments", ""))
                tools.setdefault(given or len(tools), call)
            elif given:
                failed = "failed" in event
                result = event.get("result", "" if failed else "null")
                tools[given] = replace(tools.get(given, Tool(offset, given, "", "")), result=result, failed=failed)
        reasoning = tuple(Reasoning(*place, "".join(texts)) for place, texts in deltas.items())
        return Passage(tools=tuple(tools.values()), reasoning=reasoning)


def _holds(result: object, text: str) -> bool:
    """The chat's `answer=` may take the text from any field of the result."""
    if isinstance(result, str) or not text:
        return not text or text in str(result)
    try:
        return result is not None and text.encode(errors="surrogatepass") in pack_payload("the result", result)
    except PayloadInvalid, PayloadTooLarge:
        return False


def pack_passage(passage: Passage) -> bytes:
    """Shortened until it fits into a note: first reasoning, then the tools' fields, the text and the tools."""
    reasoning_chars = TEXT_CHARS_MAX
    packed = _packed(passage, TEXT_CHARS_MAX, FIELD_CHARS_MAX, TOOLS_MAX, reasoning_chars)
    while len(packed) > NOTE_BYTES_MAX and passage.reasoning and reasoning_chars > SHORT_FIELD_CHARS:
        reasoning_chars //= 2
        packed = _packed(passage, TEXT_CHARS_MAX, FIELD_CHARS_MAX, TOOLS_MAX, reasoning_chars)
    halvings = 0
    while len(packed) > NOTE_BYTES_MAX:
        packed = _packed(passage, TEXT_CHARS_MAX >> halvings, SHORT_FIELD_CHARS, TOOLS_MAX >> halvings, reasoning_chars)
        halvings += 1
    return packed


def _packed(passage: Passage, text_chars: int, field_chars: int, tools_max: int, reasoning_chars: int) -> bytes:
    dropped = max(len(passage.tools) - tools_max, 0)
    tools = tuple(
        Tool(
            tool.offset,
            bounded(tool.id),
            bounded(tool.name),
            bounded(tool.arguments, field_chars),
            tool.result and bounded(tool.result, field_chars),
            tool.failed,
        )
        for tool in passage.tools[dropped:]
    )
    reasoning = tuple(
        Reasoning(one.offset, one.tools_before - dropped, bounded(one.text, reasoning_chars))
        for one in passage.reasoning[max(len(passage.reasoning) - tools_max, 0) :]
    )
    text = bounded(passage.text, text_chars)
    return pack_value(msgspec.to_builtins(replace(passage, text=text, tools=tools, reasoning=reasoning)))


def passage_notes(steps: Iterable[Step]) -> dict[int, bytes]:
    """By number. That of the latest run counts, and after a partition that of the side whose steps count."""
    notes = [step for step in steps if read_note(step)[0] is Note.STREAMED]
    notes.sort(key=lambda step: (step.base_epoch, order(step.task, step.author), step.stamp))
    return {int(read_note(step)[1]): step.result for step in notes}


def arguments_of(question: Question, steps: Iterable[Step]) -> str:
    """The arguments of an approval, or else those of the call that it is about."""
    if question.arguments or not question.call_id:
        return question.arguments
    passages = read_passages(steps)
    tools = (tool for number in reversed(range(question.number)) for tool in passages.get(number, Passage()).tools)
    return next((tool.arguments for tool in tools if tool.id == question.call_id and tool.name), "")


def read_passages(steps: Iterable[Step]) -> dict[int, Passage]:
    return {number: msgspec.convert(unpack_value(note), Passage) for number, note in passage_notes(steps).items()}
