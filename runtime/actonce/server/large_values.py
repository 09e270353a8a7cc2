"""Loads the blobs that an answer needs, after the engine has produced it with placeholders."""

from __future__ import annotations

import sys
import threading  # noqa: TID251 - limits the calls of user code that run at once
from collections.abc import Awaitable, Callable, Collection, Iterator
from contextlib import suppress
from copy import copy
from functools import partial
from typing import Any, TypeVar
from weakref import WeakValueDictionary

import anyio
import anyio.to_thread

from actonce.core.errors import ActonceError, ValueUnavailable, raise_if_error
from actonce.core.settings import INLINE_BYTES_LIMIT
from actonce.core.values.payloads import pack_payload
from actonce.core.values.typed import has_model
from actonce.facade.status.blobs import Placeholder, show_value
from actonce.facade.status.previews import LargeMessage, message_start
from actonce.facade.status.steps import SLICE
from actonce.facade.status.turn_share import give_way
from actonce_crdt import BlobRef, ValueInvalid, parse_ref, unpack_value
from actonce_crdt.packing import LeadingFields

REPORT_BYTES_MAX = 16 * 1024 * 1024
"""Of all the blobs that one report shows in full."""
USER_CODE_THREADS = 16

Loader = Callable[[BlobRef, bool], Awaitable[bytes | ActonceError]]
"""Loads a blob. The flag allows fetching it from a peer."""
Reserve = Callable[[int], Awaitable[None]]
"""Waits until there is memory for a value of this size."""
_Result = TypeVar("_Result")

_Place = tuple[Any, Any, Placeholder]
"""A container, and the key under which it holds the placeholder."""


