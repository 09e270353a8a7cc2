"""Builds what the model reads of a chat: its messages, with the tool calls that its conversation has stored."""

import json
import math
import re
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from hashlib import blake2b
from itertools import pairwise
from typing import Any, NamedTuple

from actonce import ConfigError, Context, Conversation, MemoryFull, MemoryInvalid
from actonce.engine.handler import adapter_api
from actonce.integrations.past_calls import NO_TEXT, NOT_FINISHED, CallLog
from actonce.loop import notices
from actonce.loop.stream import Message

Exchange = list[Message]
"""A user's message, and all that follows it up to the next. The history is only ever cut between two of them."""

PHOTO_CHARS = 4_000  # a photo takes about as many tokens as this much text
HIDDEN_FILE = {"type": "text", "text": "(a file that you cannot see)"}
TURNS = "turns"
"""The map of a chat whose page sends the history. An app's own code may have filled it too."""
EXCHANGES = "exchanges"
"""The list of any other conversation."""
EXCHANGES_MAX = 200
NATIVE = "native"
"""The field of a message with PydanticAI's whole response. No conversation keeps it."""
SENDER = "sender of the messages"
"""The key under which a messenger's conversation holds its only sender so far, or else `SEVERAL_SENDERS`."""
SEVERAL_SENDERS = ""

_MARKED_REFUSALS = (notices.TOO_LONG, notices.REFUSED, notices.FILTERED)
_REFUSALS = (*_MARKED_REFUSALS, *map(notices.plain, _MARKED_REFUSALS))


@dataclass(slots=True)
class EarlierCalls:
    """What the calls of `run_turn` in one attempt leave for the next. Asides take no part."""

    count: int = 0
    first_message: Message | None = None
    unfinished: dict[str, Exchange] = field(default_factory=dict)
    """By task, the earlier turns that have called tools and then ended, until this turn stores them."""
    page_answer: list[Message] = field(default_factory=list)
    """Their messages in a chat whose page sends the history. The page shows all of them as one answer."""


class FailedCall(NamedTuple):
    """A call of `run_turn` in this attempt that has called tools, and has then raised."""

    key: str
    message: Message
    exchange: Exchange
    is_in_conversation: bool
    is_listed: bool
    """The conversation holds it under `EXCHANGES`."""


class _NoLog(CallLog):
    """Notes nothing, so that neither the next turn nor the chat's user reads of an aside's tool calls."""

    def __init__(self) -> None:
        super().__init__()
        self._context = None


