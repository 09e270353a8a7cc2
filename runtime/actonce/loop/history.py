"""Builds what the model reads of a chat: its messages, with the tool calls that its conversation has stored."""

import json
import math
import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from hashlib import blake2b
from itertools import pairwise
from typing import Any

from actonce import ConfigError, Context, Conversation
from actonce.integrations.past_calls import NO_TEXT, NOT_FINISHED, CallLog
from actonce.loop import notices
from actonce.loop.stream import Message

Exchange = list[Message]
"""A user's message, and all that follows it up to the next. The history is only ever cut between two of them."""

PHOTO_CHARS = 4_000  # a photo takes about as many tokens as this much text
HIDDEN_FILE = {"type": "text", "text": "(a file that you cannot see)"}
TURNS = "turns"
"""The map of a chat whose page sends the history. Projects of 0.6.0 have filled it too."""
EXCHANGES = "exchanges"
"""The list of any other conversation."""
EXCHANGES_MAX = 200
NATIVE = "native"
"""The field of a message with PydanticAI's whole response. No conversation keeps it."""


class History:
    """The messages that lead up to a turn."""

    def __init__(self, ctx: Context, message: str | Mapping[str, Any], *, model: str) -> None:
        payload: Mapping[str, Any] = message if isinstance(message, Mapping) else {"text": message}
        self._from_page: list[Message] = payload.get("messages") or []
        if not (self._from_page or isinstance(payload.get("text"), str)):
            raise ConfigError('run_turn takes a text, such as message.text, or a dict with "text" or "messages"')
        self._starts = [index for index, one in enumerate(self._from_page) if one["role"] == "user"]
        self.new = _from_user(self._from_page[self._starts[-1]] if self._starts else {"content": payload.get("text")})
        self._unfinished: dict[str, Exchange] = {}
        """By task, the earlier turns that have called tools and then ended, until this turn stores them."""
        self.calls = CallLog("loop", self.new["content"], is_sequential=True)
        self.zone = str(payload.get("page", {}).get("body", {}).get("timeZone"))
        self.task = ctx.task
        self.model = model
        self.capacity = math.inf if self._from_page else EXCHANGES_MAX - 1
        """With so many earlier exchanges, the oldest are about to go."""
        self.conversation: Conversation | None = None
        with suppress(ConfigError):
            self.conversation = ctx.conversation

    async def recall_unfinished(self) -> None:
        """Read the tool calls of the turns that were stopped or have failed since the last answer."""
        self._unfinished = {past.task: past.as_messages() for past in await self.calls.recall()}
        for answer in self._from_page if self._unfinished else ():
            if answer["role"] == "assistant" and answer.get("turn") in self._unfinished:
                self._unfinished[answer["turn"]][-1] = _as_shown(answer)  # the user may refer to what they have read

    def remember(self, turn: list[Message]) -> None:
        """Store the model's messages of this turn, after those of the unfinished turns before it."""
        if self.conversation is not None:
            own = [self.new, *map(without_native, turn)]
            for task, exchange in (self._unfinished | {self.task: own}).items():
                self._store(self.conversation, task, exchange)

    def _store(self, conversation: Conversation, task: str, exchange: Exchange) -> None:
        _, *turn = exchange
        if self._from_page:  # which sends the texts back, but neither tool calls nor reasoning
            if len(turn) > 1 or turn[0].keys() - {"role", "content"}:
                conversation.map(TURNS)[task] = {"model": self.model, "messages": turn}
        elif not _is_refusal(turn[0]):
            exchanges = conversation.list(EXCHANGES)
            exchanges.append({"task": task, "model": self.model, "messages": exchange})
            exchanges.trim(EXCHANGES_MAX)

    def earlier(self) -> Iterator[tuple[str, Exchange]]:
        """Yield the exchanges before the new message, newest first. Each has a key that later turns give it too."""
        named = {one.get("turn") for one in self._from_page}
        yield from ((task, exchange) for task, exchange in reversed(self._unfinished.items()) if task not in named)
        for key, (request, *rest) in self._sent_by_page() if self._from_page else self._stored():
            is_empty = isinstance(request["content"], str) and not request["content"].strip()  # as of a voice message
            yield key, [{**request, "content": NO_TEXT} if is_empty else request, *rest]

    def _stored(self) -> Iterator[tuple[str, Exchange]]:
        """Yield the conversation's exchanges, newest first."""
        seen = {self.task, *self._unfinished}  # a failed turn is stored again if an operator retries it
        for record in () if self.conversation is None else reversed(self.conversation.list(EXCHANGES)):
            if record["task"] not in seen:
                seen.add(record["task"])
                yield record["task"], self._messages_of(record, record["task"])

    def _sent_by_page(self) -> Iterator[tuple[str, Exchange]]:
        """Yield the page's earlier exchanges, newest first."""
        for start, end in reversed(list(pairwise(self._starts))):
            exchange = self._from_page_between(start, end)
            answers = (one for one in self._from_page[start:end] if one["role"] == "assistant")
            if not any(map(_is_refusal, answers)) or any(calls_of(exchange)):
                yield _digest(f"{start} {exchange[0]['content']}"), exchange

    def opening(self) -> Exchange:
        """Return the new message, and any answers that the page has after it."""
        return self._from_page_between(self._starts[-1], None) if self._starts else [self.new]

    def _from_page_between(self, start: int, end: int | None) -> Exchange:
        """Return one exchange of the page. Users do not set the prompt, so only two roles pass."""
        exchange = [_from_user(self._from_page[start])]
        for answer in self._from_page[start:end]:
            for message in self._recall(answer) if answer["role"] == "assistant" else ():
                _append(exchange, message)
        return exchange

    def _recall(self, answer: Message) -> list[Message]:
        """Return an answer with its tool calls. The page only names its turn, so it cannot forge a tool's result."""
        if answer.get("turn") in self._unfinished:
            return self._unfinished[answer["turn"]][1:]
        record = None
        if self.conversation is not None and "turn" in answer:
            record = self.conversation.map(TURNS).get(answer["turn"])
        if record is not None:
            return self._messages_of(record, answer["turn"])
        return [_as_shown(answer)]

    def _messages_of(self, record: dict[str, Any], task: str) -> list[Message]:
        return list(record["messages"]) if record["model"] == self.model else portable(record["messages"], task)


