"""Lets the next turn read the tool calls of a turn that was stopped or has failed. Every agent loop uses it.

A history is committed only with a successful turn. So each call is also noted in its own task, and the next turn copies
those notes into the history. The conversation remembers which turns were copied, in the same commit.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from functools import partial
from hashlib import blake2b
from typing import Any, NamedTuple

from actonce import Context, Effect, Step, current_context
from actonce.engine.handler import adapter_api
from actonce.integrations.handler_loop import run_async
from actonce.integrations.histories import bundled, unbundled

NOT_FINISHED = "(This answer was not finished.)"
NO_TEXT = "(a message without text)"
COPIED_TURNS_MAX = 20
"""As many as a conversation lists of its failures."""

Unwrap = Callable[[Any], object]
"""Takes a tool's result out of the receipt in which an adapter has stored it."""

_enclosing: ContextVar[tuple[str, ...]] = ContextVar("actonce_noted_calls", default=())
"""The keys of the calls that run here."""


class PastCall(NamedTuple):
    """A call with its arguments as a JSON object. If it has not returned, `result` says what is known of it."""

    id: str
    name: str
    arguments: str
    result: str


@dataclass(frozen=True, slots=True)
class PastTurn:
    """A turn that has ended after at least one tool call, and without an answer."""

    task: str
    request: str
    calls: list[PastCall]

    def as_messages(self) -> list[dict[str, Any]]:
        """Return it in the form of Chat Completions: the request, two messages for each call, and a last one."""
        messages: list[dict[str, Any]] = [{"role": "user", "content": self.request}]
        for call in self.calls:
            made = {"id": call.id, "type": "function", "function": {"name": call.name, "arguments": call.arguments}}
            messages.append({"role": "assistant", "content": "", "tool_calls": [made]})
            messages.append({"role": "tool", "tool_call_id": call.id, "content": call.result})
        return [*messages, {"role": "assistant", "content": NOT_FINISHED}]


