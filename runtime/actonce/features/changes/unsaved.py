"""Watches an object whose inside is never stored: a connection, a secret, or a library's object with more than data.

Only its class says that it is such an object, and a booking may be a context manager too. So **a call may change only
its private attributes**, in which a client keeps its sockets, logins and caches. A replay stops at any other change.
"""

from __future__ import annotations

from functools import lru_cache
from typing import Any

from actonce.features.changes.layers import Layers
from actonce.features.changes.objects import ABSENT, COLLECTIONS, Kind, attributes_of, kind_of


class Unsaved:
    """The public data of one such object, as they were before a call."""

    def __init__(self, value: object) -> None:
        self.value = value
        self._data = _public_data(value)
        self._inside = Layers(self._data, lambda objects, kind, _: objects if kind in COLLECTIONS else [])

    def changed_attribute(self) -> str:
        """Return the name of an attribute that has changed, or ""."""
        old, new = self._data, _public_data(self.value)
        for name in old | new:
            before, after = old.get(name, ABSENT), new.get(name, ABSENT)
            is_equal = before is after or (kind_of(before) is kind_of(after) is Kind.VALUE and before == after)
            is_opened = before is None and after is ABSENT  # as in `self.session = connect()`
            if not is_equal and not is_opened:
                return name
        for layer in filter(lambda layer: layer.has_changed(), self._inside.all):
            for target, _, _ in layer.changed():
                return str(self._inside.node(target).way()[0].key)
        return ""


def _public_data(value: object) -> dict[str, Any]:
    cls: type = type(value)
    return {
        name: one
        for name, one in attributes_of(value).items()
        if not name.startswith("_") and kind_of(one) in (Kind.VALUE, *COLLECTIONS) and not _is_computed(cls, name)
    }


@lru_cache(maxsize=4096)
def _is_computed(cls: type, name: str) -> bool:
    """Whether the class computes this attribute on first use, as `cached_property` does. Libraries have their own."""
    member = type(next((vars(base)[name] for base in cls.__mro__ if name in vars(base)), None))
    return hasattr(member, "__get__") and not hasattr(member, "__set__")
