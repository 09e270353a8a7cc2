"""The source's side of `Channel.ask`: judge a click by the replicated state, and turn a valid one into a signal.

A click is no task, so it neither queues behind the turn that waits for it nor costs anything if it is refused.
"""

from __future__ import annotations

import logging
import math
import re
from collections import Counter
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, replace
from enum import Enum
from functools import partial
from typing import TypeAlias

import anyio
import msgspec

from actonce.channels.messages import Post
from actonce.channels.questions import RANDOM_CHARS, Button, Question, record_step, signal_name
from actonce.channels.reception import Reception
from actonce.channels.sink import ChatSink
from actonce.core.cells import HOME_SLOT
from actonce.core.errors import (
    ActonceError,
    KeyReused,
    NoSuchTask,
    SinkError,
    Unreachable,
    WrongState,
    raise_if_error,
    told,
)
from actonce.features.cells import tasks as cells
from actonce.features.cells.errands import stored_by_slot
from actonce.features.cells.relay import Relayed
from actonce.features.cells.services import CellServices
from actonce.features.replay.recorded import start_of_wait
from actonce.features.sources.listeners import services_of
from actonce.features.steps.options import keyed_name
from actonce_crdt import NO_BASE, lineage, pack_value, read_note

log = logging.getLogger("actonce.sources")

BUTTON = re.compile(r"([\w-]{12}):(\d{1,2}):(.+)", re.ASCII)
DEADLINE_MARGIN_S = 0.5
"""A later click might be confirmed to its sender, and still lose to the timeout."""
RESPONSE_S = 3.0
OTHER_CELL_S = 10.0
"""How long a click waits for a cell that answers. That covers the pause of a split."""


class Refusal(Enum):
    """Why a click does not count: the reason in `status`, and what its sender is told."""

    STRANGER = ("click by someone else", "This question is for someone else.")
    CLOSED = ("click on a closed question", "This question is no longer open.")
    UNAVAILABLE = ("click at a bad moment", "That did not get through. Please click again.")


Respond: TypeAlias = Callable[[str | None], Awaitable[object]]
"""Confirms a click to the service, and shows its sender the text of a refusal."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Click:
    """A click on a button of a message."""

    chat: str
    message: str
    sender: str
    data: str
    respond: Respond


@dataclass(frozen=True, slots=True, kw_only=True)
class Asked:
    """What the state says of a question."""

    record: bytes
    is_open: bool
    signal_key: str
    """Lets one click count. It changes when an operator retries the task, and so perhaps voids the answer."""
    answer: bytes | None


class Clicks:
    """The clicks that one replica receives."""

    def __init__(self, reception: Reception, *, kind: str, sink: ChatSink) -> None:
        self._reception = reception
        self._ctx = reception.ctx
        self._kind = kind
        self._sink = sink

    async def handle(self, click: Click) -> None:
        """Store a valid click, and only then respond. It is safe to repeat, also on another replica."""
        try:
            outcome = await self._judge(click)
        except KeyReused, WrongState, NoSuchTask:
            outcome = Refusal.CLOSED
        except ActonceError as error:
            log.warning("%s: a click was refused: %s", self._kind, told(error))
            outcome = Refusal.UNAVAILABLE
        if isinstance(outcome, Refusal):
            reason, text = outcome.value
            self._reception.ignore(reason)
            await best_effort(click.respond(text))
        else:
            await best_effort(click.respond(None))
            await best_effort(self._sink.edit(click.message, outcome))

    async def _judge(self, click: Click) -> Refusal | Post:
        """The refusal, or the question's message as it looks once answered."""
        found = BUTTON.fullmatch(click.data)
        if found is None:
            return Refusal.CLOSED
        button = Button(found[1], int(found[2]), found[3])
        services = replace(services_of(self._ctx), gives_up_on=(Unreachable,))
        with anyio.move_on_after(OTHER_CELL_S if services.ledger.slots.cell else math.inf):
            location = await self._locate(services, button.address)
            if location is None:
                return Refusal.CLOSED
            stored: Counter[int] = await services.ask(lambda reply: reply(stored_by_slot(services)))
            if location.slot in stored:
                return Refusal.UNAVAILABLE  # an earlier message may stop the turn that has asked
            question = await store_click.at(services, location.slot, (location.task, button, click.sender))
            if isinstance(question, str):
                return Refusal[question]
            return answered(self._sink, question, question.options[button.option], chat=click.chat)
        return Refusal.UNAVAILABLE

    async def _locate(self, services: CellServices, address: str) -> cells.Location | None:
        is_digest = not address.startswith("/")
        name = address if is_digest else self._kind + address
        if services.ledger.slots.cell:
            return await cells.locate(services, name, is_digest=is_digest)
        return cells.Location(await services.find_open_task(name) or "" if is_digest else name, HOME_SLOT)


