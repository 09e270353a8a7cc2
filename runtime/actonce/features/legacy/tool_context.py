"""Reads a tool's changes to the `context=` object of the OpenAI Agents SDK, as releases 0.2.0 and 0.3.0 wrote them.

Later releases record that with `Context.run_state`. While one of those two was in the mesh, they wrote both.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Callable
from dataclasses import fields, is_dataclass
from functools import lru_cache
from types import SimpleNamespace
from typing import Any, get_type_hints

from actonce.core.values.annotations import is_pydantic_model, written_annotations

LoadTyped = Callable[[str, Any], Any]
"""Makes a value from its JSON and its annotation. The adapter passes it in, since it needs pydantic."""


class ContextChanges:
    """Orders the changes of one run. Parallel tools may be replayed in another order than they finished in."""

    def __init__(self, load_typed: LoadTyped) -> None:
        self._load_typed = load_typed
        self._written: dict[tuple[int, str], int] = {}

    def apply(self, record: dict[str, Any], target: Any) -> None:
        """Make the changes in the record of a tool call, unless they or later ones have been made."""
        clock = record["context"]["clock"]
        is_restored = "has_state" in record  # by `Context.run_state`
        for name, value in record["context"]["fields"].items():
            if self._written.get((id(target), name), 0) < clock:
                self._written[id(target), name] = clock
                if not is_restored:
                    _write(target, name, value, self._load_typed)


def _values(target: Any) -> dict[Any, Any]:
    if isinstance(target, dict):
        return dict(target)
    if is_dataclass(target):
        return {one.name: getattr(target, one.name, None) for one in fields(target)}
    return dict(getattr(target, "__dict__", {}))


def _annotations(target: Any) -> dict[str, Any]:
    if is_pydantic_model(type(target)):
        return {name: one.annotation for name, one in type(target).model_fields.items()}
    owner: type = type(target)
    return _class_annotations(owner)


@lru_cache(maxsize=1024)
def _class_annotations(owner: type) -> dict[str, Any]:
    """Each is resolved alone, so that one which cannot be spoils no other."""
    found: dict[str, Any] = {}
    for cls in reversed(owner.__mro__):
        names = {**vars(cls), **getattr(sys.modules.get(cls.__module__), "__dict__", {})}
        names |= {one.__name__: one for one in vars(cls).get("__type_params__", ())}
        for name, written in written_annotations(cls).items():
            try:
                found |= get_type_hints(SimpleNamespace(__annotations__={name: written}), {}, names)
            except NameError, AttributeError, TypeError:  # as for a name that is imported only for type checkers
                found[name] = None
    return found


def _write(target: Any, name: str, dumped: list[str] | None, load_typed: LoadTyped) -> None:
    items = target if isinstance(target, dict) else getattr(target, "__dict__", {})
    if dumped is None:
        items.pop(name, None)
        return
    form, text = dumped
    value = json.loads(text) if form == "plain" else load_typed(text, _annotations(target).get(name))
    current = _values(target).get(name)
    if type(current) is list and type(value) is list:  # in place, for those who hold a reference
        current[:] = value
    elif type(current) is dict and type(value) is dict:
        current.clear()
        current.update(value)
    elif isinstance(target, dict):
        target[name] = value
    else:
        object.__setattr__(target, name, value)
