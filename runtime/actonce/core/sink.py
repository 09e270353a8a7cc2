"""The protocol that every sink implements.

A sink performs one effect and reports the result as exactly as it can: a receipt, `SinkRefused` (certainly not
performed) or `SinkUnknown` (perhaps performed). Its attributes declare what it can do about duplicates, and the outbox
resolves in-doubt effects by them. Sinks run on the handler loop, never on the engine thread.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Protocol, runtime_checkable

Gate = Callable[[], None]


class Sink(Protocol):
    """Does effects, and can perhaps be asked about them."""

    dedupe_window_s: float
    """How long it refuses a repeated key: 0 never, `math.inf` always."""
    publish_timeout_s: float
    """After this long no request of a replica that died can still arrive, or be under way: an "absent" found earlier
    proves nothing, and no key is repeated earlier."""
    can_lookup: bool

    async def publish(self, body: Any, key: str, fence: int, gate: Gate) -> Any:
        """Do the effect; returns its receipt, JSON-like: anything else is remembered as None.

        `gate` is to be called at the last moment before anything leaves, on this event loop, once for each try. What
        it raises (GateClosed) passes through, and nothing may have been done then. `fence` is
        that of `Context.fence`.

        Raises:
            SinkRefused, SinkUnknown: anything else that is raised counts as SinkUnknown.
        """
        ...

    async def lookup(self, key: str) -> Any:
        """The receipt of an effect that was done, None when it was not. Only where `can_lookup`.

        Raises SinkUnknown when that cannot be told now.
        """
        ...

    async def aclose(self) -> None:
        """Let go of connections. Called when the last replica of this program that uses the sink has ended, on its
        event loop; all sinks together have five seconds, and an error is only reported. No publish or lookup follows,
        unless such a replica is started again.
        """
        ...


@runtime_checkable
class Stamping(Protocol):
    """A sink whose effects hold the time at which they were first posted: it becomes part of the recorded body, so that
    whoever sends it again sends the same.
    """

    def stamped(self, body: Any, wall_s: float) -> Any:
        """The body, complete. Anything that cannot be completed comes back as it is, to be refused by `publish`."""
        ...
