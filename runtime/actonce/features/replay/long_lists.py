"""Reads a long list that grows from step to step, without reading its earlier items again.

A tool loop passes all its messages to each model step. Hashing the whole list every time would be most of that step's
cost. But the list's new image (`core/values/images.py`) begins with its previous one, apart from the length in front.
So the length is hashed last, and the hash of the previous items is continued. Comparing the bytes is much faster than
hashing them. The search for timestamps (`clock_readings.py`), which is slower still, is continued in the same way.

**Invariant: the digest depends on the list alone**, and never on what was hashed before. An edit of an earlier item
changes the image, and then the whole list is hashed.
"""

from __future__ import annotations

from hashlib import sha256
from typing import Any, NamedTuple

from actonce.core.values.images import json_of
from actonce.features.replay.clock_readings import stamps_in

IMAGE_BYTES_MIN = 64 * 1024
"""A smaller image is hashed as it is. Stored digests depend on this."""

_HEADER_BYTES = {0xDC: 3, 0xDD: 5}
"""The first byte of a msgpack array of at least 16 items -> the size of its header, which holds its length."""


class _Known(NamedTuple):
    """What has been found out about a long list."""

    image: bytes
    items: memoryview
    """The image without its header."""
    hash_of_items: Any
    """The hash object that has read those. It is only ever copied."""
    searched: int = 0
    """How many of the first items were searched for timestamps."""
    stamps: frozenset[bytes] = frozenset()


_NOTHING = _Known(b"", memoryview(b""), sha256())


class LongLists:
    """Remembers the latest long list of one attempt, which takes about as much memory again. Any thread may use it."""

    def __init__(self) -> None:
        self._latest = _NOTHING

    def digest(self, image: bytes) -> bytes:
        """Return the digest of a container's image."""
        header_bytes = _HEADER_BYTES.get(image[0])
        if header_bytes is None or len(image) < IMAGE_BYTES_MIN:
            return sha256(image).digest()
        items = memoryview(image)[header_bytes:]
        known = self._latest
        if known.items and image.startswith(known.items, header_bytes):
            hash_of_items = known.hash_of_items.copy()
            hash_of_items.update(items[len(known.items) :])
            self._latest = _Known(image, items, hash_of_items, known.searched, known.stamps)
        else:
            hash_of_items = sha256(items)
            self._latest = _Known(image, items, hash_of_items)
        return sha256(hash_of_items.digest() + image[:header_bytes]).digest()

    def stamps(self, values: list[Any], image: bytes) -> frozenset[bytes] | None:
        """Return the timestamps in the list that `digest` has just been given. Return None for any other list."""
        known = self._latest
        if known.image is not image:
            return None
        length = int.from_bytes(image[1 : _HEADER_BYTES[image[0]]])
        new_text = json_of(values[known.searched : length])
        if new_text is None:
            return None
        stamps = known.stamps | stamps_in(new_text)
        self._latest = known._replace(searched=length, stamps=stamps)
        return stamps
