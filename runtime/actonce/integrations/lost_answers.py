"""Makes a tool's call in doubt if its request has timed out or lost its connection: the service may have acted."""

from __future__ import annotations

import functools
import inspect
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

from actonce import ActonceError, SinkUnknown

_LOST = (TimeoutError, ConnectionResetError)
"""HTTP clients and database drivers raise their own errors from these."""


def doubting(function: Callable[..., Any]) -> Callable[..., Any]:
    """Wrap a function, sync or async, so that it raises `SinkUnknown` in place of such an error."""

    @functools.wraps(function)
    def call_sync(*args: Any, **kwargs: Any) -> Any:
        with _as_unknown():
            return function(*args, **kwargs)

    @functools.wraps(function)
    async def call_async(*args: Any, **kwargs: Any) -> Any:
        with _as_unknown():
            return await function(*args, **kwargs)

    return call_async if inspect.iscoroutinefunction(function) else call_sync


@contextmanager
def _as_unknown() -> Iterator[None]:
    try:
        yield
    except ActonceError:  # such as `SinkRefused`, by which the function says that nothing has happened
        raise
    except Exception as error:
        if any(isinstance(one, _LOST) for one in _with_causes(error)):
            raise SinkUnknown(f"its answer was lost ({type(error).__name__})") from error
        raise


def _with_causes(error: BaseException | None) -> Iterator[BaseException]:
    seen = set()
    while error is not None and id(error) not in seen:
        seen.add(id(error))
        yield error
        error = error.__cause__ or error.__context__
