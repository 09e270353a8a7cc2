"""A client's messages in one form for all protocols, and the lines that we add to an answer and read back. Pure."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from actonce.core.json_text import digest
from actonce.core.replies import read_verdict
from actonce.features.chats.events import PARAGRAPH
from actonce.features.waits.questions import Question, Reply

RESTART_NOTICE = "\n\n---\n*Disregard the text above. The answer starts again:*\n\n"
ACTED_NOTICE = "*The same message has already led to an action, so it was not run again. To run it, send it once more.*"
BUSY_NOTICE = "*The same message is still being answered, so it was not run again. To run it, send it once more.*"
ENDED_AFTER_ACTION = "*This answer has ended early, but an action had already been started.*"
"""Also for the model: one that saw its message unanswered would carry that out again."""
ROLES = {"system": "system", "developer": "system", "user": "user", "assistant": "assistant"}
"""Messages with other roles, as those of tools, are left out."""
_REFERENCE = re.compile(r"\(approval ([0-9a-f]{8})\)")
_CHAT_MARK = re.compile(r"\[chat\]: ([0-9a-f]{24})\s*\Z")
_OWN_LINES = re.compile(rf'Reply "yes" or "no"\. {_REFERENCE.pattern}|{_CHAT_MARK.pattern}')
_DATA_URL = re.compile(r"data:([^;,]{1,200})[;,]")
_FILE_NOTE = re.compile(r"\[The file .* is (left out here|at .*)\]", re.DOTALL)
LEFT_OUT = "actonce:left-out"
"""Ends the URL of a file that its turn does not get."""
_AUDIO_FORMATS = {"audio/wav": "wav", "audio/mp3": "mp3", "audio/mpeg": "mp3"}


class File(NamedTuple):
    """An attachment. Its `url` is a `data:` URL, or an address that we never fetch."""

    url: str
    media_type: str
    name: str = ""

    @classmethod
    def at(cls, url: str, media_type: str, name: str = "") -> File:
        """The type that a `data:` URL states wins over `media_type`."""
        stated = _DATA_URL.match(url)
        return cls(url, stated[1] if stated else media_type, name)

    @property
    def is_left_out(self) -> bool:
        return self.url.endswith(LEFT_OUT)

    def as_part(self) -> dict[str, Any]:
        """In the format of OpenAI's chat completions, which takes an address only for an image."""
        if self.is_left_out:
            return self._note("left out here")
        if self.media_type.startswith("image/"):
            return {"type": "image_url", "image_url": {"url": self.url}}
        if not self._is_file_data():
            return self._note(f"at {self.url}")
        if self.media_type in _AUDIO_FORMATS and self.url.startswith("data:"):
            audio = {"data": self.url.partition(",")[2], "format": _AUDIO_FORMATS[self.media_type]}
            return {"type": "input_audio", "input_audio": audio}
        return {"type": "file", "file": {"filename": self.name or "file", "file_data": self.url}}

    def _is_file_data(self) -> bool:
        return self.url.startswith("data:")

    def _note(self, where: str) -> dict[str, Any]:
        return {"type": "text", "text": f"[The file {self.name or 'of the user'} ({self.media_type}) is {where}]"}


class FileData(File):
    """What a client has itself sent as `file_data`. It stays that, since some providers take an address there."""

    def _is_file_data(self) -> bool:
        return True


class ReasoningText(str):
    """A part of a streamed answer that is the model's reasoning."""


class Said(NamedTuple):
    """One message."""

    role: str
    text: str
    files: tuple[File, ...] = ()

    @property
    def verdict(self) -> bool | None:
        """None unless it is a plain yes or no."""
        return None if self.files else read_verdict(as_typed(self.text))

    @property
    def reference(self) -> str | None:
        """The key of the question with which an answer ends."""
        return next(reversed(_REFERENCE.findall(self.text)), None)


class Origin(NamedTuple):
    """The turn from which an earlier answer has come. Only one that has failed or was stopped has a `state`."""

    turn: str
    state: str = ""
    has_acted: bool = False

    def as_message(self, text: str) -> dict[str, Any]:
        """Build the answer for the handler. A page that has closed its stream lacks the notice of an action."""
        if self.has_acted and ENDED_AFTER_ACTION not in text:
            text = PARAGRAPH.join(filter(None, (text, ENDED_AFTER_ACTION)))
        return {
            "role": "assistant",
            "content": text,
            "turn": self.turn,
            **({"state": self.state} if self.state else {}),
        }


