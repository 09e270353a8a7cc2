"""Builds what the model reads of a chat: the page's messages, with the tool calls that the chat has stored."""

import json
import os
from collections.abc import Iterator
from itertools import pairwise

from actonce import Context
from app import notices
from app.stream import Message

Exchange = list[Message]
"""A user's message, and all that follows it up to the next. The history is only ever cut between two of them."""

PHOTO_CHARS = 4_000  # a photo takes about as many tokens as this much text
HIDDEN_FILE = {"type": "text", "text": "(a file that you cannot see)"}
NOT_FINISHED = "(This answer was not finished.)"


def remember(ctx: Context, turn: list[Message]) -> None:
    """Store a turn's tool calls and reasoning in its chat. The page sends back only its text."""
    if len(turn) > 1 or turn[0].keys() - {"role", "content"}:
        ctx.conversation.map("turns")[ctx.task] = {"model": os.environ.get("MODEL"), "messages": turn}


def latest_exchanges(ctx: Context, messages: list[Message], chars: int) -> list[Exchange]:
    """Return the new message and as many earlier exchanges as fit, oldest first. Empty if the new one does not fit."""
    kept: list[Exchange] = []
    for exchange in _newest_first(ctx, messages):
        chars -= size(exchange)
        if chars < 0:
            break
        kept.append(exchange)
    return kept[::-1]


def size(messages: list[Message]) -> int:
    """Count the characters of the messages."""
    photos = sum(_is_photo(part) for message in messages for part in _parts(message))
    return len(json.dumps([without_photos(one) for one in messages], ensure_ascii=False)) + photos * PHOTO_CHARS


def without_photos(message: Message) -> Message:
    """Return the message as plain text."""
    texts = [part.get("text", HIDDEN_FILE["text"]) for part in _parts(message)]
    return {**message, "content": "\n".join(texts)}


def _newest_first(ctx: Context, messages: list[Message]) -> Iterator[Exchange]:
    starts = [index for index, message in enumerate(messages) if message["role"] == "user"]
    for start, end in reversed(list(pairwise([*starts, len(messages)]))):
        answers = [one for one in messages[start:end] if one["role"] == "assistant"]  # users do not set the prompt
        if any(without_photos(one)["content"].startswith((notices.TOO_LONG, notices.REFUSED)) for one in answers):
            continue  # this message would be refused again, and all later ones with it
        exchange = [_from_user(messages[start])]
        for answer in answers:
            for message in _recall(ctx, answer):
                _append(exchange, message)
        yield exchange


def _append(exchange: Exchange, message: Message) -> None:
    """Join an answer and a reminder after it. Some models require that the roles alternate."""
    if exchange[-1]["role"] == message["role"] == "assistant":
        earlier = exchange.pop()
        message = {**earlier, **message, "content": f"{earlier['content']}\n\n{message['content']}"}
    exchange.append(message)


def _from_user(message: Message) -> Message:
    """Only uploaded photos pass. The model's server would fetch an address, and the user may have chosen any."""
    parts = [part if part["type"] == "text" or _is_photo(part) else HIDDEN_FILE for part in _parts(message)]
    readable = {"role": "user", "content": parts}
    return readable if any(map(_is_photo, parts)) else without_photos(readable)


def _recall(ctx: Context, answer: Message) -> list[Message]:
    """The page only names the turn of an answer, so it cannot forge a tool's result."""
    record = ctx.conversation.map("turns").get(answer["turn"]) if "turn" in answer else None
    if record is None:
        text = without_photos(answer)["content"]
        if "state" in answer or not text:
            text = f"{text}\n\n{NOT_FINISHED}".lstrip()
        return [{"role": "assistant", "content": text}]
    if record["model"] != os.environ.get("MODEL"):  # a provider may refuse another's reasoning
        return [{name: one[name] for name in one if not name.startswith("reasoning")} for one in record["messages"]]
    return list(record["messages"])


def _parts(message: Message) -> list[Message]:
    content = message["content"]
    return [{"type": "text", "text": content}] if isinstance(content, str) else list(content)


def _is_photo(part: Message) -> bool:
    return part["type"] == "image_url" and bool(part["image_url"]["url"].startswith("data:image/"))
