"""Remembers the stored items of long lists, so that a checkpoint serializes only the new messages of a history."""

from __future__ import annotations

from collections.abc import Callable
from itertools import compress
from operator import itemgetter, not_
from typing import Any

from actonce.integrations.langgraph.images import images_of
from actonce.integrations.langgraph.records import Ref

LENGTH_MIN = 8
COPIES_MAX = 8
"""It holds at most this many times the items of the longest list."""


class KnownItems:
    """Those of one serializer. An item is known while it is the same object, and nothing in it has changed."""

    def __init__(self) -> None:
        self._known: dict[tuple[int, bytes], tuple[Ref, object]] = {}
        """By id and image. The item is kept, so that no other gets its id."""
        self._longest = 0

    def refs_of(self, items: list[Any], store: Callable[[Any], Ref]) -> list[Ref]:
        """The reference of each item. `store` gives those that are not known."""
        keys = self._keys_of(items)
        if keys is None:
            return list(map(store, items))
        found: list[Any] = list(map(self._known.get, keys))
        for index in list(compress(range(len(found)), map(not_, found))):
            found[index] = (store(items[index]), items[index])
            self._known[keys[index]] = found[index]
        return list(map(itemgetter(0), found))

    def add_loaded(self, items: list[Any], refs: list[Ref]) -> None:
        """These items have just been loaded from those references."""
        if (keys := self._keys_of(items)) is not None:
            self._known.update(zip(keys, zip(refs, items, strict=True), strict=True))

    def _keys_of(self, items: list[Any]) -> list[tuple[int, bytes]] | None:
        images = images_of(items) if len(items) >= LENGTH_MIN else None
        if images is None:
            return None
        self._longest = max(self._longest, len(items))
        if len(self._known) > COPIES_MAX * self._longest:
            self._known.clear()
        return list(zip(map(id, items), images, strict=True))