class LargeValues:
    """Reads large values for callers on an event loop, and keeps the work on them off that loop."""

    def __init__(self, load: Loader, *, threads: bool) -> None:
        """
        Args:
            threads: False in the simulator, which has none.
        """
        self._load = load
        self._threads = threads
        self._awaited_calls = anyio.CapacityLimiter(USER_CODE_THREADS)
        self._running_calls = threading.Semaphore(2 * USER_CODE_THREADS)  # with those that were abandoned
        self._user = ""
        self._reserve: Reserve | None = None
        self._thread_of_user = WeakValueDictionary[str, anyio.CapacityLimiter]()

    def for_user(self, user: str) -> LargeValues:
        """The same, with one thread for all work of this end user. Many would starve the event loop of the GIL."""
        values = copy(self)
        values._user = user
        return values

    def reserving(self, reserve: Reserve) -> LargeValues:
        """The same, which awaits `reserve` before it loads a value."""
        values = copy(self)
        values._reserve = reserve
        return values

    async def run(self, size: int, work: Callable[[], _Result]) -> _Result:
        """Run `work`, which handles `size` bytes, in a thread if it would hold up the event loop."""
        if size <= INLINE_BYTES_LIMIT or not self._threads:
            return work()
        limiter = anyio.CapacityLimiter(1)
        if self._user:
            limiter = self._thread_of_user.setdefault(self._user, limiter)
        return await anyio.to_thread.run_sync(work, limiter=limiter)

    async def run_user_code(self, work: Callable[[], _Result], *, limit_s: float) -> _Result:
        """Run `work`, which may block for ever, in one of a bounded number of threads.

        Raises:
            TimeoutError: it has not returned in time, or too many earlier calls never did.
        """

        def counted() -> _Result:
            if not self._running_calls.acquire(blocking=False):
                raise TimeoutError
            try:
                return work()
            finally:
                self._running_calls.release()

        if not self._threads:
            return work()
        with anyio.fail_after(limit_s):
            return await anyio.to_thread.run_sync(counted, abandon_on_cancel=True, limiter=self._awaited_calls)

    async def pack(
        self, what: str, value: object, *, size: int, fits: Any = None, refuses_unknown: bool = False
    ) -> bytes:
        """`pack_payload` of a value that came as `size` bytes. A model's checks are users' code, and get a thread."""
        work = partial(pack_payload, what, value, fits=fits, refuses_unknown=refuses_unknown)
        return await self.run(sys.maxsize if has_model(fits) else size, work)

    async def load(self, stored: bytes) -> bytes:
        """The packed value that an entry's bytes stand for.

        Raises:
            ValueUnavailable: no reachable replica has its blob.
        """
        ref = parse_ref(stored)
        await self._make_room(len(stored) if ref is None else ref.size)
        return stored if ref is None else raise_if_error(await self._load(ref, True))

    async def _make_room(self, size: int) -> None:
        if self._reserve is not None:
            await self._reserve(size)

    async def read(self, stored: bytes, unpack: Callable[[bytes], Any] = unpack_value) -> Any:
        """The whole value that an entry's bytes stand for.

        Raises:
            ValueUnavailable: no reachable replica has its blob, or it is malformed.
        """
        packed = await self.load(stored)
        try:
            return await self.run(len(packed), partial(unpack, packed))
        except ValueInvalid as error:
            raise ValueUnavailable(f"a faulty replica stored a value that cannot be read: {error}") from None

    async def read_fields(self, stored: bytes, *, before: Collection[str]) -> Any:
        """As `read`. Of a dict in pieces, only the fields that precede those in `before` are loaded."""
        ref = parse_ref(stored)
        if ref is None or not ref.pieces:
            return await self.read(stored)
        fields = LeadingFields(before)
        blobs: dict[bytes, bytes] = {}
        size = 0
        with suppress(ValueError):
            for digest, start, end in ref.pieces:
                if digest not in blobs:
                    blobs[digest] = await self.load(BlobRef(digest, ref.blobs[digest]).encode())
                    size += len(blobs[digest])
                found = await self.run(size, partial(fields.feed, memoryview(blobs[digest])[start:end]))
                if found is not None:
                    return found
        raise ValueUnavailable("a faulty replica stored a value whose pieces make no dict")

    async def shorten_shared(self, report: object, *, before: Collection[str], bytes_max: int) -> None:
        """Values in pieces repeat each other. Give all but the last `bytes_max` of them only their first fields."""
        for container, key, placeholder in reversed(await _placeholders(report)):
            if placeholder.ref.pieces:
                bytes_max -= placeholder.ref.size
                if bytes_max < 0:
                    container[key] = await self.read_fields(placeholder.ref.encode(), before=before)

    async def fill_in(self, report: _Result, *, whole: bool = False) -> _Result:
        """Replace placeholders in a report by their values, in place.

        Without `whole`, only those that are here and within `INLINE_BYTES_LIMIT`, which keeps listings small.

        Raises:
            ValueUnavailable: with `whole`, no reachable replica has one of the blobs.
        """
        budget = REPORT_BYTES_MAX
        messages_last = sorted(await _placeholders(report), key=lambda found: isinstance(found[2], LargeMessage))
        for container, key, placeholder in messages_last:  # so that they take no budget from whole values
            ref = placeholder.ref
            if whole:
                container[key] = await self.read(ref.encode())
            elif ref.size <= min(budget, INLINE_BYTES_LIMIT):
                await self._make_room(ref.size)
                packed = await self._load(ref, False)
                if isinstance(packed, bytes):
                    value = show_value(packed)
                    container[key] = message_start(value) if isinstance(placeholder, LargeMessage) else value
                    budget -= ref.size
        return report


async def blob_bytes(report: object) -> int:
    """The total size of the values that a report has placeholders for."""
    return sum(placeholder.ref.size for _, _, placeholder in await _placeholders(report))


async def _placeholders(report: object) -> list[_Place]:
    """Find the placeholders. A report may have 10,000 rows, so the search lets the loop turn."""
    found = []
    for number, place in enumerate(_walk(report), 1):
        if place is not None:
            found.append(place)
        if number % SLICE == 0:
            await give_way()
    return found


def _walk(node: Any) -> Iterator[_Place | None]:
    """Yield each placeholder, and None after each container."""
    for key, child in node.items() if isinstance(node, dict) else enumerate(node) if isinstance(node, list) else ():
        if isinstance(child, Placeholder):
            yield node, key, child
        elif isinstance(child, dict | list):
            yield from _walk(child)
            yield None