class History:
    """The messages that lead up to a turn. Without `earlier` it is an aside's, which has only its own message."""

    def __init__(
        self,
        ctx: Context,
        message: str | Mapping[str, Any],
        *,
        model: str,
        earlier: EarlierCalls | None,
        failed: list[FailedCall],
    ) -> None:
        self._failed = failed
        payload: Mapping[str, Any] = message if isinstance(message, Mapping) else {"text": message}
        self._from_page: list[Message] = payload.get("messages") or []
        if not (self._from_page or isinstance(payload.get("text"), str)):
            raise ConfigError('run_turn takes a text, such as message.text, or a dict with "text" or "messages"')
        self._starts = [index for index, one in enumerate(self._from_page) if one["role"] == "user"]
        self.new = _from_user(self._from_page[self._starts[-1]] if self._starts else {"content": payload.get("text")})
        self._earlier_calls = earlier or EarlierCalls()
        self._unfinished = self._earlier_calls.unfinished
        self._is_first = self._earlier_calls.count == 0
        self._earlier_calls.count += 1
        self.calls = _NoLog() if earlier is None else CallLog("loop", self.new["content"], is_sequential=True)
        self.zone = str(payload.get("page", {}).get("body", {}).get("timeZone"))
        self.task = ctx.task
        self._key = ctx.task if self._is_first else f"{ctx.task} call {self._earlier_calls.count}"
        """Names this call's exchange among those of the conversation."""
        self._sender = ""
        self._known_sender: object = None
        """What the conversation holds under `SENDER`."""
        self._is_group = False
        self.rewrite: Callable[[list[Message]], list[Message]] = list
        """Turns the messages of this call into those that later turns read."""
        self.model = model
        self.capacity = math.inf if self._from_page else EXCHANGES_MAX - 1
        """With so many earlier exchanges, the oldest are about to go."""
        self.conversation: Conversation | None = None
        if earlier is not None:
            with suppress(ConfigError):
                self.conversation = adapter_api.for_history(ctx.conversation)

    def set_sender(self, sender: str) -> None:
        """Note who has written to the messenger. Once a second person has, the model reads each message's sender."""
        first_message = self._earlier_calls.first_message = self._earlier_calls.first_message or self.new
        if self.conversation is not None:
            # A later call with another text has it from the program, or from a message that anyone may have sent.
            self._sender = sender if self.new == first_message else ""
            self._known_sender = self.conversation.get(SENDER)
            self._is_group = self._known_sender not in (None, sender)
            self.calls.request = self._signed(self.new, self._sender)["content"]

    def _signed(self, message: Message, sender: str | None) -> Message:
        """Name the sender in a group. That line comes first, so that no text can pass for another person's."""
        if not (self._is_group and sender and isinstance(message["content"], str)):
            return message
        return {**message, "content": f"(From the user {sender}.)\n{message['content']}"}

    async def recall_unfinished(self) -> None:
        """Read the tool calls of the turns that were stopped or have failed since the last answer."""
        if self._is_first:
            self._unfinished.update({past.task: past.as_messages() for past in await self.calls.recall()})
        for answer in self._from_page if self._unfinished else ():
            if answer["role"] == "assistant" and answer.get("turn") in self._unfinished:
                self._unfinished[answer["turn"]][-1] = _as_shown(answer)  # the user may refer to what they have read

    def remember(self, turn: list[Message]) -> None:
        """Store the model's messages of this turn, after those of the unfinished turns before it."""
        if self.conversation is not None:
            self._store_unfinished(self.conversation)
            own = list(map(without_native, self.rewrite(turn)))
            if self._from_page:
                self._store(self.conversation, self.task, [self.new, *self._extend_page_answer(own)])
            else:
                self._store(self.conversation, self._key, [self.new, *own], sender=self._sender)
            if self._sender:
                self._remember_sender(self.conversation)

    def remember_failure(self, work: list[Message]) -> None:
        """Keep the tool calls of a call that raises, in the form of an unfinished turn.

        If the task fails too, these writes are dropped, and the next turn reads the notes of `calls` instead.
        """
        key = f"{self.task} failed call {len(self._failed)}"
        turn = [*portable(work, key), {"role": "assistant", "content": NOT_FINISHED}]
        is_listed = False
        with suppress(MemoryFull, MemoryInvalid):  # the handler must get the call's own error
            if work:
                self.remember(turn)
                is_listed = self._uses_list()
            elif self.conversation is not None:
                self._store_unfinished(self.conversation)  # after this task's success, no turn would recall them
        if work:
            exchange = [self._signed(self.new, self._sender), *turn]
            self._failed.append(FailedCall(key, self.new, exchange, self.conversation is not None, is_listed))

    def _uses_list(self) -> bool:
        return self.conversation is not None and not self._from_page

    def _must_add(self, failed: FailedCall) -> bool:
        """Whether this call reads a failed one, and does not find it among the conversation's exchanges."""
        if failed.is_in_conversation and self.conversation is not None:
            return not (failed.is_listed and self._uses_list())
        return failed.message == self.new  # another message may be for another customer

    def _store_unfinished(self, conversation: Conversation) -> None:
        for task, exchange in self._unfinished.items():
            self._store(conversation, task, exchange)
        self._unfinished.clear()

    def _extend_page_answer(self, own: list[Message]) -> list[Message]:
        """Return the messages of all calls so far. An earlier one may have had another model."""
        answer = own
        if self._earlier_calls.page_answer:
            answer = portable(self._earlier_calls.page_answer, self._key)
            for message in own:
                _append(answer, message)
        self._earlier_calls.page_answer = answer
        return answer

    def _remember_sender(self, conversation: Conversation) -> None:
        sender = SEVERAL_SENDERS if self._is_group else self._sender
        if self._known_sender != sender:
            conversation[SENDER] = sender

    def _store(self, conversation: Conversation, task: str, exchange: Exchange, *, sender: str = "") -> None:
        _, *turn = exchange
        if self._from_page:  # which sends the texts back, but neither tool calls nor reasoning
            if len(turn) > 1 or turn[0].keys() - {"role", "content"}:
                conversation.map(TURNS)[task] = {"model": self.model, "messages": turn}
        elif not _is_refusal(turn[0]):
            record = {"task": task, "model": self.model, "messages": exchange}
            if sender:
                record["sender"] = sender
            exchanges = conversation.list(EXCHANGES)
            exchanges.append(record)
            exchanges.trim(EXCHANGES_MAX)

    def earlier(self) -> Iterator[tuple[str, Exchange]]:
        """Yield the exchanges before the new message, newest first. Each has a key that later turns give it too."""
        for failed in reversed(self._failed):
            if self._must_add(failed):
                yield failed.key, failed.exchange
        named = {one.get("turn") for one in self._from_page}
        yield from ((task, exchange) for task, exchange in reversed(self._unfinished.items()) if task not in named)
        for key, (request, *rest) in self._sent_by_page() if self._from_page else self._stored():
            is_empty = isinstance(request["content"], str) and not request["content"].strip()  # as of a voice message
            yield key, [{**request, "content": NO_TEXT} if is_empty else request, *rest]

    def _stored(self) -> Iterator[tuple[str, Exchange]]:
        """Yield the conversation's exchanges, newest first."""
        seen = {self._key, *self._unfinished}  # a failed turn is stored again if an operator retries it
        for record in () if self.conversation is None else reversed(self.conversation.list(EXCHANGES)):
            if record["task"] not in seen:
                seen.add(record["task"])
                exchange = self._messages_of(record, record["task"])
                if self._is_group:
                    exchange[0] = self._signed(exchange[0], record.get("sender"))
                yield record["task"], exchange

    def _sent_by_page(self) -> Iterator[tuple[str, Exchange]]:
        """Yield the page's earlier exchanges, newest first."""
        for start, end in reversed(list(pairwise(self._starts))):
            exchange = self._from_page_between(start, end)
            answers = (one for one in self._from_page[start:end] if one["role"] == "assistant")
            if not any(map(_is_refusal, answers)) or any(calls_of(exchange)):
                yield _digest(f"{start} {exchange[0]['content']}"), exchange

    def opening(self) -> Exchange:
        """Return the new message, and any answers that the page has after it."""
        if self._starts:
            return self._from_page_between(self._starts[-1], None)
        return [self._signed(self.new, self._sender)]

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
    """Return the message in the format that every model takes."""
    return {name: value for name, value in message.items() if name != NATIVE}


def size(messages: list[Message]) -> int:
    """Count the characters of the messages."""
    plain = []
    photos = 0
    for message in messages:
        if isinstance(message.get("content"), str):  # nearly all are, and every turn measures the whole chat
            plain.append(message)
        else:
            plain.append(without_photos(message))
            photos += sum(map(_is_photo, parts_of(message)))
    return len(json.dumps(plain, ensure_ascii=False)) + photos * PHOTO_CHARS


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
    return bool(without_photos(answer)["content"].startswith(_REFUSALS))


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
