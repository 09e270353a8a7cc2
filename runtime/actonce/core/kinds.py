"""Lets a handler stand for the name of its kind, as in `ctx.spawn(chapter, topic)`.

A client has no agent, and a worker process may have none, so the kinds of all agents' handlers are noted here. Every
public call that takes a kind turns it into its name at once. Only names are stored and sent.
"""

from __future__ import annotations

import inspect
import weakref
from collections.abc import Callable
from types import MethodType
from typing import Any

from actonce.core.errors import ConfigError

type KindOrHandler = str | Callable[..., Any]
"""The name of a kind, or its handler."""


_kinds: dict[tuple[int, int], set[str]] = {}
"""By `_identity`, the kinds of each handler that is alive."""
_kept: list[object] = []
"""The handlers whose end cannot be watched. They are kept alive, so that no other object gets their id."""


def register_handler(handler: Callable[..., Any], kind: str) -> None:
    """Let this handler stand for this kind."""
    identity = _identity(handler)
    if identity not in _kinds:
        owner = handler.__self__ if isinstance(handler, MethodType) else handler
        try:
            weakref.finalize(owner, _kinds.pop, identity, None)
        except TypeError:
            _kept.append(owner)
    _kinds.setdefault(identity, set()).add(kind)


def kind_name(kind: KindOrHandler) -> str:
    """Return the name of a handler's kind. Anything but a function is returned as it is, for the caller to check.

    Raises:
        ConfigError: the function handles no kind, or several.
    """
    if not callable(kind):
        return kind
    function_name = getattr(kind, "__qualname__", None) or repr(kind)
    names = _kinds_of(kind)
    if not names:
        raise ConfigError(
            f"{function_name} handles no kind of task: declare it with @agent.task(...) before this call, "
            "or pass the name of a kind"
        )
    if len(names) > 1:
        raise ConfigError(
            f"{function_name} handles the kinds {' and '.join(map(repr, names))}: pass the name of the one you mean"
        )
    return names[0]


def _kinds_of(handler: Callable[..., Any]) -> list[str]:
    """A decorator above `@agent.task` leaves the module with a wrapper, which stands for the handler inside."""
    declared = inspect.unwrap(handler, stop=lambda layer: _identity(layer) in _kinds)
    return sorted(_kinds.get(_identity(declared), ()))


def _identity(handler: Callable[..., Any]) -> tuple[int, int]:
    """A handler need not be hashable, and each `bot.handle` makes a new method object."""
    if isinstance(handler, MethodType):
        return id(handler.__func__), id(handler.__self__)
    return id(handler), 0
