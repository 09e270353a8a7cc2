"""Finds the objects that an app keeps for all its tasks, such as `bank = Bank()` at the top of a module.

Such a *service* changes as other tasks use it, and a restart makes a new one. So its fields are no input of the calls
that are given it. A service is held by a global variable or by the handler's closure, or by an attribute, the closure
or the cache of another service.

A global dict may hold one object for each shop or customer. Such an object is a service too, and is known by its key.
The items of a global list are no services: they are what a loop works on.
"""

from __future__ import annotations

import gc
import inspect
import sys
from collections.abc import Callable, Iterable, Iterator
from functools import cache, partial
from itertools import chain, compress, islice
from types import FunctionType, MethodType
from typing import Any
from weakref import WeakSet

from actonce.features.changes.objects import (
    OBJECTS,
    Kind,
    add_app_package,
    attributes_of,
    is_of_app,
    kind_of_class,
    package_of,
)
from actonce.features.replay.identity import captured

HOLDERS_MAX = 5_000
"""How many objects and functions are looked into from each set of roots, the outermost first."""
ITEMS_MAX = 1_000
"""How many items of a collection are looked at."""
_FUNCTIONS = (FunctionType, MethodType, partial)
_CACHED_FUNCTION: type = type(cache(print))

declared_tools: WeakSet[Callable[..., Any]] = WeakSet()
"""The functions of tools and nodes that were declared outside a task. A framework keeps them where no search looks."""


class AppObjects:
    """Tells one run which objects are services."""

    def __init__(self, handler: Callable[..., Any]) -> None:
        self._handler = handler
        add_app_package(package_of(inspect.unwrap(handler)))
        # What the handler has captured is found without a search, which would first go through all its globals.
        closure = captured(handler) if type(handler) is FunctionType else []
        self._held: dict[int, object] = {id(one): one for one in closure}
        self._keys: dict[int, tuple[object, str]] = {}
        """By their ids, the objects that the app's dicts hold, each with its key."""
        self._classes: set[type] = set()
        """The classes for which a search has run to its end."""
        self._answers: dict[int, tuple[object, str | None]] = {}
        """The first answer for each object stays, since a step may hand the run's own object to a service."""

    def name_of(self, value: object) -> str | None:
        """Return the key of a service, "" for a service without one, and None for any other object."""
        if id(value) not in self._answers:
            # Each class gets a new search, because the app may have made a service on its first use.
            if id(value) not in self._held and type(value) not in self._classes:
                self._search(value)
            by_key = self._keys.get(id(value), (value, None))
            self._answers[id(value)] = (value, "") if id(value) in self._held else by_key
        return self._answers[id(value)][1]

    def _search(self, value: object) -> None:
        """Find services, level by level, until this value is among them. Most are near the handler."""
        held: dict[int, object] = {}
        for level in self._roots():
            room = HOLDERS_MAX
            while level:
                by_id = dict(zip(map(id, level), level, strict=True))
                new = [one for key, one in by_id.items() if key not in held]
                held |= by_id
                self._held |= by_id
                if id(value) in held:
                    return
                holders = [one for one in _of_classes(new, _may_hold_services) if not _is_bare_function(one)][:room]
                room -= len(holders)
                level = [part for holder in holders for part in self._parts_of(holder)]
        self._classes.add(type(value))

    def _roots(self) -> Iterator[list[Any]]:
        """Yield the handler's surroundings, and then the app's other variables, which must not crowd those out."""
        own_variables = dict(getattr(inspect.unwrap(self._handler), "__globals__", {}))
        yield [self._handler, *map(inspect.unwrap, list(declared_tools)), *own_variables.values()]
        modules = sys.modules.copy()
        variables: list[Any] = []
        for name in filter(is_of_app, modules):
            variables += dict(getattr(modules[name], "__dict__", {})).values()
        yield variables

    def _parts_of(self, holder: Any) -> Iterable[object]:
        cls = type(holder)
        if cls is FunctionType:
            return [*captured(holder), *(holder.__defaults__ or ())]
        if cls is MethodType:
            return holder.__self__, holder.__func__
        if cls is partial:
            return holder.func, *holder.args, *holder.keywords.values()
        if cls is _CACHED_FUNCTION:  # it refers to its results directly, or through a dict
            parts = gc.get_referents(holder)
            return [*parts, *(result for part in parts if type(part) is dict for result in list(part.values()))]
        if issubclass(cls, type):
            return list(vars(holder).values()) if is_of_app(str(holder.__module__)) else ()
        if issubclass(cls, dict | list | tuple):
            return self._functions_in(holder)
        try:
            return attributes_of(holder).values()
        except Exception:  # a proxy may refuse any attribute
            return ()

    def _functions_in(self, collection: Any) -> list[object]:
        """Return the functions in a collection, such as a table of tools, and note the keys of a dict's objects."""
        is_dict = isinstance(collection, dict)
        items: list[Any] = list(islice(dict.values(collection) if is_dict else collection, ITEMS_MAX))
        if is_dict and _of_classes(items, _is_plain_class):
            for key, item in list(islice(dict.items(collection), ITEMS_MAX)):
                if _is_plain_class(type(item)) and isinstance(key, str | int):
                    self._keys.setdefault(id(item), (item, str(key)))
        # A dict of options may hold a list of tools, as in `{"tools": [pay, mail]}`.
        lists = _of_classes(items, (list, tuple).__contains__) if is_dict else ()
        items += islice(chain.from_iterable(lists), ITEMS_MAX)
        return _of_classes(items, _FUNCTIONS.__contains__)


def _of_classes(values: list[Any], is_wanted: Callable[[type], bool]) -> list[Any]:
    """Select values by their classes, with one call for each class."""
    wanted = set(filter(is_wanted, set(map(type, values))))
    return list(compress(values, map(wanted.__contains__, map(type, values))))


def _is_object_class(cls: type) -> bool:
    return kind_of_class(cls) in OBJECTS


def _is_plain_class(cls: type) -> bool:
    return kind_of_class(cls) is Kind.OBJECT


def _may_hold_services(cls: type) -> bool:
    is_code = cls in (*_FUNCTIONS, _CACHED_FUNCTION) or issubclass(cls, type)
    # A library's object may hold one too, as in `app.state.bank`.
    return is_code or issubclass(cls, dict | list | tuple) or _is_object_class(cls)


def _is_bare_function(value: Any) -> bool:
    return type(value) is FunctionType and not (value.__closure__ or value.__defaults__)
