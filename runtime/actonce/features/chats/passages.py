"""What a turn has streamed, as far as its questions and its result do not say it, as loose notes. Pure.

A *passage* is the part of a turn's stream that follows its question with some number, or its start for 0. Most turns
stream only their answer, and need no note.
"""

from __future__ import annotations

from collections.abc import Iterable

import msgspec
from msgspec.structs import replace

from actonce.core.errors import PayloadInvalid, PayloadTooLarge
from actonce.core.values.payloads import pack_payload
from actonce.features.chats.events import PARAGRAPH, ChatEvent, Draft
from actonce.features.chats.questions import FIELD_CHARS_MAX, bounded
from actonce_crdt import Note, Step, order, pack_value, read_note, unpack_value

NOTE_BYTES_MAX = 64 * 1024
SHORT_FIELD_CHARS = 200
"""For the arguments and results of a passage that is too large."""
TEXT_CHARS_MAX = 32_000
TOOLS_MAX = 200


class Tool(msgspec.Struct, frozen=True, array_like=True):
    """A call, which came after `offset` characters of the passage's text."""

    offset: int
    id: str
    name: str
    arguments: str
    result: str | None = None
    """None until it has returned. Without a name, it is the result of a call in an earlier passage."""


class Passage(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """`text` lacks what the question that ends the passage, or the turn's result, holds already."""

    text: str = ""
    is_open: bool = False
    """As `Draft.is_open`."""
    tools: tuple[Tool, ...] = ()


class Recording:
    """The passage that a run is streaming."""

    def __init__(self) -> None:
        self.draft = Draft()
        self._events: list[tuple[str, int, ChatEvent]] = []
        """Of tools, each with the step that emitted it, and its offset."""

    def add(self, event: ChatEvent, step: str) -> None:
        self.draft.add(event)
        if event["type"] in ("tool_call", "tool_result"):
            self._events.append((step, len(self.draft.text), event))

    def withdraw(self, step: str) -> None:
        """A step starts over."""
        self._events = [one for one in self._events if one[0] != step]

    def before_question(self) -> Passage:
        text = self.draft.text
        return Passage(text=text if len(text) > FIELD_CHARS_MAX else "", tools=self._tools())

    def at_end(self, result: object) -> Passage:
        """`result` is None if the run has none."""
        text = self.draft.text
        tools = self._tools()
        before_last_tool = text[: self._events[-1][1]] if self._events else ""
        if _holds(result, text[len(before_last_tool) :].removeprefix(PARAGRAPH)):
            return Passage(text=before_last_tool, tools=tools)
        return Passage(text=text, is_open=bool(text) and self.draft.is_open, tools=tools)

    def _tools(self) -> tuple[Tool, ...]:
        tools: dict[str | int, Tool] = {}
        for _, offset, event in self._events:
            given = event.get("id", "")
            if event["type"] == "tool_call":
                call = Tool(offset, given, event.get("name") or "tool", event.get("arguments", ""))
                tools.setdefault(given or len(tools), call)
            elif given:
                tools[given] = replace(
                    tools.get(given, Tool(offset, given, "", "")), result=event.get("result", "null")
                )
        return tuple(tools.values())


def _holds(result: object, text: str) -> bool:
    """The chat's `answer=` may take the text from any field of the result."""
    if isinstance(result, str) or not text:
        return not text or text in str(result)
    try:
        return result is not None and text.encode(errors="surrogatepass") in pack_payload("the result", result)
    except (PayloadInvalid, PayloadTooLarge):
        return False


def pack_passage(passage: Passage) -> bytes:
    """Shortened until it fits into a note: first the tools' fields, and then the text and the number of tools."""
    packed = _packed(passage, TEXT_CHARS_MAX, FIELD_CHARS_MAX, TOOLS_MAX)
    halvings = 0
    while len(packed) > NOTE_BYTES_MAX:
        packed = _packed(passage, TEXT_CHARS_MAX >> halvings, SHORT_FIELD_CHARS, TOOLS_MAX >> halvings)
        halvings += 1
    return packed


def _packed(passage: Passage, text_chars: int, field_chars: int, tools_max: int) -> bytes:
    tools = tuple(
        Tool(
            tool.offset,
            bounded(tool.id),
            bounded(tool.name),
            bounded(tool.arguments, field_chars),
            tool.result and bounded(tool.result, field_chars),
        )
        for tool in passage.tools[max(len(passage.tools) - tools_max, 0) :]
    )
    return pack_value(msgspec.to_builtins(replace(passage, text=bounded(passage.text, text_chars), tools=tools)))


def passage_notes(steps: Iterable[Step]) -> dict[int, bytes]:
    """By number. That of the latest run counts, and after a partition that of the side whose steps count."""
    notes = [step for step in steps if read_note(step)[0] is Note.STREAMED]
    notes.sort(key=lambda step: (step.base_epoch, order(step.task, step.author), step.stamp))
    return {int(read_note(step)[1]): step.result for step in notes}


def read_passages(steps: Iterable[Step]) -> dict[int, Passage]:
    return {number: msgspec.convert(unpack_value(note), Passage) for number, note in passage_notes(steps).items()}
