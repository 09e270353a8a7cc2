"""Reads the arguments of `ctx.first`.

They are calls such as `ctx.sleep("1h")`, which nobody has awaited. `ctx.first` must make one wait of them, because
waits that race as asyncio tasks could each consume a signal, and would keep the handler loaded. So it never runs these
coroutines: it reads their arguments, and closes them. The methods themselves must stay plain coroutine functions, since
legacy digests hold their names.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable, Iterable, Mapping
from typing import Any, NamedTuple

from actonce.core.errors import CallInvalid


class WaitCall(NamedTuple):
    """A call of a method of `Context` that waits."""

    method: str
    arguments: dict[str, Any]


def read_waits(waits: Mapping[str, object], methods: Iterable[Callable[..., Any]]) -> dict[str, WaitCall]:
    """Describe each wait by its keyword, and close them all.

    Raises:
        CallInvalid: there are none, or one is no fresh call of one of these methods.
    """
    names = {inspect.unwrap(method).__code__: method.__name__ for method in methods}
    calls = {}
    try:
        for keyword, wait in waits.items():
            if not (inspect.iscoroutine(wait) and wait.cr_code in names):
                allowed = ", ".join(f"ctx.{name}" for name in names.values())
                raise CallInvalid(
                    f"ctx.first({keyword}=...) needs a direct call of one of {allowed}, without await. "
                    "To race other work, spawn it as a child and pass ctx.gather(child)"
                )
            if not _is_unstarted(wait):
                raise CallInvalid(f"ctx.first({keyword}=...) was given a wait that has been used: make a new call")
            arguments = dict(inspect.getcoroutinelocals(wait))
            del arguments["self"]
            calls[keyword] = WaitCall(names[wait.cr_code], arguments)
    finally:
        for wait in filter(_is_unstarted, waits.values()):
            wait.close()  # type: ignore[attr-defined]
    if not calls:
        raise CallInvalid('ctx.first needs waits, as in ctx.first(paid=ctx.wait_for("paid"), late=ctx.sleep("1h"))')
    return calls


def _is_unstarted(wait: object) -> bool:
    return inspect.iscoroutine(wait) and inspect.getcoroutinestate(wait) == inspect.CORO_CREATED
