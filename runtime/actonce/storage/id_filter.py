"""A set of task ids whose size in RAM does not depend on their number: a Bloom filter. Pure."""

from __future__ import annotations

from collections.abc import Iterable
from hashlib import blake2b
from struct import unpack

SIZE_BYTES = 1 << 20
"""With 100,000 ids, it wrongly holds five in a million others. With a million ids, it wrongly holds 2 %."""


class IdFilter:
    """Holds every id that was added, and a few others. Which others those are depends on the `salt`."""

    def __init__(self, salt: int = 0) -> None:
        self._salt = salt.to_bytes(8)
        self._bits = bytearray()

    def update(self, tasks: Iterable[str]) -> None:
        for task in tasks:
            if not self._bits:
                self._bits = bytearray(SIZE_BYTES)
            for byte, bit in self._places(task):
                self._bits[byte] |= 1 << bit

    def __contains__(self, task: str) -> bool:
        return bool(self._bits) and all(self._bits[byte] & (1 << bit) for byte, bit in self._places(task))

    def _places(self, task: str) -> list[tuple[int, int]]:
        digest = blake2b(task.encode(), digest_size=16, salt=self._salt).digest()
        return [divmod(number % (8 * SIZE_BYTES), 8) for number in unpack(">4I", digest)]
