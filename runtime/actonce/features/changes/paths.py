"""Names an object by the way to it from a root, by which a replay finds its own counterpart."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

from actonce.features.changes.encoding import Decoder, Encoder
from actonce.features.changes.objects import COLLECTIONS, Kind, attributes_of, kind_of


class Node(NamedTuple):
    """An object that was reached from a root."""

    value: Any
    parent: Node | None = None
    key: Any = None
    length: int | None = None
    """Of the parent, if that is a sequence. In one of another length the index may mean another item."""

    def way(self) -> list[Node]:
        """The nodes from its root to this one."""
        return [] if self.parent is None else [*self.parent.way(), self]

    def path(self) -> list[Any]:
        """The way to it, as JSON data. Raises `Unstorable`."""
        return [[Encoder().encode(one.key), one.length] for one in self.way()]

    def describe(self) -> str:
        """The way to it for a message, without the keys of dicts, which are the user's data."""
        if self.parent is None or self.parent.parent is None:
            return str(self.key)
        return self.parent.describe() + ("[...]" if kind_of(self.parent.value) in COLLECTIONS else f".{self.key}")


def follow(root: Any, path: list[Any], home: str, earlier: Callable[[Any], Any] = lambda value: None) -> Iterator[Any]:
    """The objects on a path. Raises `LookupError`.

    Args:
        earlier: gives the content in which to look, where that is not the present one.
    """
    value = root
    for encoded, length in path:
        key = Decoder(home).decode(encoded)
        content = earlier(value) or value
        if length is None:
            value = (content if isinstance(content, dict) else attributes_of(value)).get(key)
        else:
            value = content[key] if kind_of(value) is Kind.SEQUENCE and len(content) == length else None
        if value is None:
            raise LookupError("the handler has built it with other contents than before")
        yield value
