"""What a call of `ctx` returns: a proxy of its coroutine that notices two uses which a coroutine hides.

    ctx.wait_for("approval")         It is dropped.
    if ctx.wait_for("approval"):     It is tested for truth, and every coroutine is true.

In both cases the handler goes on to pay at once. Python's coroutines cannot be subclassed, so this is a transparent
proxy: `isinstance`, `inspect` and `asyncio` take it for the coroutine itself.
"""

from __future__ import annotations

from collections.abc import Coroutine
from functools import partial
from types import CoroutineType
from typing import Any, Protocol, Self


class Observer(Protocol):
    """Learns what happens to a coroutine that has not ended."""

    def tested(self, coroutine: Coroutine[Any, Any, Any]) -> None:
        """The handler has tested the proxy for truth."""

    def dropped(self, coroutine: Coroutine[Any, Any, Any]) -> None:
        """Nothing refers to the proxy any more, so nothing can await it."""


class WatchedCoroutine:
    """A coroutine whose observer learns of the two uses."""

    # The methods that drive the coroutine are its own, so that they add no frame to the handler's stack.
    __slots__ = ("__next__", "__weakref__", "_observer", "coroutine", "send", "throw")

    def __init__(self, coroutine: Any, observer: Observer) -> None:
        self.coroutine = coroutine
        self._observer = observer
        self.send = coroutine.send
        self.throw = coroutine.throw
        self.__next__ = partial(coroutine.send, None)

    def close(self) -> None:
        """Say that the call is not needed. As a method, this keeps the proxy alive in `ctx.sleep(5).close()`."""
        self.coroutine.close()

    def __await__(self) -> Self:
        return self

    def __iter__(self) -> Self:
        """An awaitable of a library may pass the result of `__await__` on with `yield from`."""
        return self

    def __bool__(self) -> bool:
        self._observer.tested(self.coroutine)
        return True

    def __del__(self) -> None:
        if self.coroutine.cr_frame is not None:
            self._observer.dropped(self.coroutine)

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        return CoroutineType

    def __getattr__(self, name: str) -> Any:
        return getattr(self.coroutine, name)

    def __repr__(self) -> str:
        return repr(self.coroutine)


# Errors name the type of a value that cannot be stored, and so do the stored digests of a task that was given one.
WatchedCoroutine.__name__ = WatchedCoroutine.__qualname__ = CoroutineType.__name__
WatchedCoroutine.__module__ = CoroutineType.__module__


def unwrapped(awaitable: object) -> object:
    """Return the coroutine of a proxy, and anything else as it is."""
    return awaitable.coroutine if isinstance(awaitable, WatchedCoroutine) else awaitable
