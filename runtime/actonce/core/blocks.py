"""Context managers that let any exception through."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from functools import wraps
from types import TracebackType
from typing import Any


def contextmanager[**Parameters, Value](
    function: Callable[Parameters, Iterator[Value]],
) -> Callable[Parameters, AbstractContextManager[Value]]:
    """As that of `contextlib`, which assigns to an exception, and so replaces one that is a frozen dataclass."""

    @wraps(function)
    def make(*args: Parameters.args, **kwargs: Parameters.kwargs) -> AbstractContextManager[Value]:
        block: _Block[Value] = _Block()
        block.generator = function(*args, **kwargs)
        return block

    return make


class _Block[Value]:
    __slots__ = ("generator",)
    generator: Any

    def __enter__(self) -> Value:
        value: Value = next(self.generator)
        return value

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> bool:
        if error is None:
            next(self.generator, None)
            return False
        try:
            self.generator.throw(error)
        except StopIteration as stop:
            return stop is not error
        except BaseException as raised:
            is_wrapped = isinstance(error, StopIteration) and raised.__cause__ is error  # as a generator does
            if raised is not error and not is_wrapped:
                raise
            error.with_traceback(trace)
            return False
        raise RuntimeError("a context manager yields once")
