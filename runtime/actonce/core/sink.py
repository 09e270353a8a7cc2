"""The protocol that every sink implements.

A sink performs one effect and reports the result as exactly as it can: a receipt, `SinkRefused` (certainly not
performed) or `SinkUnknown` (perhaps performed). Its attributes declare what it can do about duplicates, and the outbox
resolves in-doubt effects by them. Sinks run on the handler loop, never on the engine thread.
"""

from __future__ import annotations

import hashlib
import math
from collections.abc import Callable
from dataclasses import dataclass, fields
from typing import Any, Protocol, TypeGuard, runtime_checkable

from actonce.core.errors import ConfigError, SinkRefused

Gate = Callable[[], None]

ASSUMED_LOOKUP_LAG_S = 900.0
"""The lag of a lookup that declares none. A service may go on with a request long after its client has hung up."""

SINK_PREFIX = "effect:"
"""Starts the sink name in the intent of a `ctx.effect`. The name of a declared sink has no colon."""


class Sink(Protocol):
    """Performs effects on an external service and, if it can, looks them up by key.

    Three attributes are optional. `dedupe_concurrent` declares that the service also deduplicates requests that
    overlap, as a unique index does, so that an effect in doubt is resent at once. `lookup_lag_s` is how long after
    its timeout a request may still take effect, or stay invisible to `lookup`. Without it, Actonce assumes 15 minutes.
    With `short_key`, the sink gets each key as 32 hex digits.

    If your lookup needs the body of the post, for example to know its chat, add an async method `locate(key, body)`.
    Actonce then calls that in place of `lookup`.

    Each replica has a circuit breaker for each endpoint of a sink. After five failures in a row, it sends nothing there
    for 1 s. That time doubles with each further failure, up to 30 s.
    """

    dedupe_window_s: float
    """How long the service rejects a repeated key: 0 for never, `math.inf` for always."""
    publish_timeout_s: float
    """After this long, no request from a dead replica can still be in flight. Without `dedupe_concurrent`, no key is
    resent before then. A lookup that finds nothing counts only after this time and `lookup_lag_s`.
    """
    can_lookup: bool

    async def publish(self, body: Any, key: str, fence: int, gate: Gate) -> Any:
        """Perform the effect and return its JSON-like receipt. Any other value raises if the handler uses it.

        Call `gate` on this event loop at the last moment before anything is sent, once per try. If it raises
        `GateClosed`, let that propagate and perform nothing. `fence` is the fencing token, as in `Context.fence`.

        Raises:
            SinkRefused, SinkUnknown: anything else that is raised counts as SinkUnknown.
        """
        ...

    async def lookup(self, key: str) -> Any:
        """Return the receipt of an effect that was performed, or None if it was not. Called only if `can_lookup`.

        Raises SinkUnknown if that cannot be determined now.
        """
        ...

    async def aclose(self) -> None:
        """Close the connections.

        Called on its event loop when the last replica in this process that uses the sink has stopped. All sinks
        together have five seconds, and an error is only reported. No publish or lookup follows, unless such a replica
        is started again.
        """
        ...


@dataclass(frozen=True, kw_only=True)
class SinkProperties:
    """A snapshot of the attributes that a sink declares, as in `Sink`. A wrapper passes it on whole.

    The outbox reads the attributes themselves, because a sink may change one once it has seen its service.
    """

    dedupe_window_s: float = 0.0
    dedupe_concurrent: bool = False
    publish_timeout_s: float = 0.0
    can_lookup: bool = False
    lookup_lag_s: float | None = None
    short_key: bool = False
    never_pauses: bool = False
    """A post in doubt is repeated, and does not wait for an operator. Channels declare this for their replies."""
    is_lookup_built_in: bool = False
    """The user has written no part of the lookup, so it is believed where no recent post can test it."""

    @classmethod
    def of(cls, sink: Sink) -> SinkProperties:
        """Read the properties of any sink, with the default for each attribute that it lacks."""
        return cls(**{field.name: getattr(sink, field.name) for field in fields(cls) if hasattr(sink, field.name)})