class PageData(NamedTuple):
    """What a page sends besides its messages."""

    metadata: dict[str, Any]
    body: dict[str, Any]


@dataclass(frozen=True, slots=True, kw_only=True)
class Utterance:
    """A user's message, and what its request says about it."""

    message: Said
    history: Sequence[Said]
    """The client's messages before it."""
    key: str
    """Of its task."""
    has_id: bool = False
    """The key comes from the message's own id, and so stays the same when the answer is regenerated."""
    new_id: str = ""
    """That id, if the message has no turn yet and replaces none. It is then stored together with the turn."""
    fingerprint: str | None = None
    """Without a key from the client: how the keys of all equal requests begin."""
    is_retry: bool = False
    """A client's library has sent it again by itself."""
    retries: str = ""
    """The turn of an equal request whose client has left without an answer."""
    is_whole: bool = False
    """The client is known to send all that it has, so an empty history means the start of the chat."""
    is_anonymous: bool = False
    """Nothing names its conversation, so an equal request may be another person's."""
    sender: object = None
    """What is known of the person behind an anonymous request."""
    by_user: bool = False
    """Its conversation is named after a person, who may have several chats."""
    turns: Mapping[int, str] = field(default_factory=dict)
    """The turns that the client names for its answers, by their index in `history`."""
    replaces: Sequence[str] | None = None
    """The turns that it removes from the chat, newest first. None if only its history tells."""
    id_note: Reply | None = None
    """The note that each turn has whose AG-UI message had the same id."""
    page: PageData | None = None

    @property
    def last_answer(self) -> Said | None:
        """What the client has last shown its user; None if it sends no history."""
        return next((one for one in reversed(self.history) if one.role == "assistant"), None)

    @property
    def reference(self) -> str | None:
        """The key of the question with which the client's history ends."""
        return self.last_answer.reference if self.last_answer is not None else None


def as_typed(text: str) -> str:
    """Without the passages that Open WebUI puts before the last message of a chat with documents."""
    return text.rpartition("\n</context>\n\n")[2] if text.startswith("### Task:\n") else text


def fingerprint_of(scope: object, messages: Sequence[Said]) -> str:
    """Equal for equal messages. Stored turns hold it, so it must not change."""
    typed = [[as_typed(text), *files] if files else as_typed(text) for _, text, files in messages]
    return digest(scope, typed, size=8)


def how_to_reply(key: str) -> str:
    return f'Reply "yes" or "no". (approval {key})'


def prompt(question: Question, before: str) -> str:
    """`before`, and then the question."""
    asks = "" if before.rstrip().endswith(question.question) else question.question
    return PARAGRAPH.join(filter(None, (before, asks, how_to_reply(question.key))))


def chat_mark(chat: str) -> str:
    """Ends an answer. In Markdown it defines a link, which is not shown."""
    return f"{PARAGRAPH}[chat]: {chat}"


def marked_chat(history: Sequence[Said]) -> str | None:
    """The id in the latest `chat_mark`."""
    marks = (_CHAT_MARK.search(one.text) for one in reversed(history) if one.role == "assistant")
    return next((mark[1] for mark in marks if mark is not None), None)


def for_model(
    messages: Sequence[Said], *, pass_file_urls: bool = False, origins: Mapping[int, Origin] | None = None
) -> list[dict[str, Any]]:
    """In the format of OpenAI's chat completions, without our own lines, which a model would imitate."""
    converted = []
    for index, (role, written, files) in enumerate(messages):
        text = _without_own_lines(written) if role == "assistant" else written
        if origins and index in origins:
            converted.append(origins[index].as_message(text))
        elif role in ROLES and (text or files):
            parts = [{"type": "text", "text": text}] if text else []
            parts += [(FileData(*file) if pass_file_urls else file).as_part() for file in files]
            converted.append({"role": ROLES[role], "content": parts if files else text})
    return converted


def text_in_content(content: str | list[dict[str, Any]]) -> str:
    """The text from which `for_model` has made a user's content."""
    if isinstance(content, str):
        return content
    text: str = content[0].get("text", "")
    return "" if _FILE_NOTE.fullmatch(text) else text


def _without_own_lines(answer: str) -> str:
    """A notice stays: a model that saw its message unanswered would carry that out."""
    return _OWN_LINES.sub("", answer.rpartition(RESTART_NOTICE)[2]).strip()
