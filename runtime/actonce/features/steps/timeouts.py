"""The time limit of one call of a step's function. A thread outlives it, and can ask whether it has passed."""

from __future__ import annotations

from collections.abc import Iterator
from contextvars import ContextVar

import anyio

from actonce.core.blocks import contextmanager

_limit: ContextVar[anyio.CancelScope | None] = ContextVar("actonce_step_limit", default=None)


@contextmanager
def time_limit(timeout_s: float) -> Iterator[None]:
    """Cancel the block after `timeout_s`, and continue behind it."""
    with anyio.move_on_after(timeout_s) as scope:
        token = _limit.set(scope)
        try:
            yield
        finally:
            _limit.reset(token)


def has_timed_out() -> bool:
    """Whether this code belongs to a call that was given up. Any thread."""
    scope = _limit.get()
    return scope is not None and scope.cancelled_caught
