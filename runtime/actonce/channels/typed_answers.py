"""Reacts to messages that would queue in silence behind a question with buttons.

A click names its question, and a typed "yes" does not. So it counts only where it can mean nothing else. Either way it
is stored as a finished turn: it must not run once the question is gone, even if the service delivers it again.
"""

from __future__ import annotations

import logging
import re
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from itertools import chain

import anyio
import msgspec

from actonce.channels.access import Recent
from actonce.channels.chat_order import ChatOrder
from actonce.channels.clicks import RESPONSE_S, Asked, Refusal, answered, best_effort, look_up, pack_answer
from actonce.channels.messages import Message, Post, as_message
from actonce.channels.questions import Question, signal_name
from actonce.channels.sink import ChatSink
from actonce.channels.words import OWN_WORDS, OWN_WORDS_MAX, normal
from actonce.core.cells import slot_of
from actonce.core.errors import ActonceError, SinkError, told
from actonce.core.replies import bare_answer
from actonce.core.values.payloads import pack_payload
from actonce.features.cells.errands import Errand
from actonce.features.cells.relay import Relayed
from actonce.features.cells.services import CellServices
from actonce.features.conversations.messages import MESSAGE
from actonce.features.sources.listeners import SourceContext, services_of
from actonce.model.sources import Item
from actonce.sinks.sink import no_gate
from actonce.tasks.intake.inbox import task_id
from actonce.tasks.readiness import Terms
from actonce.tasks.turns.terms import with_source_conversation
from actonce_crdt import Done, Json, Receipt, pack_value, stamp_wall_s, unpack_value

log = logging.getLogger("actonce.sources")

READING_S = 2.0
"""A quicker answer was written before its sender had read the question. Services tell the time to a second."""
USE_BUTTONS = "Please answer the open question with its buttons."
POST_KEY = re.compile(r"question:([\w-]{12}):(\d+)", re.ASCII)


@dataclass(frozen=True, slots=True, kw_only=True)
class _Open:
    """A question that has no answer yet."""

    task: str
    id: str
    asked: Asked
    receipts: dict[int, Receipt]
    """Of its posts, by the number of the part."""


class _Typed(msgspec.Struct, frozen=True, kw_only=True):
    """A message that may be an answer."""

    kind: str
    task: str
    conversation: str
    payload: bytes
    sent_s: float | None
    """By the receiving replica's clock, if that knows the service's."""


class _Reaction(msgspec.Struct, frozen=True, kw_only=True):
    """What its sender gets to see."""

    hint: str = ""
    once_for: str = ""
    """The id of the question, if the hint is not repeated."""
    edit: tuple[str, Post] | None = None


class TypedAnswers:
    """Looks at the messages of a channel's poll before they become tasks."""

    def __init__(self, *, kind: str, sink: ChatSink) -> None:
        self._kind = kind
        self._sink = sink

    async def handle(self, ctx: SourceContext, items: Iterable[Item]) -> None:
        """The poll still returns all items. An answer is known by its key then, and is stored with the batch."""
        chats: dict[str, list[Item]] = {}
        for item in items:
            chats.setdefault(item.payload.chat, []).append(item)
        if chats and self._sink.shares_ids:
            services = services_of(ctx)
            await services.wait(partial(self._note, services, chats.values()))
        async with anyio.create_task_group() as group:
            for in_order in chats.values():
                group.start_soon(self._handle_chat, ctx, in_order)

    def _note(self, services: CellServices, chats: Iterable[list[Item]], done: Callable[[], None]) -> None:
        """On the engine thread."""
        if self._kind not in services.kept:
            services.kept[self._kind] = ChatOrder(services.ledger, self._kind)
        for item in chain.from_iterable(chats):
            services.kept[self._kind].observe(item.payload.chat, item.payload.id)
        done()

    async def _handle_chat(self, ctx: SourceContext, items: list[Item]) -> None:
        agent = services_of(ctx).agent
        for item in items:
            try:
                packed = pack_payload("the message", item.payload)
                terms = with_source_conversation(Terms(), agent, self._kind, packed)
                if terms.interrupts:
                    return
                if terms.conversation:
                    await self._react(ctx, task_id(self._kind, item.key), item.payload, packed, terms.conversation)
            except ActonceError as error:
                log.warning("%s: a message was not checked for an answer: %a", self._kind, told(error))

    async def _react(self, ctx: SourceContext, task: str, message: Message, packed: bytes, conversation: str) -> None:
        services = services_of(ctx)
        now_s = self._sink.api.service_time_s()
        sent_s = None if now_s is None else services.world.wall() - max(0.0, now_s - message.sent_s)
        typed = _Typed(kind=self._kind, task=task, conversation=conversation, payload=packed, sent_s=sent_s)
        await react_to_typed.do(services, typed, conversation=conversation, slot=slot_of(conversation), key=task)


@Errand
async def react_to_typed(services: CellServices, typed: _Typed) -> None:
    """Like the response to a click, what the sender sees is no effect: a crash may lose or repeat it."""
    reaction = await store_typed_answer.at(services, slot_of(typed.conversation), typed)
    sink = services.agent.sinks.get(typed.kind)
    if not isinstance(sink, ChatSink):
        return
    if reaction.edit is not None:
        await best_effort(sink.edit(*reaction.edit))
    elif reaction.hint:
        message = as_message(unpack_value(typed.payload))
        hinted = services.kept.setdefault(f"{typed.kind} hints", Recent())
        if not reaction.once_for or hinted.add((reaction.once_for, message.sender)):
            body: Json = {"chat": message.chat, "thread": message.thread, "reply_to": message.id, "text": reaction.hint}
            await best_effort(sink.publish(body, f"hint {typed.task}", 0, no_gate))


