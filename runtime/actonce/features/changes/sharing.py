"""Finds the objects that outlive a run, such as a cache.

Their changes are not recorded, since other tasks make some of them, nor made again, since the process still has them.
"""

from __future__ import annotations

import inspect
import sys
import weakref
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import cached_property
from itertools import pairwise
from typing import Any

from actonce.features.changes.encoding import module_name
from actonce.features.changes.layers import Layers
from actonce.features.changes.objects import COLLECTIONS, Kind, add_app_package, is_of_app, kind_of, package_of
from actonce.features.changes.paths import Node
from actonce.features.changes.undo import Write, remember_write, undo_writes
from actonce.features.replay.identity import captured
from actonce.model.run import Run

VALUES_MAX = 5_000
"""How many values inside the app's variables are looked at, the outermost first."""

_users: dict[int, weakref.ref[Any] | None] = {}
"""The id of a living object -> the attempt that has it in its state, or None once a second one has had it."""
_at_start = weakref.WeakValueDictionary[int, Layers]()
"""The id of an attempt that may restore changes -> what the app's variables held before its handler began."""


class Shared:
    """What the app's global variables and the handler's closure hold, and what another attempt was given too.

    Args:
        state: an object that may be new although a global holds it, as in `sessions[user] = Basket()`. So `claim`
            decides on it, unless that cannot and it is a variable's own value.
        names: the global variables of a step's function. Then only these and the handler's make an object shared: one
            that the run has made, and has handed to a registry elsewhere, is still the run's.
    """

    def __init__(
        self, attempt: object, handler: Callable[..., Any], state: object = None, names: Mapping[str, Any] | None = None
    ) -> None:
        handler = inspect.unwrap(handler)
        add_app_package(package_of(handler))
        self.home = str(getattr(handler, "__module__", ""))
        self.handler = handler
        self._state = state
        self._names = names
        self._attempt = weakref.ref(attempt)
        self._at_start = _at_start.get(id(attempt))

    def note_start(self) -> Layers:
        """Note which objects are older than the attempt. That counts for as long as the caller keeps the result."""
        _at_start[id(self._attempt())] = self.held
        return self.held

    @cached_property
    def variables(self) -> dict[str, Any]:
        """By module and name."""
        return self._with([getattr(one, "__dict__", {}) for name, one in sys.modules.copy().items() if is_of_app(name)])

    def _with(self, modules: list[Mapping[str, Any]]) -> dict[str, Any]:
        handler = self.handler
        closure = captured(handler) if inspect.isfunction(handler) else []
        found: dict[str, Any] = {f"closure {number}": one for number, one in enumerate(closure)}
        found["self"] = getattr(handler, "__self__", None)
        for names in (getattr(handler, "__globals__", {}), *modules, self._names or {}):
            module = module_name(names.get("__name__"))
            for name, one in dict(names).items():
                if not name.startswith("__"):
                    found.setdefault(f"{module}:{name}", one)
        return found

    @cached_property
    def held(self) -> Layers:
        """What those held when this was first read."""
        return self._held_by(self.variables)

    @cached_property
    def _outliving(self) -> Layers:
        return self.held if self._names is None else self._held_by(self._with([]))

    def _held_by(self, variables: dict[str, Any]) -> Layers:
        state = self._state
        may_be_new = hasattr(state, "__weakref__") or not any(one is state for one in variables.values())
        room = VALUES_MAX

        def admit(objects: list[Any], kind: Kind, depth: int) -> list[Any]:
            nonlocal room
            admitted = []
            for one in objects if kind in (Kind.OBJECT, Kind.SEQUENCE, Kind.MAPPING) else ():
                size = len(getattr(one, "__dict__", ()) if kind is Kind.OBJECT else one) + 1
                if size <= room and not (one is state and may_be_new):
                    room -= size
                    admitted.append(one)
            return admitted

        held = Layers(variables, admit)
        if may_be_new:
            held.seen.pop(id(state), None)
        return held

    def __contains__(self, value: object) -> bool:
        """Whether a variable holds this object, or another attempt has had it.

        This makes the guess `global_outlives_the_run`: an object in a global variable is taken to still have its
        changes in a replay, which is wrong after a restart of the process. `Arguments` then stops if it is data,
        such as a list, a dict or a model. A plain object is a service, whose state belongs to its process.
        """
        is_held = id(value) in self._outliving.seen and not self.is_registered(value)
        return is_held or _users.get(id(value), self._attempt) is not self._attempt

    def not_held(self, objects: list[Any]) -> list[Any]:
        """Those that no variable holds, or only a registry."""
        held = self._outliving.seen
        if held.keys().isdisjoint(map(id, objects)):
            return objects
        return [one for one in objects if id(one) not in held or self.is_registered(one)]

    def is_registered(self, value: object) -> bool:
        """Whether it may be the run's own although a variable holds it, as after `open_orders[user] = Order()`.

        That is an object in a global collection which the attempt can `claim`, with all that is inside it.
        """
        entry = self._entry_of(value)
        if entry is not None and entry.value is value:
            self.claim(value)
        return entry is not None and _users.get(id(entry.value)) is self._attempt

    def _entry_of(self, value: object) -> Node | None:
        """Find the object in a global collection that is this value, or holds it."""
        way = self._outliving.node(value).way() if id(value) in self._outliving.seen else []
        items = (one for holder, one in pairwise(way) if kind_of(holder.value) in COLLECTIONS)
        return next((one for one in items if kind_of(one.value) is Kind.OBJECT), None)

    def remember_write(self, way: list[Node], write: Write) -> None:
        """Keep a replay's write for `undo_writes`, if it is to an object under a new key of a global dict."""
        run = self._attempt()
        entry = next(filter(None, (self._entry_of(node.value) for node in way)), None)
        if entry is None or entry.parent is None or self._at_start is None or not isinstance(run, Run):
            return
        holder = entry.parent.value
        if isinstance(holder, dict) and (self._at_start.content(holder) or {}).get(entry.key) is None:
            remember_write(entry.value, run, write)

    def claim(self, value: object) -> bool:
        """The attempt has this object in its state. Returns whether no other has had it, and it is not older."""
        undo_writes(value, self._attempt())
        if id(value) not in _users:
            is_older = self._at_start is not None and id(value) in self._at_start.seen
            with suppress(TypeError):  # it is a collection, or has slots
                weakref.finalize(value, _users.pop, id(value), None)
                _users[id(value)] = None if is_older else self._attempt
        elif _users[id(value)] is not self._attempt:
            _users[id(value)] = None
        return _users.get(id(value), self._attempt) is self._attempt
