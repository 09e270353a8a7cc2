"""What a reader of a task's stream gets besides the emitted values."""

from __future__ import annotations

from dataclasses import dataclass

EVENT_BYTES_MAX = 256 * 1024
"""One event, as canonical msgpack."""

KEEP_ALIVE_S = 2.0
"""Between comments on an idle stream. They tell a client that this replica has not frozen."""


@dataclass(frozen=True, slots=True)
class StreamReset:
    """Discard the events read so far: the stream starts again, as after a failover or a retry."""

    attempt: int
    """`ctx.attempt` of the handler whose events follow. A failover does not advance it."""
