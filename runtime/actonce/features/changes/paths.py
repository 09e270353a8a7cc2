"""Names an object by the way to it from a root, by which a replay finds its own counterpart."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, NamedTuple

from actonce.features.changes.encoding import Decoder, Encoder
from actonce.features.changes.objects import ATOMS, Kind, attributes_of, kind_of


class Node(NamedTuple):
    """An object that was reached from a root."""

    value: Any
    parent: Node | None = None
    key: Any = None
    length: int | None = None
    """Of the parent, if that is a sequence. In one of another length the index may mean another item."""

    def children(self, content: Any) -> Iterable[Node]:
        """The parts of its content that may have parts themselves."""
        if isinstance(content, list):
            return (Node(one, self, index, len(content)) for index, one in enumerate(content) if type(one) not in ATOMS)
        if isinstance(content, dict):
            return (Node(one, self, key) for key, one in content.items() if type(one) not in ATOMS)
        return ()

    def path(self) -> list[Any]:
        """The way to it, as JSON data. Raises `Unstorable`."""
        return [] if self.parent is None else [*self.parent.path(), [Encoder().encode(self.key), self.length]]

    def describe(self) -> str:
        """The way to it for a message, without the keys of dicts, which are the user's data."""
        if self.parent is None or self.parent.parent is None:
            return str(self.key)
        is_item = kind_of(self.parent.value) in (Kind.SEQUENCE, Kind.MAPPING, Kind.SET)
        return self.parent.describe() + ("[...]" if is_item else f".{self.key}")


def follow(root: Any, path: list[Any], home: str) -> Iterable[Any]:
    """The objects on a path. Raises `LookupError`."""
    value = root
    for encoded, length in path:
        key = Decoder(home).decode(encoded)
        if length is None:
            value = (value if isinstance(value, dict) else attributes_of(value)).get(key)
        else:
            value = value[key] if kind_of(value) is Kind.SEQUENCE and len(value) == length else None
        if value is None:
            raise LookupError("the handler has built it with other contents than before")
        yield value