def portable(messages: list[Message], key: str) -> list[Message]:
    """Copy messages without what another provider may refuse: reasoning, signatures, odd names, and the calls' ids.

    Args:
        key: makes the new ids unique in a request.
    """
    copies = [{"role": one["role"], "content": one["content"]} for one in messages]
    for copy, message in zip(copies, messages, strict=True):
        if calls := message.get("tool_calls"):
            copy["tool_calls"] = [{"type": "function", "function": dict(call["function"])} for call in calls]
    for number, (call, result) in enumerate(calls_of(copies)):
        call["id"] = result["tool_call_id"] = _digest(f"{key} {number}")
        call["function"]["name"] = re.sub(r"[^\w-]|^$", "_", call["function"]["name"][:64], flags=re.ASCII)
    return copies


def calls_of(messages: list[Message]) -> Iterator[tuple[dict[str, Any], Message]]:
    """Pair each tool call with its result, by their order. Some servers repeat their ids."""
    calls = (call for one in messages for call in one.get("tool_calls") or ())
    return zip(calls, (one for one in messages if one["role"] == "tool"), strict=False)


def with_text(message: Message, text: str) -> Message:
    """Return the message with a further paragraph, unless that is empty."""
    if not text:
        return message
    if isinstance(message["content"], str):
        return {**message, "content": f"{message['content']}\n\n{text}"}
    return {**message, "content": [*message["content"], {"type": "text", "text": text}]}


def without_native(message: Message) -> Message:
    """Return the message in the format that all releases read."""
    return {name: value for name, value in message.items() if name != NATIVE}


def size(messages: list[Message]) -> int:
    """Count the characters of the messages."""
    photos = sum(_is_photo(part) for message in messages for part in parts_of(message))
    return len(json.dumps([without_photos(one) for one in messages], ensure_ascii=False)) + photos * PHOTO_CHARS


def without_photos(message: Message) -> Message:
    """Return the message as plain text."""
    texts = [part.get("text", HIDDEN_FILE["text"]) for part in parts_of(message)]
    return {**message, "content": "\n".join(texts)}


def as_json_object(arguments: str) -> str:
    """Wrap a call's arguments if they are malformed. Some servers would refuse every later request."""
    with suppress(ValueError):
        if isinstance(json.loads(arguments), dict):
            return arguments
    return json.dumps({"malformed": arguments})


def _digest(text: str) -> str:
    """Make nine letters and digits, the only form of an id that Mistral takes."""
    return blake2b(text.encode(errors="replace")).hexdigest()[:9]


def _as_shown(answer: Message) -> Message:
    """Return an answer with the text that the page has of it."""
    text = without_photos(answer)["content"]
    if not text.strip() or text.startswith((*notices.LIMITS, notices.NOT_SET_UP, notices.EMPTY)):
        text = NOT_FINISHED  # a model would imitate those notices
    elif "state" in answer:
        text = f"{text}\n\n{NOT_FINISHED}"
    return {"role": "assistant", "content": text}


def _is_refusal(answer: Message) -> bool:
    """Whether the message before it would be refused again, and all later ones with it."""
    return bool(without_photos(answer)["content"].startswith((notices.TOO_LONG, notices.REFUSED, notices.FILTERED)))


def _append(exchange: Exchange, message: Message) -> None:
    """Join an answer and a reminder after it. Some models require that the roles alternate."""
    if exchange[-1]["role"] == message["role"] == "assistant":
        earlier = exchange.pop()
        message = {**earlier, **message, "content": f"{earlier['content']}\n\n{message['content']}"}
    exchange.append(message)


def _from_user(message: Message) -> Message:
    """Keep text and uploaded photos. The model's server would fetch an address, and the user may have chosen any."""
    parts = [part if part["type"] == "text" or _is_photo(part) else HIDDEN_FILE for part in parts_of(message)]
    readable = {"role": "user", "content": parts}
    return readable if any(map(_is_photo, parts)) else without_photos(readable)


def parts_of(message: Message) -> list[Message]:
    """Return the message's content as a list."""
    content = message.get("content") or ""
    return [{"type": "text", "text": content}] if isinstance(content, str) else list(content)


def _is_photo(part: Message) -> bool:
    return part["type"] == "image_url" and bool(part["image_url"]["url"].startswith("data:image/"))
