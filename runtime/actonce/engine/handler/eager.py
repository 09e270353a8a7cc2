"""Methods that run at the call and return a coroutine, while introspection still sees an `async def`.

In `asyncio.gather(ctx.post("a", 1), ctx.post("b", 2))`, each post must take its place in the handler's order as it is
written. The body of an `async def` would only run later, so `post` is a plain method that returns a coroutine.

The backend's `Coroutines` learns of each call at once, and so notices one that is never awaited. For that alone,
methods that are an `async def` are marked too.
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from functools import update_wrapper, wraps
from inspect import iscoroutinefunction
from types import CoroutineType, FunctionType, MethodType
from typing import Any, cast

from actonce.core.stored_names import DIGESTED_AS


def eager[Method: Callable[..., Coroutine[Any, Any, Any]]](method: Method) -> Method:
    """Make a plain method look like a coroutine function.

    Frameworks and mocks ask that, to decide whether a function is awaited or runs in a thread.
    """
    return cast(Method, _EagerMethod(method))


class _EagerMethod:
    """A descriptor that calls the plain method, and has the attributes of an async function."""

    def __init__(self, method: Callable[..., Coroutine[Any, Any, Any]]) -> None:
        @wraps(method)
        async def unbound(*args: Any, **kwargs: Any) -> Any:
            return await method(*args, **kwargs)

        update_wrapper(self, method)
        self._method = method
        self._unbound = unbound
        # `inspect` takes an object with these attributes for a function, and finds the async flag in its code.
        self.__code__ = cast(FunctionType, unbound).__code__
        self.__defaults__ = None
        self.__kwdefaults__ = None
        if iscoroutinefunction(method):  # a step may be given `ctx.sleep`, and records describe it as a function
            setattr(self, DIGESTED_AS, method)

    def __get__(self, instance: object, owner: type | None = None) -> Callable[..., Any]:
        """On the class it is a real `async def`, and on an instance a bound method that runs at the call."""
        return self._unbound if instance is None else MethodType(self, instance)

    def __call__(self, instance: Any, /, *args: Any, **kwargs: Any) -> Coroutine[Any, Any, Any]:
        coroutine = cast("CoroutineType[Any, Any, Any]", self._method(instance, *args, **kwargs))
        coroutine.__qualname__ = self._method.__qualname__  # for Python's warning that it was never awaited
        watched: Coroutine[Any, Any, Any] = instance._backend.coroutines.add(self._method.__name__, coroutine)
        return watched