@Relayed
async def store_typed_answer(services: CellServices, typed: _Typed) -> _Reaction:
    """Turn a message into a signal if it can only be the answer to an open question."""
    find = partial(_open_questions, services, typed.task, typed.conversation)
    found: list[_Open] = await services.ask(lambda reply: reply(find()))
    sink = services.agent.sinks.get(typed.kind)
    if not found or not isinstance(sink, ChatSink):
        return _Reaction()
    message = as_message(unpack_value(typed.payload))
    loaded = [(one, msgspec.convert(await services.load_value(one.asked.record), Question)) for one in found]
    here = [(one, question) for one, question in loaded if _is_in_place(message, question)]
    theirs = [(one, question) for one, question in here if message.sender in question.who]
    if not theirs:
        is_option = any(_option(message, question) for _, question in here)
        return _Reaction(hint=Refusal.STRANGER.value[1], once_for=here[0][0].id) if is_option else _Reaction()
    opened, question = theirs[0]
    if (choice := _option(message, question)) is None:
        return _Reaction(hint=USE_BUTTONS, once_for=opened.id)
    receipt = opened.receipts.get(len(question.parts)) if len(here) == 1 else None
    post = None
    if receipt is not None and typed.sent_s is not None and typed.sent_s - stamp_wall_s(receipt.stamp) >= READING_S:
        post = await _post_followed_by(services, typed.kind, sink, message, await services.load_value(receipt.receipt))

    def store(reply: Callable[[bool | ActonceError], None]) -> None:
        is_unchanged = find() == found
        _store_finished(services, typed.task, typed.kind, message, typed.conversation)
        if post is None or not is_unchanged:  # the poll may submit it to another replica
            services.acknowledgements.when_kept(services.ledger.next_clock, lambda: reply(False))
            return
        value = pack_answer(choice, message.sender)
        name = signal_name(opened.id)
        services.signals.send(task=opened.task, name=name, value=value, key=opened.asked.signal_key, reply=reply)

    if await services.ask(store) is True and post is not None:
        return _Reaction(edit=(post, answered(sink, question, choice, chat=message.chat)))
    return _Reaction(hint=USE_BUTTONS)


async def _post_followed_by(
    services: CellServices, kind: str, sink: ChatSink, message: Message, receipt: object
) -> str | None:
    """The id of a post, if the message directly follows it."""
    match receipt:
        case {"chat": message.chat, "id": str(post)}:
            order: ChatOrder | None = services.kept.get(kind)
            if order is not None and sink.may_skip_ids(post, message):
                is_next = partial(order.is_next, message.chat, post, message.id)
                follows: bool = await services.ask(lambda reply: reply(is_next()))
                if follows:
                    return post
            with anyio.move_on_after(RESPONSE_S), suppress(SinkError):
                return post if await sink.is_followed_by(post, message) else None
    return None


def _is_in_place(message: Message, question: Question) -> bool:
    return (message.chat, message.thread) == (question.chat, question.thread)


def _option(message: Message, question: Question) -> str | None:
    """The one option that the message consists of."""
    words = normal(message.raw.get(OWN_WORDS, message.text))
    exact = [one for one in question.options if normal(one) == words]
    alike = [one for one in question.options if bare_answer(one) == bare_answer(words)]
    named = exact or alike
    has_more = message.attachments or "\n" in message.text.strip()  # as a forward has
    return named[0] if words and len(named) == 1 and not has_more else None


def _open_questions(services: CellServices, message: str, conversation: str) -> list[_Open]:
    """On the engine thread. None for a known message. Those that a `ctx.next_message` supersedes are left out."""
    ledger = services.ledger
    turns = {task: ledger.task(task) for task in ledger.tasks.turns_of(conversation)}
    if not turns or ledger.task(message).task is not None:
        return []
    waits = [(task, one) for task, state in turns.items() if state.waiting for one in state.waiting.waits]
    listening = {task: one.since_ms for task, one in waits if one.source == MESSAGE}
    earlier = {one.name for _, one in waits if one.since_ms < max(listening.values(), default=0)}
    return [
        question
        for task, state in turns.items()
        if state.epoch and task not in listening and not services.turns.interrupter_of(state)
        for question in _asked_by(services, task)
        if signal_name(question.id) not in earlier
    ]


def _asked_by(services: CellServices, task: str) -> Iterator[_Open]:
    view = services.ledger.view_of(task)
    posted: dict[str, dict[int, Receipt]] = {}
    for key in view.effects_of(task):
        if found := POST_KEY.search(key.removeprefix(task)):
            receipts = posted.setdefault(found[1], {})
            if (receipt := view.effects[key].receipt) is not None:
                receipts[int(found[2])] = receipt
    reopen = services.ledger.task(task).reopen
    signalled = {one.name for one in view.signals_of(task) if reopen is None or one.stamp > reopen.stamp}
    for question, receipts in posted.items():
        asked = look_up(services, task, question)
        if isinstance(asked, Asked) and asked.is_open and signal_name(question) not in signalled:
            yield _Open(task=task, id=question, asked=asked, receipts=receipts)


def _store_finished(services: CellServices, task: str, kind: str, message: Message, conversation: str) -> None:
    """On the engine thread. The payload is cut down so that it needs no blob."""
    ledger = services.ledger
    if ledger.task(task).task is None:
        payload = pack_payload("the message", replace(message, text=message.text[:OWN_WORDS_MAX], raw={}))
        services.inbox.add(task, kind, payload, Terms(conversation=conversation))
        ledger.write(
            Done(key=task, stamp=ledger.stamp(), author=ledger.name, epoch=1, ok=True, result=pack_value(None))
        )
