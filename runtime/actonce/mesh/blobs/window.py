"""Flow control for blob transfers on one link.

The receiver requests one window of bytes, in several parts, and requests the next when all have arrived. So at most one
window is ever ahead of a heartbeat, wherever on the path it queues. The time from the first part to the last gives the
bandwidth of the path regardless of its latency, and the window follows what the path carries in `target_s`.
"""

from __future__ import annotations

import math

from actonce.mesh.wire.blob_messages import PART_BYTES_MAX

PARTS = 4
"""A full window is requested in at least this many parts."""
INITIAL_BYTES = 8 * 1024
MIN_BYTES = 2 * 1024
MAX_BYTES = PARTS * PART_BYTES_MAX
GROWTH_MAX = 4
IDLE_S = 10.0
"""After this long without a transfer the measurement is out of date."""


class Window:
    """How many bytes may be requested from one peer at a time."""

    def __init__(self, target_s: float) -> None:
        self._target_s = target_s
        self.bytes = INITIAL_BYTES
        self._received = 0
        self._first_bytes = 0
        self._first_at = 0.0
        self._last_at = -math.inf

    @property
    def part_bytes(self) -> int:
        """The most that one request asks for."""
        return self.bytes // PARTS

    def begin_round(self, now: float) -> None:
        """Call this before sending the requests of a round."""
        if now - self._last_at > IDLE_S:
            self.reset()
        self._received = 0

    def received(self, count: int, now: float) -> None:
        """A part of this round has arrived."""
        if not self._received:
            self._first_bytes = count
            self._first_at = now
        self._received += count
        self._last_at = now

    def end_round(self) -> None:
        """All requests were answered: adapt to the measured bandwidth."""
        measured = self._received - self._first_bytes
        if measured <= 0:
            return
        spread_s = self._last_at - self._first_at
        fitting = measured * self._target_s / spread_s if spread_s > 0 else math.inf
        if spread_s > self._target_s:
            self.bytes = max(MIN_BYTES, int(min(self.bytes, fitting)))
        else:
            self.bytes = max(self.bytes, int(min(fitting, GROWTH_MAX * self._received, MAX_BYTES)))

    def reset(self) -> None:
        """Forget that the path was fast."""
        self.bytes = min(self.bytes, INITIAL_BYTES)
