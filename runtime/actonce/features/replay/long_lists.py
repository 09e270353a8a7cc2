"""Hashes a long list that grows from step to step, without hashing its earlier items again.

A tool loop passes all its messages to each model step. Hashing the whole list every time would be most of that step's
cost. But the list's new image (`core/values/images.py`) begins with its previous one, apart from the length in front.
So the length is hashed last, and the hash of the previous items is continued. Comparing the bytes is much faster than
hashing them.

**Invariant: the digest depends on the list alone**, and never on what was hashed before. An edit of an earlier item
changes the image, and then the whole list is hashed.
"""

from __future__ import annotations

from hashlib import sha256
from typing import Any

IMAGE_BYTES_MIN = 64 * 1024
"""A smaller image is hashed as it is. Stored digests depend on this."""

_HEADER_BYTES = {0xDC: 3, 0xDD: 5}
"""The first byte of a msgpack array of at least 16 items -> the size of its header, which holds its length."""


class LongLists:
    """Remembers the latest long list of one attempt, which takes about as much memory again. Any thread may use it."""

    def __init__(self) -> None:
        self._latest: tuple[memoryview, Any] = (memoryview(b""), sha256())
        """The items of that list as bytes, and the hash object that has read them. It is only ever copied."""

    def digest(self, image: bytes) -> bytes:
        """Return the digest of a container's image."""
        header_bytes = _HEADER_BYTES.get(image[0])
        if header_bytes is None or len(image) < IMAGE_BYTES_MIN:
            return sha256(image).digest()
        items = memoryview(image)[header_bytes:]
        known_items, known_hash = self._latest
        if image.startswith(known_items, header_bytes):
            hash_of_items = known_hash.copy()
            hash_of_items.update(items[len(known_items) :])
        else:
            hash_of_items = sha256(items)
        self._latest = (items, hash_of_items)
        return sha256(hash_of_items.digest() + image[:header_bytes]).digest()
