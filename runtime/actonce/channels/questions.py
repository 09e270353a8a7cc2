"""The handler's side of `Channel.ask`: record a question, post it with buttons, and wait for its signal.

A question's id is a random part and a digest of the question. It names the posts and the signal, so a click cannot
reach another question, even of a task that has started over. `clicks.py` is the source's side.
"""

from __future__ import annotations

from base64 import urlsafe_b64encode
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from hashlib import blake2b
from typing import Any, NamedTuple, TypeAlias
from weakref import WeakKeyDictionary

import msgspec

from actonce.channels.flows import result_of
from actonce.channels.messages import well_formed
from actonce.channels.splitting import utf16_length
from actonce.core.errors import ConfigError, NonRetryable, PayloadInvalid, StepsChanged
from actonce.core.naming import Key, key_text
from actonce.features.steps.functions import skippable
from actonce.features.steps.options import Step, ValueStep
from actonce.features.waits.deadlines import Until
from actonce.storage.open_tasks import task_digest

OPTIONS_MAX = 25
"""Discord has five rows of five buttons."""
LABEL_MAX = 64
PART_MAX = 1_800
"""Of a question's message, so that the choice still fits in on every service."""
ADDRESS_BYTES_MAX = 48
"""With the id and the option, the 64 bytes of a Telegram button."""
ASKS_MAX = 3
RANDOM_CHARS = 8

PostOne: TypeAlias = Callable[[dict[str, Any], str], Awaitable[Any]]
"""Posts a body under a key."""
GetChoice: TypeAlias = Callable[[], Awaitable[str]]
"""Waits for the answer, where a service has no buttons."""

_asked_in_branches: WeakKeyDictionary[object, Counter[str]] = WeakKeyDictionary()
"""How many questions the branches of each attempt have put to each chat."""


class Question(msgspec.Struct, frozen=True, kw_only=True):
    """All that an answer depends on."""

    chat: str
    thread: str | None
    parts: list[str]
    """The text, as messages. The last has the buttons."""
    is_markdown: bool
    options: list[str]
    who: list[str]

    def id(self, random: str) -> str:
        return random + urlsafe_b64encode(blake2b(msgspec.json.encode(self), digest_size=3).digest()).decode()


class Button(NamedTuple):
    """What a button sends when it is clicked."""

    question: str
    option: int
    address: str
    """Of the task: "/" and its key if it is the channel's own, or else `task_digest`."""

    def encode(self) -> str:
        return f"{self.question}:{self.option}:{self.address}"


def signal_name(question: str) -> str:
    return f"question:{question}"


def record_step(question: str) -> Step:
    """The step that records the question with this id, or with this random part."""
    return ValueStep("question", key=question[:RANDOM_CHARS])


def read_options(options: object) -> list[str]:
    """
    Raises:
        PayloadInvalid: a service would refuse them, or two could not be told apart.
    """
    if isinstance(options, str) or not isinstance(options, Sequence) or not 1 <= len(options) <= OPTIONS_MAX:
        raise PayloadInvalid(f"options must be a list of 1 to {OPTIONS_MAX} texts, such as ['Yes', 'No']")
    for one in options:
        if not isinstance(one, str) or not one.strip() or utf16_length(one) > LABEL_MAX or one != well_formed(one):
            raise PayloadInvalid(f"the option {one!r:.100} must be a text of 1 to {LABEL_MAX} characters")
    if len(set(options)) < len(options):
        raise PayloadInvalid("the options of a question must differ")
    return list(options)


async def ask(
    ctx: Any,
    question: Question,
    *,
    kind: str,
    post: PostOne,
    limit: Until | None,
    key: Key | None,
    typed: GetChoice | None = None,
) -> str:
    """The flow of `Channel.ask`. If a rerun has another question than the open one, it asks that next."""
    if ctx.in_step or skippable.get():
        raise ConfigError("ask waits, so no step, tool or node may enclose it: use channel.approver, or ask outside")
    if key is None and not ctx.in_main_flow:  # not by its text, or a changed question would pass for a new one
        counts = _asked_in_branches.setdefault(ctx, Counter())
        counts[question.chat] += 1
        key = f"{question.chat} {counts[question.chat]}"
    for _ in range(ASKS_MAX):
        uuid = await result_of(ctx.uuid(key=None if key is None else task_digest(key_text(key))))
        key = urlsafe_b64encode(uuid.bytes).decode()[:RANDOM_CHARS]
        asked = msgspec.convert(await _recorded(ctx, record_step(key), msgspec.to_builtins(question)), Question)
        await _post(asked, asked.id(key), address=_address(ctx.task, kind), post=post)
        answer = await result_of(typed() if typed else ctx.wait_for(signal_name(asked.id(key)), timeout=limit))
        if await _recorded(ctx, ValueStep("answer counts", key=key), asked == question):
            if asked != question:  # the handler may have acted on that answer, so a new one would come too late
                raise StepsChanged(
                    f"the question {asked.parts[0]!r:.100} was answered, and its text or arguments have changed: "
                    "keep the old one for open tasks with ctx.patched, and make a text that varies in a step"
                )
            return _choice(answer, question)
    raise NonRetryable("the question differs each time that the handler runs, so no answer counts: make it in a step")


async def _recorded(ctx: Any, step: Step, value: Any) -> Any:
    """The value that the first run had here."""

    async def record() -> Any:
        return value

    return await result_of(ctx.step(step, record))


async def _post(question: Question, question_id: str, *, address: str, post: PostOne) -> None:
    name = signal_name(question_id)
    form = {
        "chat": question.chat,
        "thread": question.thread,
        "markup": question.is_markdown,
        "from_markdown": question.is_markdown,
    }
    buttons = [[label, Button(question_id, index, address).encode()] for index, label in enumerate(question.options)]
    bodies: list[dict[str, Any]] = [{"text": part, **form} for part in question.parts]
    bodies[-1] |= {"buttons": buttons, "signal": name}
    for number, body in enumerate(bodies, start=1):
        # One that was skipped in doubt may never have appeared. A second copy is harmless, since both have one answer.
        if await post(body, f"{name}:{number}") is None:
            await post(body, f"{name}:{number}:again")


def _address(task: str, kind: str) -> str:
    """Clients can read a button, and the keys of other kinds may be private."""
    own = task.removeprefix(kind)
    return own if own.startswith("/") and len(own.encode()) <= ADDRESS_BYTES_MAX else task_digest(task)


def _choice(answer: Any, question: Question) -> str:
    """A click also names its sender. An operator or a test may signal the option alone."""
    choice = answer.get("choice") if isinstance(answer, dict) else answer
    if choice not in question.options:
        raise PayloadInvalid(f"the answer {choice!r:.100} is none of the options {question.options}")
    return question.options[question.options.index(choice)]
