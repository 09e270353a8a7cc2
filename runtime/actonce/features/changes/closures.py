"""Finds what a function changes in its handler's plain data through a closure. A replay would lack that change.

    cart = {"euros": 100}
    await ctx.step("coupon", lambda: cart.update(euros=75))

*Plain data* are collections, the app's models, and other objects that hold nothing else. They are the *handler's*
unless they are *older than the run*, as is the list in which a test counts calls. That is so if the handler's own
closure or a global variable leads to them.
"""

from __future__ import annotations

import gc
import sys
from collections.abc import Callable, Iterable, Iterator
from functools import lru_cache, partial
from itertools import compress
from types import (
    AsyncGeneratorType,
    CellType,
    CoroutineType,
    FrameType,
    FunctionType,
    GeneratorType,
    MethodType,
    ModuleType,
)
from typing import Any

from actonce.core.values.annotations import is_model
from actonce.features.changes.layers import Layers, holding_only_data
from actonce.features.changes.objects import (
    ABSENT,
    COLLECTIONS,
    OBJECTS,
    Kind,
    is_connection,
    is_of_app,
    kind_of,
    package_of,
)
from actonce.features.changes.sharing import Shared
from actonce.features.changes.snapshots import compare

VALUES_MAX = 10_000
"""How many values are copied for one call, the outermost first. Of a collection beyond that, only the length is."""
OLDER_MAX = 256

_RUNNING = ("actonce", "asyncio", "_asyncio", "anyio", "concurrent", "threading", "_contextvars", "uvloop")
"""The packages whose objects lead to running code, and so to the variables of every run."""

_older: dict[int, object] = {}
"""By id, the latest objects that were found to be older than a run. This spares the next run the search."""


def captured_by(functions: Iterable[object]) -> dict[str, CellType]:
    """Return the variables that the app's inner functions use, by name. These include those of the ones they call."""
    variables: dict[str, CellType] = {}
    seen: set[object] = set()
    pending = list(functions)
    while pending:
        function = pending.pop()
        if type(function) is partial:
            pending += [function.func, *function.args, *function.keywords.values()]
        elif type(function) is MethodType:
            pending.append(function.__func__)
        elif type(function) is FunctionType and function not in seen:
            seen.add(function)
            pending.append(vars(function).get("__wrapped__"))
            if is_of_app(str(function.__globals__.get("__name__"))):
                for name, cell in _variables_of(function):
                    is_namesake = variables.get(name, cell) is not cell
                    variables[f"{function.__name__}.{name}" if is_namesake else name] = cell
                    pending.append(_value_of(cell))
    return variables


def _variables_of(function: FunctionType) -> Iterator[tuple[str, CellType]]:
    """A default counts too, because `lambda cart=cart: ...` is the usual way to capture the variable of a loop."""
    code = function.__code__
    yield from zip(code.co_freevars, function.__closure__ or (), strict=True)
    last_parameters = reversed(code.co_varnames[: code.co_argcount])
    defaults = dict(zip(last_parameters, reversed(function.__defaults__ or ()), strict=False))
    for name, value in (defaults | (function.__kwdefaults__ or {})).items():
        if kind_of(value) is not Kind.VALUE:
            yield name, CellType(value)


def _value_of(cell: CellType) -> object:
    try:
        return cell.cell_contents
    except ValueError:  # it is not assigned yet
        return ABSENT


class Closure:
    """Some captured variables, as they were before a call.

    Args:
        others_may_have_run: tells whether other code of the handler may have changed them since.
    """

    def __init__(self, variables: dict[str, CellType], shared: Shared, others_may_have_run: Callable[[], bool]) -> None:
        self._cells = {name: cell for name, cell in variables.items() if id(cell) not in _older}
        self._shared = shared
        self._others_may_have_run = others_may_have_run
        self._room = VALUES_MAX
        self._lengths: list[tuple[Any, int]] = []
        self._layers = Layers({name: _value_of(cell) for name, cell in self._cells.items()}, self._admit)

    def _admit(self, objects: list[Any], kind: Kind, depth: int) -> list[Any]:
        objects = [one for one in objects if id(one) not in _older]
        if kind in OBJECTS and objects and len(objects) <= self._room:
            self._room -= len(objects)
            cls = type(objects[0])
            return objects if is_model(cls) and is_of_app(cls.__module__) else holding_only_data(objects, depth_max=1)
        if kind not in COLLECTIONS:
            return []
        size = sum(map(len, objects))
        if size > self._room:
            self._lengths += [(one, len(one)) for one in objects]
            return []
        self._room -= size
        return objects

    def changed(self, is_saved: Callable[[object], bool]) -> list[str]:
        """Return the names of the handler's variables that the call has changed.

        Args:
            is_saved: tells whether the changes to an object are recorded, as those to an argument are.
        """
        changes = [(name, target) for name, target in self._changes() if not is_saved(target)]
        if not changes or self._others_may_have_run():
            return []
        _find_older([target for _, target in changes], self._shared)
        return sorted({name for name, target in changes if id(target) not in _older})

    def _changes(self) -> Iterator[tuple[str, object]]:
        """Yield each variable or container that has changed, after the name that leads to it.

        A call may open a connection, since the next one that needs it does that again.
        """
        layers = self._layers
        for name, cell in self._cells.items():
            value = _value_of(cell)
            if value is not layers.roots[name] and not is_connection(value):
                yield name, cell
        targets = [one for one, length in self._lengths if len(one) != length]
        for layer in layers.all:
            for target, old, new in layer.changed() if layer.has_changed() else ():
                if not all(is_connection(change.value) for change in compare(target, layer.kind, old, new)):
                    targets.append(target)
        yield from ((layers.node(target).way()[0].key, target) for target in targets)


def _find_older(objects: list[object], shared: Shared) -> None:
    """Add those to `_older` that the app's variables lead to. It takes long only if one is the handler's."""
    missing = set(map(id, objects))
    # A function leads to the variables of its module, and those of libraries would lead everywhere.
    namespaces = [vars(one) for one in sys.modules.copy().values() if type(one) is ModuleType]
    seen: dict[int, object] = {id(one): one for one in namespaces}
    level = [shared.handler, *shared.variables.values()]
    while level and missing:
        found = dict(zip(map(id, level), level, strict=True))
        # Not `found.keys() - seen.keys()`, which would go through all of `seen` at each level.
        fresh = [one for number, one in found.items() if number not in seen]
        seen |= found
        _older.update((number, found[number]) for number in missing & found.keys())
        missing -= found.keys()
        level = gc.get_referents(*compress(fresh, map(_is_searched, map(type, fresh))))
    for oldest in list(_older)[: -OLDER_MAX - len(objects)]:
        _older.pop(oldest, None)


@lru_cache(maxsize=4096)
def _is_searched(cls: type) -> bool:
    return package_of(cls) not in _RUNNING and cls not in (FrameType, CoroutineType, GeneratorType, AsyncGeneratorType)
