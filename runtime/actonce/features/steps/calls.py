"""The calls of steps that one attempt has under way."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable, Sequence
from contextvars import ContextVar
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any

from actonce.core.errors import ActonceError, KeyReused
from actonce.features.changes.arguments import Arguments
from actonce.features.replay import identity
from actonce.features.replay.identity import Branch, Identity
from actonce.features.replay.legacy import pack_binding
from actonce.features.replay.operations import Operation
from actonce.features.steps.options import Step


@dataclass(frozen=True, slots=True, kw_only=True)
class Origin:
    """Where a call was made, if that was in a worker process. The task that relays it here says nothing about that."""

    is_main_flow: bool
    branch: Branch
    identity: Identity | None = None
    statement: bytes = b""
    item: bytes = b""
    is_handling_error: bool = False
    has_timer: bool = False
    """The handler has put a time limit of its own around the call."""
    input: Any = None
    """The captured arguments of a step, if inputs are recorded."""


origin: ContextVar[Origin | None] = ContextVar("actonce_origin", default=None)


@dataclass(eq=False, kw_only=True)
class Call:
    """One call of `ctx.step`, from the moment at which the handler makes it."""

    options: Step
    name: str
    """With its key, if it has one."""
    before: str
    fn: Callable[..., Any]
    args: tuple[Any, ...]
    kwargs: dict[str, Any]
    returns: Any
    operation: Operation
    is_part: bool = False
    """It belongs to a wait or a step that has begun, and has no record of its own."""
    is_effect: bool = False
    is_per_branch: bool = False
    """Calls from different tasks or threads are different calls, even with equal arguments."""
    relayed: Origin | None = None
    refusal: ActonceError | None = None
    """Raised when it begins."""
    is_identified: bool = False
    overlaps: bool = False
    ambiguous: bool = False
    arguments: Arguments | None = None
    is_running: bool = False
    cancellation: asyncio.CancelledError | None = None
    """In a replay, the one that it has caught in place of its function."""
    lines: Sequence[Any] = ()
    """The app's lines that have made the call, as `Watcher.lines` has returned them."""
    check_variables: Callable[[], None] | None = None

    @cached_property
    def identity(self) -> Identity:
        """Of its function and arguments, as they were when this was first read."""
        if self.relayed is not None and self.relayed.identity is not None:
            return self.relayed.identity
        return identity.of_call(self.fn, self.args, self.kwargs, packs=self.operation.is_packed)

    @property
    def label(self) -> str:
        """Known once it has begun."""
        return self.operation.id

    @property
    def branch(self) -> str:
        """The legacy digest of its asyncio task or thread, which tells functions apart."""
        return self.operation.legacy_branch

    def binding(self) -> bytes:
        """The note by which a replica of an earlier release finds it."""
        digest = self.identity.legacy
        return pack_binding(
            self.name, digest=digest, branch=self.branch, overlaps=self.overlaps, is_ambiguous=self.ambiguous
        )


@dataclass(slots=True)
class _OfName:
    """The calls of one name that are under way."""

    calls: dict[Call, None] = field(default_factory=dict)
    by_digest: dict[str, dict[Call, None]] = field(default_factory=dict)


class OpenCalls:
    """The calls that were made and have not ended. Any thread."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._open: dict[str, _OfName] = {}

    def add(self, call: Call, *, is_ordered: bool) -> None:
        """Register a call, and refuse it if nothing tells it from another one that is under way."""
        with self._lock:
            others = self._open.get(call.name)
            if others is None:
                others = self._open[call.name] = _OfName()
            if call.options.key is not None:
                if others.calls:
                    call.refusal = KeyReused(f"two steps {call.name!r} at once: give each its own key")
            elif others.calls or not is_ordered:
                if others.calls:
                    first = next(iter(others.calls))  # any later one overlaps already
                    self._identify(first, others)
                    first.overlaps = True
                    call.overlaps = True
                self._identify(call, others)
            others.calls[call] = None

    def _identify(self, call: Call, others: _OfName) -> None:
        if call.is_identified:
            return
        call.is_identified = True
        mine = call.identity
        call.ambiguous = bool(call.branch) and call.is_per_branch
        twins = others.by_digest.setdefault(mine.legacy, {})
        for twin in twins:
            if not mine.is_interchangeable(twin.identity):
                twin.ambiguous = True
                call.ambiguous = True
                if call.branch and call.branch == twin.branch:
                    call.refusal = KeyReused(
                        f"two steps {call.name!r} at once, and their arguments do not tell them apart: "
                        f"give each a key, as in Step({call.name!r}, key=...)"
                    )
        twins[call] = None

    def all(self) -> list[Call]:
        """The calls of every name."""
        with self._lock:
            return [call for others in self._open.values() for call in others.calls]

    def remove(self, call: Call) -> None:
        """The call has ended."""
        with self._lock:
            others = self._open[call.name]
            del others.calls[call]
            if not others.calls:
                del self._open[call.name]
            elif call.is_identified:
                del others.by_digest[call.identity.legacy][call]


def current_task() -> asyncio.Task[Any] | None:
    """The asyncio task in which this runs; None in a thread."""
    try:
        return asyncio.current_task()
    except RuntimeError:
        return None


def count_cancel_requests() -> int:
    """How often the current asyncio task was cancelled. A time limit takes its own request back when its block ends."""
    task = asyncio.current_task()
    return 0 if task is None else task.cancelling()


def is_on_loop(loop: asyncio.AbstractEventLoop) -> bool:
    """Whether this code runs on that event loop."""
    try:
        return asyncio.get_running_loop() is loop
    except RuntimeError:
        return False
