"""The idempotency key that a service gets for an effect.

The effect `order/1001/#1` of the agent "shop" is sent with the key `shop/order/1001/#1`. Without the name, a service
would drop the order 1001 of a second agent as a repeat.

**Invariant: every request and lookup for an effect has the same key.** A task that began below mesh version 8 sends its
effects' ids as they are, so the key's form follows from the version in the task's submission. The effect's intent keeps
that version, because a submission from the other side of a partition may still replace the one that its author knew.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextvars import ContextVar

from actonce.core.blocks import contextmanager

NAMED_KEYS_VERSION = 8

_alias: ContextVar[tuple[str, str]] = ContextVar("actonce_effect_alias", default=("", ""))
"""Set by `sent_as`: the id of an effect, and the key that it is sent with."""


def key_of(agent: str, effect: str, version: int) -> str:
    """Return the idempotency key for the effect with this id. `version` is that of its intent."""
    return f"{agent}/{effect}" if version >= NAMED_KEYS_VERSION else effect


def effect_of(agent: str, task: str, name: str) -> str:
    """Return the id of the task's effect that has this idempotency key. Return any other name as it is."""
    is_key = name.startswith(f"{agent}/{task}/") and not name.startswith(f"{task}/")
    return name.removeprefix(f"{agent}/") if is_key else name


def key_to_send(agent: str, effect: str, version: int) -> str:
    """As `key_of`, for an effect that is sent here, perhaps in place of another."""
    aliased, key = _alias.get()
    return key if effect == aliased else key_of(agent, effect, version)


@contextmanager
def sent_as(effect: str, key: str) -> Iterator[None]:
    """Within this block, the effect is sent with this key. A resend thus keeps its original's idempotency key."""
    token = _alias.set((effect, key))
    try:
        yield
    finally:
        _alias.reset(token)
