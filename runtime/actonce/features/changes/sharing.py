"""Finds the objects that outlive a run, such as a cache.

Their changes are not recorded, since other tasks make some of them, nor made again, since the process still has them.
"""

from __future__ import annotations

import inspect
import sys
import weakref
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from functools import cached_property
from typing import Any

from actonce.features.changes.encoding import module_name
from actonce.features.changes.objects import Kind, add_app_package, content_of, is_of_app, kind_of, package_of
from actonce.features.changes.paths import Node
from actonce.features.steps.identity import captured

VALUES_MAX = 5_000
"""How many values inside the app's variables are looked at, the outermost first."""

_users: dict[int, weakref.ref[Any] | None] = {}
"""The id of a living object -> the attempt that has it in its state, or None once a second one has had it."""


class Shared:
    """What the app's global variables and the handler's closure hold, and what another attempt was given too."""

    def __init__(self, attempt: object, handler: Callable[..., Any], state: object) -> None:
        handler = inspect.unwrap(handler)
        add_app_package(package_of(handler))
        self.home = str(getattr(handler, "__module__", ""))
        self._handler = handler
        self._state = state
        self._attempt = weakref.ref(attempt)

    @cached_property
    def variables(self) -> dict[str, Any]:
        """By module and name."""
        return _variables(self._handler)

    @cached_property
    def nodes(self) -> dict[int, Node]:
        """What those held at the first snapshot, by id."""
        return _reachable(self.variables, without=self._state)

    def __contains__(self, value: object) -> bool:
        return id(value) in self.nodes or _users.get(id(value), self._attempt) is not self._attempt

    def claim(self, value: object) -> None:
        """The attempt has this object in its state."""
        if id(value) not in _users:
            with suppress(TypeError):  # it has slots
                weakref.finalize(value, _users.pop, id(value), None)
                _users[id(value)] = self._attempt
        elif _users[id(value)] is not self._attempt:
            _users[id(value)] = None


def _variables(handler: Callable[..., Any]) -> dict[str, Any]:
    closure = captured(handler) if inspect.isfunction(handler) else []
    found: dict[str, Any] = {f"closure {number}": one for number, one in enumerate(closure)}
    found["self"] = getattr(handler, "__self__", None)
    modules = [getattr(one, "__dict__", {}) for name, one in sys.modules.copy().items() if is_of_app(name)]
    for names in (getattr(handler, "__globals__", {}), *modules):
        module = module_name(names.get("__name__"))
        for name, one in names.copy().items():
            if not name.startswith("__"):
                found.setdefault(f"{module}:{name}", one)
    return found


def _reachable(variables: dict[str, Any], *, without: object) -> dict[int, Node]:
    """The state itself may be new although a global holds it, as in `sessions[user] = Basket()`.

    So `Shared.claim` decides on it, unless that cannot and it is a variable's own value.
    """
    found: dict[int, Node] = {}
    root = Node(variables)
    pending = deque(root.children(variables))
    room = VALUES_MAX
    while pending:
        node = pending.popleft()
        value = node.value
        if id(value) in found or (value is without and (node.parent is not root or hasattr(value, "__weakref__"))):
            continue
        found[id(value)] = node
        with suppress(Exception):  # a lazy object may refuse to be read
            kind = kind_of(value) if room > 0 else Kind.OPAQUE
            if kind is Kind.OBJECT or (kind in (Kind.SEQUENCE, Kind.MAPPING) and len(value) <= room):
                content = content_of(value, kind)
                room -= len(content)
                pending += node.children(content)
    return found
