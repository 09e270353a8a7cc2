"""What a reader of a task's stream gets besides the emitted values."""

from __future__ import annotations

from dataclasses import dataclass

EVENT_BYTES_MAX = 256 * 1024
"""One event, as canonical msgpack."""

KEEP_ALIVE_S = 2.0
"""Between comments on an idle stream. They tell a client that this replica has not frozen."""


@dataclass(frozen=True, slots=True)
class StreamReset:
    """Tells a reader to discard the events so far, because the stream starts again. Two runs are never mixed.

    A reader gets it in these cases:

    - Another replica continues the task, after a failover or after a long wait.
    - The task is retried, or a step that has emitted events is retried.
    - A replay on the same replica emits other events than before. If it emits the same events, there is no reset, and
      the reader does not get them twice.
    - A partition heals, and the other side's run wins.
    """

    attempt: int
    """`ctx.attempt` of the handler whose events follow. A failover does not advance it."""
