"""Reads what a handler emits as the events of a chat, and builds the text that they add up to. Pure."""

from __future__ import annotations

import json
import re
from typing import Any, TypeAlias

from actonce.core.values.typed import json_default
from actonce.model.chats import ChatSpec
from actonce.model.conversations import call_payload_function

ChatEvent: TypeAlias = dict[str, Any]
PARAGRAPH = "\n\n"
_SENTENCE_END = re.compile(r"(^|\n|\D[.!?:。])\s*$")


def wait_marker(number: int) -> ChatEvent:
    """Marks the place of a turn's `number`-th question in its stream. To other readers it is an empty delta."""
    return {"type": "wait", "number": number, "delta": ""}


def read_event(chat: ChatSpec, emitted: object, *, with_withheld: bool = False) -> ChatEvent | None:
    """The standard form of an emitted value; None if a chat does not show it.

    A tool's event that is marked as private loses its arguments and its result. With `with_withheld`, the arguments
    move to the field "withheld" instead, since the card of an approval may have to show them.

    Raises:
        PayloadInvalid: the chat's `event` function raised.
    """
    if isinstance(emitted, str) and chat.event is None:  # most events, for which the patterns below are slow
        return {"type": "delta", "text": emitted}
    match emitted:
        case {"type": "wait", "number": int(number), "delta": ""}:
            return wait_marker(number)
    if chat.event is not None:
        emitted = call_payload_function("event", chat.kind, chat.event, emitted)
    match emitted:
        case {"type": "reasoning", "text": str(text)} if chat.show_reasoning and text:
            return {"type": "reasoning", "text": text}
        case {"type": "tool_call" | "tool_result" as kind, "private": True, **rest}:
            public = _standard_form({**rest, "type": kind, "arguments": None, "result": None})
            assert public is not None
            withheld = _texts({"withheld": rest.get("arguments")}, "withheld") if with_withheld else {}
            return public | withheld
    return _standard_form(emitted)


def read_approval(emitted: object) -> ChatEvent | None:
    """The standard form of an approval event outside a chat; None for any other value."""
    return _standard_form(emitted) if isinstance(emitted, dict) and emitted.get("type") == "approval" else None


def _standard_form(emitted: object) -> ChatEvent | None:
    match emitted:
        case str(text) | {"type": "delta", "text": str(text)}:
            return {"type": "delta", "text": text}
        case {"type": "message", "text": str(text), **rest} if not rest.get("truncated"):
            return {"type": "message", "text": text}
        case {"type": "tool_call" | "tool_result" as kind, **rest}:
            failure = {"failed": True} if kind == "tool_result" and rest.get("failed") is True else {}
            return {"type": kind, **_texts(rest, "id", "name", "arguments", "result"), **failure}
        case {"type": "approval", **rest}:
            given = _texts(rest, "signal", "question", "id", "name", "arguments")
            return {"type": "approval", "signal": "approval", **given}
        case {"delta": str(text), **rest} if "type" not in rest:
            return {"type": "delta", "text": text}
        case {"text": str(text), **rest} if "type" not in rest:
            return {"type": "text", "text": text}
    return None


def _texts(fields: dict[Any, Any], *names: str) -> dict[str, str]:
    return {name: as_text(fields[name]) for name in names if fields.get(name) is not None}


def as_text(value: object) -> str:
    """Text as it is, and any other value as JSON."""
    return value if isinstance(value, str) else json.dumps(value, ensure_ascii=False, default=json_default)


def tool_error(result: str | None) -> str:
    """The text that stands for a failed tool. Its start tells a page that it is no closed approval."""
    return f"the tool has failed: {result}" if result else "the tool has failed"


def with_answer(text: str, answer: str | None, *, is_open: bool) -> str:
    """What a turn has streamed, completed or replaced by its answer. `is_open` is that of the text's `Draft`."""
    if not answer or _ends_with(text, answer):
        return text
    follows = text and not is_open and not answer.startswith(text)
    return text + PARAGRAPH + answer if follows else answer


def _ends_with(text: str, answer: str) -> bool:
    """Whether the answer is the text apart from its spacing, or the last sentences of it."""
    text, answer = text.strip(), answer.strip()
    if text.endswith(answer):
        return _SENTENCE_END.search(text.removesuffix(answer)[-20:]) is not None
    return text.replace(PARAGRAPH, "") == answer.replace(PARAGRAPH, "")


class Draft:
    """The text of a turn so far. Each response of the model is a paragraph, which any event but a delta ends."""

    def __init__(self) -> None:
        self._ended = ""
        self._deltas: list[str] = []
        self.is_open = False
        """Whether text came last, and not a tool call or a question. Such text is meant as the answer."""

    @property
    def text(self) -> str:
        self._deltas[:] = ["".join(self._deltas)]
        return PARAGRAPH.join(filter(None, (self._ended, *self._deltas)))

    @property
    def ended_chars(self) -> int:
        """The length of the text before the open paragraph."""
        return len(self._ended)

    def add(self, event: ChatEvent) -> None:
        """A "message" replaces the open paragraph. A "text" replaces everything, unless it only repeats that."""
        if event["type"] == "reasoning":
            return
        self.is_open = "text" in event
        if event["type"] == "delta":
            self._deltas.append(event["text"])
            return
        if event["type"] == "text" and event["text"] != "".join(self._deltas):
            self._ended = ""
        if "text" in event:
            self._deltas = [event["text"]]
        self._ended = self.text
        self._deltas = []

    def drop_paragraph(self) -> None:
        """Forget the deltas of the open paragraph."""
        self._deltas = []