class SinkWrapper:
    """The base of a sink that stands for another sink or a function, and takes its properties from there."""

    dedupe_window_s: float
    publish_timeout_s: float
    can_lookup: bool

    def declare(self, properties: SinkProperties) -> None:
        """Set each property as an attribute of this sink."""
        vars(self).update(vars(properties))


def dedupes_concurrent(sink: Sink) -> bool:
    """Return the optional attribute `dedupe_concurrent` of any sink."""
    return getattr(sink, "dedupe_concurrent", False) is True


def is_lookup_built_in(sink: Sink) -> bool:
    """Return `SinkProperties.is_lookup_built_in` of any sink."""
    return getattr(sink, "is_lookup_built_in", False)


def declared_lookup_lag_s(sink: Sink) -> float | None:
    """Return the optional attribute `lookup_lag_s` of any sink."""
    return getattr(sink, "lookup_lag_s", None)


def lookup_lag_s(sink: Sink) -> float:
    """Return how long after its timeout a request may still escape the sink's lookup, as declared or else assumed."""
    if not sink.can_lookup:
        return 0.0
    declared_s = declared_lookup_lag_s(sink)
    return ASSUMED_LOOKUP_LAG_S if declared_s is None else declared_s


def checked_dedupe_concurrent(declared: object, window_s: float | None, *, window_option: str) -> bool:
    """Return the option `dedupe_concurrent`. Raises `ConfigError` if it is no bool, or lacks its window."""
    if not isinstance(declared, bool):
        raise ConfigError(f"dedupe_concurrent must be True or False, not {declared!r}")
    if declared and not window_s:
        raise ConfigError(f"dedupe_concurrent needs {window_option}: how long the service remembers a key")
    return declared


def shorten(key: str) -> str:
    """The short form of an idempotency key: the first 32 hex digits of its SHA-256."""
    return hashlib.sha256(key.encode()).hexdigest()[:32]


def as_receipt(found: Any) -> Any:
    """Return what a user's lookup function has found, or None for False and for an empty list of rows."""
    return None if found is False or (isinstance(found, list | tuple) and not found) else found


@runtime_checkable
class Locating(Protocol):
    """A sink that needs an effect's body to find it, such as to know which chat to search."""

    async def locate(self, key: str, body: Any) -> Any:
        """Called in place of `Sink.lookup`, with the body that was recorded first."""
        ...


async def look_up(sink: Sink, key: str, body: Any) -> Any:
    """`Locating.locate` or `Sink.lookup`, whichever the sink has."""
    return await (sink.locate(key, body) if isinstance(sink, Locating) else sink.lookup(key))


class RecipientPaused(SinkRefused):
    """A refusal because of a known pause of this effect's recipient, such as one chat.

    The effect waits without spending a try, and the sink's breaker stays closed for the other recipients.
    """


class RecipientRefused(SinkRefused):
    """A permanent refusal that says nothing of the sink's health, as when one user has blocked a bot."""

    def __init__(self, reason: str) -> None:
        super().__init__(reason, permanent=True)


class StoredRefusal(SinkRefused):
    """A refusal that the service has stored under the key, and now repeats. So it tells how the first request ended."""

    def __init__(self, reason: str) -> None:
        super().__init__(reason, permanent=True)


class Pacing(Protocol):
    """A sink that learns from a success that its rate limit is used up. Effects then wait without spending a try."""

    paused_until: float
    """Nothing is published or looked up before this time, on the clock of `anyio.current_time`."""


def paused_until(sink: Sink | Pacing) -> float:
    """`Pacing.paused_until`, for any sink."""
    return getattr(sink, "paused_until", -math.inf)


@runtime_checkable
class Stamping(Protocol):
    """A sink whose effects include the time of their first post.

    The time becomes part of the recorded body, so that a resend from any replica is identical.
    """

    def stamped(self, body: Any, wall_s: float) -> Any:
        """Return the body with its timestamp. Return an invalid body unchanged, for `publish` to refuse."""
        ...


def is_stamping(sink: object) -> TypeGuard[Stamping]:
    """As `isinstance(sink, Stamping)`, but faster, and it also sees through a wrapper's `__getattr__`."""
    return getattr(sink, "stamped", None) is not None
