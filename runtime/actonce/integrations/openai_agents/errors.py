"""Finds the errors that must reach the runtime as they are, however the SDK has wrapped them."""

from __future__ import annotations

from actonce import (
    ActonceError,
    EffectFailed,
    QuotaError,
    SinkRefused,
    SinkUnknown,
    StepTimeout,
    TaskFailed,
    WaitTimeout,
)

_ORDINARY = (EffectFailed, QuotaError, SinkRefused, SinkUnknown, StepTimeout, TaskFailed, WaitTimeout)
"""Outcomes of a tool's work, which a model can act on.

`EffectInDoubt`, which only the replay of a stored task raises, is not one: a model would try again.
"""


def control_error(error: BaseException) -> ActonceError | None:
    """The control error that this is, was raised from, or holds as a group."""
    seen: set[int] = set()
    pending = [error]
    while pending:
        one = pending.pop()
        if id(one) in seen or isinstance(one, _ORDINARY):
            continue
        if isinstance(one, ActonceError):
            return one
        seen.add(id(one))
        if one.__cause__ is not None:
            pending.append(one.__cause__)
        if isinstance(one, BaseExceptionGroup):
            pending.extend(one.exceptions)
    return None
