"""Finds what a step changes in the handler's variables: through a closure, or in an argument that is not recorded."""

from __future__ import annotations

import pickle
import sys
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Any

from actonce.features.changes.layers import Layers
from actonce.features.changes.objects import COLLECTIONS, OBJECTS, Kind, is_connection, is_row, kind_of, package_of
from actonce.features.changes.sharing import Shared
from actonce.features.changes.snapshots import Snapshot
from actonce.features.detector.places import Place


class Variables:
    """Copies of the variables that a step can reach, made before its function runs.

    Args:
        lines: the app's lines that have led to the step, the innermost first.
        given: its arguments, and the object of its method.
    """

    def __init__(self, lines: Sequence[Place], given: list[object], shared: Shared) -> None:
        self._lines = lines
        self._captured = self._read_captured()
        roots = self._captured | {str(index): one for index, one in enumerate(given)}
        self._before = Snapshot(roots, shared, is_state=False)
        left_alone = (one for one in self._before.layers.seen.values() if not self._before.holds(one))
        self._states = [(one, state) for one in left_alone if (state := _state_of(one)) is not None]

    def _read_captured(self) -> dict[str, object]:
        """The variables that inner functions use."""
        frames = [(one.frame.f_code.co_cellvars, one.frame.f_locals) for one in reversed(self._lines)]
        return {name: values.get(name) for names, values in frames for name in names}

    def lost(self, recorded: list[Snapshot]) -> Iterator[tuple[str, bool]]:
        """Each variable with a change that none of these snapshots records, and whether one could record it."""
        before = self._before
        yield from ((name, False) for name, one in self._read_captured().items() if one is not self._captured[name])
        changed = [one.target for one in before.changes() if one.action != "unsaved" and not before.is_registered(one)]
        changed += [one for one, state in self._states if _state_of(one) not in (state, None)]
        for target in changed:
            is_recorded = any(one.holds(target) and not one.is_shared(target) for one in recorded)
            if not is_recorded and not before.is_shared(target):
                yield from ((name, before.holds(target)) for name in self._names_of(target))

    def _names_of(self, target: object) -> Iterator[str]:
        """The variable through which the handler can see a change to this object, if there is one."""
        variables = {name: one for line in reversed(self._lines) for name, one in line.frame.f_locals.items()}
        reached = Layers(variables, lambda objects, kind, _: objects if kind in (*COLLECTIONS, *OBJECTS) else [])
        if id(target) in reached.seen:
            yield reached.node(target).way()[0].key


def _state_of(value: Any) -> object:
    """Differs once an object that the recorder does not look into has changed. None for a client, or if unknown."""
    cls = type(value)
    with suppress(Exception):
        if hasattr(cls, "qsize"):
            return value.qsize()
        if hasattr(cls, "getvalue"):
            return value.getvalue()
        if is_row(value) or (kind_of(value) is Kind.FOREIGN and not is_connection(value)):
            return {name: one for name, one in vars(value).items() if name[0] != "_" and kind_of(one) is Kind.VALUE}
        if kind_of(value) is Kind.OPAQUE and package_of(cls) in sys.stdlib_module_names and not callable(value):
            return pickle.dumps(value)
    return None
