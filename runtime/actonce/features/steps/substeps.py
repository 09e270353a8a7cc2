"""`ctx.substep`: keeps a partial result of a step's function, for the case that the function is called again.

Suppose that a step makes three model calls, and its replica dies after the second. If each call is a substep, the next
call of the function gets the first two results from their records.

The work runs as part of the enclosing step, and only its result is recorded as a step of its own. Posts, effects and
children are matched by their order in the enclosing step. So work that has made one is not recorded, because the next
call of the function must come to that action again.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Any

from actonce.core.errors import CallInvalid, PayloadInvalid, PayloadTooLarge
from actonce.features.replay.recorded import substep_name
from actonce.features.steps.functions import inside, within
from actonce.features.steps.options import Step


@dataclass(slots=True)
class _Work:
    """The work of one running substep."""

    has_acted: bool = False


_running: ContextVar[tuple[_Work, ...]] = ContextVar("actonce_substeps", default=())


def note_action() -> None:
    """Note that the code which runs here makes an action, so that no substep around it is recorded."""
    for work in _running.get():
        work.has_acted = True


async def perform_substep(
    key: object,
    fn: Callable[[], Awaitable[Any]],
    *,
    step: Callable[..., Awaitable[Any]],
    has_step: Callable[[Step], Awaitable[bool]],
) -> Any:
    """See `Context.substep`. `step` and `has_step` are that context's methods."""
    enclosing = inside.get()
    if not enclosing:
        raise CallInvalid("ctx.substep belongs inside a step: use ctx.step here")
    if key is None:
        raise CallInvalid("ctx.substep needs a key that stands for its input")
    options = Step(substep_name(enclosing), key=key, returns=Any)
    with within(""):  # a step cannot begin inside another one
        recorded = await step(options, _constant, None) if await has_step(options) else None
    if recorded is not None:
        return recorded
    work = _Work()
    token = _running.set((*_running.get(), work))
    try:
        value = await fn()
    finally:
        _running.reset(token)
    if value is not None and not work.has_acted:
        # A value that cannot be stored is returned without a record.
        with within(""), suppress(PayloadInvalid, PayloadTooLarge):
            return await step(options, _constant, value)
    return value


async def _constant(value: Any) -> Any:
    return value