@Relayed
async def store_click(services: CellServices, click: tuple[str, Button, str]) -> Question | str:
    """The question that the click has answered, or the name of its `Refusal`."""
    task, button, sender = click
    name = signal_name(button.question)
    asked: Asked | Refusal = await services.ask(lambda reply: reply(look_up(services, task, button.question)))
    if isinstance(asked, Refusal):
        return asked.name
    question = msgspec.convert(await services.load_value(asked.record), Question)
    if sender not in question.who:
        return Refusal.STRANGER.name
    if button.option >= len(question.options) or button.question != question.id(button.question[:RANDOM_CHARS]):
        return Refusal.CLOSED.name
    choice = question.options[button.option]
    answer = pack_answer(choice, sender)
    if not asked.is_open and answer != asked.answer:
        return Refusal.CLOSED.name
    send = partial(services.signals.send, task=task, name=name, value=answer, key=asked.signal_key)
    stored: bool | ActonceError = await services.ask(lambda reply: send(reply=reply))
    raise_if_error(stored)
    return question


def pack_answer(choice: str, sender: str) -> bytes:
    return pack_value({"choice": choice, "sender": sender})


def answered(sink: ChatSink, question: Question, choice: str, *, chat: str) -> Post:
    """The question's message, with the choice in place of the buttons."""
    shown = sink.dialect.escape(choice) if question.is_markdown else choice
    text = f"{question.parts[-1]}\n\n\N{RIGHTWARDS ARROW} {shown}"
    return Post(chat=chat, text=text, markup=question.is_markdown, from_markdown=question.is_markdown)


def look_up(services: CellServices, task: str, question: str) -> Asked | Refusal:
    """On the engine thread. A question is open from its record on: its wait may begin only after a takeover."""
    name = signal_name(question)
    label = keyed_name(record_step(question))
    view = services.ledger.view_of(task)
    steps = lineage(view.steps_of(task), NO_BASE)
    record = next((step.result for step in steps if step.name == label), None)
    state = view.tasks.get(task)
    if record is None or state is None:
        is_in_contact = services.world.now() < services.gate.until
        return Refusal.CLOSED if is_in_contact else Refusal.UNAVAILABLE
    endings = [step for step in steps if name in start_of_wait(read_note(step)[1])]
    waits = [one for one in state.waiting.waits if one.name == name] if state.waiting is not None else []
    is_late = any(0 < one.until_ms < (services.world.wall() + DEADLINE_MARGIN_S) * 1000 for one in waits)
    waits_again = bool(waits) and state.current_wait is not None  # after `dead retry` of a timeout
    consumed = {step.result for step in endings}
    answers = (signal for signal in view.signals_of(task) if signal.name == name)  # another may have won a `ctx.first`
    return Asked(
        record=record,
        is_open=not is_late and (waits_again or not endings) and state.done is None and state.cancel is None,
        signal_key=f"click {state.reopen.epoch}" if state.reopen is not None else "click",
        answer=next((one.value for one in answers if pack_value([one.key]) in consumed), None),
    )


async def best_effort(request: Awaitable[object]) -> None:
    """It fails if another replica has made it, or if the service has stopped waiting for it."""
    try:
        with anyio.move_on_after(RESPONSE_S):
            await request
    except SinkError as error:
        log.debug("the response to an answer failed: %a", told(error))
