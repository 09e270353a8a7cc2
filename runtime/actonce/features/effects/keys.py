"""The idempotency key that a service gets for an effect.

The effect `order/1001/#1` of the agent "shop" is sent with the key `shop/order/1001/#1`. Without the name, a service
would drop the order 1001 of a second agent as a repeat.

**Invariant: every request and lookup for an effect has the same key.** So the key's form follows from the task's
submission, and a task that began below mesh version 8 sends its effects' ids as they are.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextvars import ContextVar

from actonce.core.blocks import contextmanager
from actonce.model.run import Run
from actonce_crdt import Task

NAMED_KEYS_VERSION = 8

_alias: ContextVar[tuple[str, str]] = ContextVar("actonce_effect_alias", default=("", ""))
"""Set by `sent_as`: the id of an effect, and the key that it is sent with."""


def key_of(agent: str, submission: Task | None, effect: str) -> str:
    """Return the idempotency key for an effect of this task."""
    is_named = submission is not None and submission.version >= NAMED_KEYS_VERSION
    return f"{agent}/{effect}" if is_named else effect


def key_to_send(agent: str, run: Run, effect: str) -> str:
    """As `key_of`, for an effect that this run sends, perhaps in place of another."""
    aliased, key = _alias.get()
    return key if effect == aliased else key_of(agent, run.submission, effect)


@contextmanager
def sent_as(effect: str, key: str) -> Iterator[None]:
    """Within this block, the effect is sent with this key. A resend thus keeps its original's idempotency key."""
    token = _alias.set((effect, key))
    try:
        yield
    finally:
        _alias.reset(token)
