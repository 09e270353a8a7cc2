"""The calls of steps that one attempt has under way, and the signature that each needs to be found in a replay."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from contextvars import ContextVar
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any
from weakref import WeakKeyDictionary

from actonce.core.errors import ActonceError, KeyReused
from actonce.features.steps import identity
from actonce.features.steps.history import Anchor, Flow, Made
from actonce.features.steps.identity import Identity
from actonce.features.steps.labels import PLAIN, Signature
from actonce.features.steps.options import Step
from actonce.features.steps.sites import Site


@dataclass(frozen=True, slots=True, kw_only=True)
class Origin:
    """Where a call was made, if that was in a worker process. The task that relays it here says nothing about that."""

    is_main_flow: bool
    branch: str
    identity: Identity | None = None
    site: Site = field(default_factory=Site)
    is_handling_error: bool = False
    has_timer: bool = False
    """The handler has put a time limit of its own around the call."""
    input: Any = None
    """The captured arguments of a step, if inputs are recorded."""


origin: ContextVar[Origin | None] = ContextVar("actonce_origin", default=None)


@dataclass(frozen=True, slots=True, kw_only=True)
class Caller:
    """Where the handler makes an operation, as seen at the call."""

    flow: Flow
    site: Site
    follows_error: bool
    task: asyncio.Task[Any] | None
    """None in a thread, and in a worker process."""


@dataclass(eq=False, slots=True)
class Operation:
    """A step, a post or a gather outside any step, while it is under way."""

    is_awaited: bool
    """Its caller waits for it, and has not made a task of it."""
    is_alone: bool
    """The main flow awaits it, and no other one has been under way beside it."""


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
    caller: Caller
    is_effect: bool = False
    is_per_branch: bool = False
    """Calls from different tasks or threads are different calls, even with equal arguments."""
    relayed: Origin | None = None
    label: str = ""
    """Known once it has begun."""
    refusal: ActonceError | None = None
    """Raised when it begins."""
    branch: str = ""
    is_identified: bool = False
    overlaps: bool = False
    ambiguous: bool = False
    made: Made | None = None
    """Set if its site and its arguments are recorded."""
    operation: Operation = field(init=False)
    """Set while it is under way."""
    threads_before: list[threading.Thread] | None = None
    """Once its function runs: the threads that the function cannot have started."""

    @cached_property
    def identity(self) -> Identity:
        """Of its function and arguments, as they were when this was first read."""
        return identity.of_call(self.fn, self.args, self.kwargs)

    @property
    def is_positional(self) -> bool:
        """Whether a rerun finds its record by name and position alone."""
        return self.made is None and not self.is_identified and bool(self.caller.site.frames)

    @property
    def anchor(self) -> Anchor:
        """What a post or a child that follows it records of it."""
        has_digest = "identity" in vars(self)
        return Anchor(self.options.name, self.label, self.identity.digest if has_digest else "")

    @property
    def signature(self) -> Signature:
        """For `Labels.assign`."""
        if not self.is_identified:
            return Signature(is_effect=True) if self.is_effect else PLAIN
        return Signature(
            digest=self.identity.digest,
            branch=self.branch,
            overlaps=self.overlaps,
            ambiguous=self.ambiguous,
            is_effect=self.is_effect,
            site=self.caller.site if self.branch else Site(),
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
        self._failed: dict[str, set[str]] = {}
        """Name -> digests of its calls that raised, in this attempt or an earlier one."""
        self._branches: WeakKeyDictionary[asyncio.Task[Any], str] | None = None

    def add(self, call: Call, *, is_ordered: bool) -> None:
        """Register a call in the task or thread that makes it, and identify it if its position is not enough."""
        if (relayed := origin.get()) is not None and relayed.identity is not None:
            call.identity = relayed.identity
        with self._lock:
            others = self._open.get(call.name)
            if others is None:
                others = self._open[call.name] = _OfName()
            if call.options.key is not None:
                if others.calls:
                    call.refusal = KeyReused(f"two steps {call.name!r} at once: give each its own key")
            elif others.calls or not is_ordered or call.name in self._failed:
                call.branch = "" if is_ordered else self._branch(call)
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
        call.ambiguous = mine.digest in self._failed.get(call.name, ()) or (bool(call.branch) and call.is_per_branch)
        twins = others.by_digest.setdefault(mine.digest, {})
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

    def _branch(self, call: Call) -> str:
        if (relayed := origin.get()) is not None:
            return relayed.branch or identity.of_plain_arguments(call.args, call.kwargs)
        task = current_task()
        frame = getattr(task.get_coro(), "cr_frame", None) if task is not None else None
        if task is None or frame is None:
            return identity.of_plain_arguments(call.args, call.kwargs)
        if self._branches is None:
            self._branches = WeakKeyDictionary()
        if task not in self._branches:  # once, because the coroutine may change its arguments
            self._branches[task] = identity.of_branch(frame)
        return self._branches[task]

    def failed(self, call: Call) -> None:
        """The call raises, or once did. Later calls of its name may be retries, which a replay may leave out."""
        if call.options.key is None and not call.is_effect:
            with self._lock:
                self._failed.setdefault(call.name, set()).add(call.identity.digest)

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
                del others.by_digest[call.identity.digest][call]


def current_task() -> asyncio.Task[Any] | None:
    """The asyncio task in which this runs; None in a thread."""
    try:
        return asyncio.current_task()
    except RuntimeError:
        return None


def is_on_loop(loop: asyncio.AbstractEventLoop) -> bool:
    """Whether this code runs on that event loop."""
    try:
        return asyncio.get_running_loop() is loop
    except RuntimeError:
        return False
