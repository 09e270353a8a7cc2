"""`ctx.memory` in a worker process. The transaction stays in the replica, and each read or write is a round trip."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from threading import RLock  # noqa: TID251 - a lock, for the threads of a plain handler
from typing import Any, NamedTuple, cast

from actonce.core.values.typed import Packed, unpack_typed
from actonce.features.memory.api import MemoryView
from actonce.features.memory.copies import Copies
from actonce.features.memory.transaction import Transaction
from actonce.features.steps.functions import note_call
from actonce.model.run import Run
from actonce.server.process.link import Link
from actonce_crdt import parse_ref

PAGE_MAX = 256


class _Draft(NamedTuple):
    text: str


class _RemoteTransaction:
    """Stands in for `Transaction`. Methods that are not defined here are called in the replica as they are."""

    def __init__(self, link: Link, run: Run) -> None:
        self._link = link
        self._run = run
        self.lock = RLock()
        self.copies = Copies(self.lock)

    def __getattr__(self, method: str) -> Callable[..., Any]:
        if method.startswith("_"):
            raise AttributeError(method)
        note_call(is_write=True)  # only the replica knows
        return partial(self._link.call, "memory", method)

    @property
    def now_ms(self) -> int:
        now_ms: int = self._link.call("memory_now_ms")
        return now_ms

    def unpack(self, stored: bytes, returns: Any = None) -> Any:
        packed = stored if parse_ref(stored) is None else self._link.call("memory", "unpack", stored, Packed).data
        return unpack_typed(packed, returns, what="the value in memory", is_legacy=self._run.is_legacy)

    def draft(self, name: str) -> _Draft:
        return _Draft(self._link.call("memory_text", name))

    def members(self, shape: str, name: str) -> Iterator[Any]:
        return self._iterate("members", shape, name)

    def items(self, name: str, *, reverse: bool = False) -> Iterator[Any]:
        return self._iterate("items", name, reverse=reverse)

    def _iterate(self, method: str, *args: Any, **kwargs: Any) -> Iterator[Any]:
        cursor = self._link.new_number()
        self._link.call("open_cursor", cursor, method, *args, **kwargs)
        return self._read_pages(cursor)

    def _read_pages(self, cursor: int) -> Iterator[Any]:
        """Pages grow, so that `items[-1]` reads one item."""
        size = 1
        while True:
            page = self._link.call("read_cursor", cursor, size)
            yield from page
            if len(page) < size:
                return
            size = min(4 * size, PAGE_MAX)


class WorkerMemory(MemoryView):
    """A `MemoryView` on the replica's transaction."""

    def __init__(self, link: Link, run: Run) -> None:
        super().__init__(cast(Transaction, _RemoteTransaction(link, run)), run)
