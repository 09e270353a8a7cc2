"""Builds what the model reads of a chat: its messages, with the tool calls that its conversation has stored."""

import json
from collections.abc import Iterator, Mapping
from contextlib import suppress
from itertools import chain, islice, pairwise
from typing import Any

from actonce import ConfigError, Context, Conversation
from actonce.integrations.past_calls import NOT_FINISHED, CallLog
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


class History:
    """The messages that lead up to a turn."""

    def __init__(self, ctx: Context, message: str | Mapping[str, Any], *, model: str, chars: int) -> None:
        payload: Mapping[str, Any] = message if isinstance(message, Mapping) else {"text": message}
        self._from_page: list[Message] = payload.get("messages") or []
        if not (self._from_page or isinstance(payload.get("text"), str)):
            raise ConfigError('run_turn takes a text, such as message.text, or a dict with "text" or "messages"')
        from_user = (_from_user(one) for one in reversed(self._from_page) if one["role"] == "user")
        self._new = next(from_user, {"role": "user", "content": payload.get("text")})
        self._unfinished: dict[str, Exchange] = {}
        """By task, the earlier turns that have called tools and then ended, until this turn stores them."""
        self.calls = CallLog("loop", self._new["content"], is_sequential=True)
        self.zone = str(payload.get("page", {}).get("body", {}).get("timeZone"))
        self._ctx = ctx
        self._model = model
        self._chars = chars
        self._conversation: Conversation | None = None
        with suppress(ConfigError):
            self._conversation = ctx.conversation

    async def recall_unfinished(self) -> None:
        """Read the tool calls of the turns that were stopped or have failed since the last answer."""
        self._unfinished = {past.task: past.as_messages() for past in await self.calls.recall()}
        for answer in self._from_page if self._unfinished else ():
            if answer["role"] == "assistant" and answer.get("turn") in self._unfinished:
                self._unfinished[answer["turn"]][-1] = _as_shown(answer)  # the user may refer to what they have read

    def remember(self, turn: list[Message]) -> None:
        """Store the model's messages of this turn, after those of the unfinished turns before it."""
        if self._conversation is not None:
            for task, exchange in (self._unfinished | {self._ctx.task: [self._new, *turn]}).items():
                self._store(self._conversation, task, exchange)

    def _store(self, conversation: Conversation, task: str, exchange: Exchange) -> None:
        _, *turn = exchange
        if self._from_page:  # which sends the texts back, but neither tool calls nor reasoning
            if len(turn) > 1 or turn[0].keys() - {"role", "content"}:
                conversation.map(TURNS)[task] = {"model": self._model, "messages": turn}
        elif not _is_refusal(turn[0]):
            exchanges = conversation.list(EXCHANGES)
            exchanges.append({"task": task, "model": self._model, "messages": exchange})
            exchanges.trim(EXCHANGES_MAX)

    def latest_exchanges(self) -> list[Exchange]:
        """Return the new message and as many earlier exchanges as fit, oldest first. Empty if not even that fits."""
        kept: list[Exchange] = []
        chars = self._chars
        exchanges = self._sent_by_page() if self._from_page else self._stored()
        named = {one.get("turn") for one in self._from_page}
        unnamed = (exchange for task, exchange in reversed(self._unfinished.items()) if task not in named)
        for exchange in chain(islice(exchanges, 1), unnamed, exchanges):
            chars -= size(exchange)
            if chars < 0:
                break
            kept.append(exchange)
        return kept[::-1]

    def _stored(self) -> Iterator[Exchange]:
        """Yield the conversation's exchanges, newest first."""
        yield [self._new]
        seen = {self._ctx.task}  # a failed turn is stored again if an operator retries it
        for record in () if self._conversation is None else reversed(self._conversation.list(EXCHANGES)):
            if record["task"] not in seen:
                seen.add(record["task"])
                yield self._messages_of(record)

    def _sent_by_page(self) -> Iterator[Exchange]:
        """Yield the page's exchanges, newest first. Users do not set the prompt, so only two roles pass."""
        messages = self._from_page
        starts = [index for index, message in enumerate(messages) if message["role"] == "user"]
        for start, end in reversed(list(pairwise([*starts, len(messages)]))):
            answers = [one for one in messages[start:end] if one["role"] == "assistant"]
            if any(map(_is_refusal, answers)):
                continue
            exchange = [_from_user(messages[start])]
            for answer in answers:
                for message in self._recall(answer):
                    _append(exchange, message)
            yield exchange

    def _recall(self, answer: Message) -> list[Message]:
        """Return an answer with its tool calls. The page only names its turn, so it cannot forge a tool's result."""
        if answer.get("turn") in self._unfinished:
            return self._unfinished[answer["turn"]][1:]
        record = None
        if self._conversation is not None and "turn" in answer:
            record = self._conversation.map(TURNS).get(answer["turn"])
        if record is not None:
            return self._messages_of(record)
        return [_as_shown(answer)]

    def _messages_of(self, record: dict[str, Any]) -> list[Message]:
        messages = record["messages"]
        if record["model"] != self._model:  # a provider may refuse another's reasoning
            return [{name: one[name] for name in one if not name.startswith("reasoning")} for one in messages]
        return list(messages)


def size(messages: list[Message]) -> int:
    """Count the characters of the messages."""
    photos = sum(_is_photo(part) for message in messages for part in _parts(message))
    return len(json.dumps([without_photos(one) for one in messages], ensure_ascii=False)) + photos * PHOTO_CHARS


def without_photos(message: Message) -> Message:
    """Return the message as plain text."""
    texts = [part.get("text", HIDDEN_FILE["text"]) for part in _parts(message)]
    return {**message, "content": "\n".join(texts)}


def as_json_object(arguments: str) -> str:
    """Wrap a call's arguments if they are malformed. Some servers would refuse every later request."""
    with suppress(ValueError):
        if isinstance(json.loads(arguments), dict):
            return arguments
    return json.dumps({"malformed": arguments})


def _as_shown(answer: Message) -> Message:
    """Return an answer with the text that the page has of it."""
    text = without_photos(answer)["content"]
    if not text or text.startswith((*notices.LIMITS, notices.NOT_SET_UP, notices.EMPTY)):
        text = NOT_FINISHED  # a model would imitate those notices
    elif "state" in answer:
        text = f"{text}\n\n{NOT_FINISHED}"
    return {"role": "assistant", "content": text}


def _is_refusal(answer: Message) -> bool:
    """Whether the message before it would be refused again, and all later ones with it."""
    return bool(without_photos(answer)["content"].startswith((notices.TOO_LONG, notices.REFUSED)))


def _append(exchange: Exchange, message: Message) -> None:
    """Join an answer and a reminder after it. Some models require that the roles alternate."""
    if exchange[-1]["role"] == message["role"] == "assistant":
        earlier = exchange.pop()
        message = {**earlier, **message, "content": f"{earlier['content']}\n\n{message['content']}"}
    exchange.append(message)


def _from_user(message: Message) -> Message:
    """Keep text and uploaded photos. The model's server would fetch an address, and the user may have chosen any."""
    parts = [part if part["type"] == "text" or _is_photo(part) else HIDDEN_FILE for part in _parts(message)]
    readable = {"role": "user", "content": parts}
    return readable if any(map(_is_photo, parts)) else without_photos(readable)


def _parts(message: Message) -> list[Message]:
    content = message.get("content") or ""
    return [{"type": "text", "text": content}] if isinstance(content, str) else list(content)


def _is_photo(part: Message) -> bool:
    return part["type"] == "image_url" and bool(part["image_url"]["url"].startswith("data:image/"))