class CallLog:
    """The tool calls of one run of an agent. It does nothing outside a chat's turn.

    Args:
        history: names the history that lacks these calls if the turn fails. Without one, only cards use them.
        request: the user's message, as text or as a list of parts.
        is_sequential: for Actonce's own loop, whose tools run one at a time and act only through `ctx`. Such a log
            works in every conversation.
    """

    def __init__(self, history: str = "", request: object = "", *, is_sequential: bool = False) -> None:
        context = current_context()
        is_in_turn = context is not None and adapter_api.is_turn(context, of_chat=not is_sequential)
        self._context = context if is_in_turn else None
        self._history = history
        self._is_sequential = is_sequential
        self.retried: list[str] = []
        """After `recall`, the copied turns that an operator has retried since. This turn may be one."""
        self.request = request
        self.ids: set[str] = set()
        """Those of the calls that `calling` has noted in this attempt."""

    def __bool__(self) -> bool:
        return self._context is not None

    # This turn

    @contextmanager
    def calling(self, key: str, call_id: str | None, name: str, arguments: object) -> Iterator[Callable[..., None]]:
        """Note the call that runs in this block. Pass its result to the yielded function, with `failed=` for an error.

        Args:
            key: unique in the task, and equal in every replay.
            call_id: as in the turn's events.
        """
        enclosing = _enclosing.get()
        self._describe(key, call_id, name, arguments, is_inner=bool(enclosing), is_sequential=self._is_sequential)
        self.ids.add(call_id or "")
        token = _enclosing.set((*enclosing, key) if self else enclosing)
        try:
            yield partial(self._returned, key)
        finally:
            _enclosing.reset(token)

    def seen(self, key: str, call_id: str | None, name: str, arguments: object) -> Callable[..., None]:
        """As `calling`, where no block can enclose the call. Its effects then say nothing about it."""
        self._describe(key, call_id, name, arguments, is_inner=bool(_enclosing.get()), is_only_seen=True)
        return partial(self._returned, key)

    def keep_private(self, key: str) -> None:
        """Keep a call's receipt from the next turn."""
        self._note(key, is_private=True)

    def asking(self, signal: str, call_id: str | None, name: str, arguments: object) -> None:
        """Note a call that waits for this signal. Without an id, the question is about no tool call."""
        self._describe(signal, call_id, name if call_id else "", arguments, signal=signal)

    def answered(self, approved: Mapping[str, bool]) -> None:
        """Note by signal the answers that the framework gets now. Until then, it has run none of these calls."""
        for signal, is_approved in approved.items():
            self._note(signal, is_approved=is_approved)

    def _describe(self, key: str, call_id: str | None, name: str, arguments: object, **fields: object) -> None:
        if self:
            text = arguments if isinstance(arguments, str) else json.dumps(arguments, skipkeys=True, default=str)
            fields |= {"history": self._history, "id": call_id, "name": name, "arguments": text}
            if self._history and not self.ids:
                fields["request"] = text_of(self.request)
            self._note(key, **{field: value for field, value in fields.items() if value})

    def _returned(self, key: str, result: str, *, failed: bool = False) -> None:
        self._note(key, result=result if self._history else "", failed=failed)

    def _note(self, key: str, **fields: object) -> None:
        if self._context is not None:
            adapter_api.note_call(self._context, key, fields)

    # Earlier turns

    async def recall(self, unwrap: Unwrap = lambda receipt: receipt) -> list[PastTurn]:
        """Return the turns that the history lacks, oldest first. Store them: they are not returned after a success."""
        if self._context is None or not self._history or self._context.in_step:
            return []
        return [
            PastTurn(
                task, request or NO_TEXT, [_past_call(_call_id(task, n), row, unwrap) for n, row in enumerate(rows)]
            )
            for task, request, rows in await run_async(self._recall)
        ]

    async def _recall(self, context: Context) -> list[Any]:
        marker = f"copied turns {_digest(self._history)}"
        conversation = adapter_api.for_history(context.conversation)
        known = conversation.get(marker, [])
        name = f"past calls {_digest(f'{self._history} {known}')}"
        found, retried = await adapter_api.past_calls(context, self._history, known, name)

        async def read() -> Any:
            return found

        rows: list[Any] = []
        if found is not None and context.patched(name):
            rows = await context.step(Step("past calls", key=_digest(name)), read)
        if rows or retried:
            kept = [task for task in known if task not in retried]
            conversation[marker] = [*kept, *(row[0] for row in rows)][-COPIED_TURNS_MAX:]
        self.retried = [task for task in known if task in retried or task == context.task]
        return rows

    def remove_outdated_copies(self, rest_of: Callable[[Any], list[Any]] = lambda request: []) -> None:
        """After `recall`, remove from the history's list each copy of a turn that an operator has retried since.

        Args:
            rest_of: gives what must stay of a copy's first message.
        """
        for task in self.retried:
            assert self._context is not None
            stored = adapter_api.for_history(self._context.conversation).list(self._history)
            messages = unbundled(stored)
            first = next((place for place, one in enumerate(messages) if repr(_call_id(task, 0)) in str(one)), 0)
            end = first
            while end < len(messages) and repr(_call_id(task, (end - first) // 2)) in str(messages[end]):
                end += 1
            if first and NOT_FINISHED in str(messages[end : end + 1]):  # else the app has rewritten it
                stored.clear()
                for item in bundled(messages[: first - 1] + rest_of(messages[first - 1]) + messages[end + 1 :]):
                    stored.append(item)


def note_effect(options: Effect, *, acts: bool = True) -> None:
    """Tie an effect to the calls that run here. Without `acts`, its function has only asked a question."""
    if (context := current_context()) is not None and options.key is not None:
        for key in _enclosing.get():
            label = adapter_api.label_of(Step(options.name, key=options.key))
            adapter_api.note_call(context, key, {"effects": {label: acts}})


def text_of(content: object) -> str:
    """Return the text of a message's content, without its files."""
    if isinstance(content, list | tuple):
        return "\n".join(filter(None, map(text_of, content)))
    text = content.get("text") if isinstance(content, dict) else content
    return text if isinstance(text, str) else ""


def _past_call(call_id: str, row: list[Any], unwrap: Unwrap) -> PastCall:
    """Only text passes of a receipt. Any other value may have parts that the framework keeps from its model."""
    name, arguments, result, receipt = row
    if isinstance(text := unwrap(receipt), str):
        result += f" Its result: {text}"
    return PastCall(call_id, name, arguments, result)


def _call_id(task: str, number: int) -> str:
    """Make an id of nine letters and digits, the only form that some providers take."""
    return _digest(f"{task} {number}")[:9]


def _digest(text: str) -> str:
    return blake2b(text.encode(errors="replace"), digest_size=8).hexdigest()
