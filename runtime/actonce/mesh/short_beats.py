"""Shortens a heartbeat that differs from the last whole one on its link only in its times.

The receiver rebuilds the heartbeat, so failures are noticed as soon as with whole ones. If it has missed the whole
heartbeat, it answers no short one, and the sender then sends whole ones again.
"""

from __future__ import annotations

from dataclasses import dataclass
from zlib import crc32

from msgspec.structs import replace

from actonce.mesh.wire.messages import SHORT_BEAT_S_MAX, Heartbeat, ShortBeat, encode

WALL_ERROR_S_MAX = 0.005
"""A wall clock that has drifted or jumped by more than this needs a whole heartbeat."""


@dataclass(slots=True)
class ShortBeats:
    """The last whole heartbeat in each direction of one link, with the checksum of its frame."""

    sent: Heartbeat | None = None
    sent_checksum: int = 0
    received: Heartbeat | None = None
    received_checksum: int = 0

    def encode(self, beat: Heartbeat, *, may_shorten: bool) -> bytes:
        """Return the frame for a heartbeat."""
        whole = self.sent
        if may_shorten and whole is not None:
            after_s = beat.sent - whole.sent
            is_steady = 0 <= after_s < SHORT_BEAT_S_MAX and abs(beat.wall_s - whole.wall_s - after_s) < WALL_ERROR_S_MAX
            if is_steady and beat == replace(
                whole,
                sent=beat.sent,
                echo=beat.echo,
                wall_s=beat.wall_s,
                held_ms=beat.held_ms,
                round_trip_ms=beat.round_trip_ms,
            ):
                after_us = int(after_s * 1e6)  # rounded down, since a lease counts from this time
                return encode(ShortBeat(self.sent_checksum, after_us, beat.echo, beat.held_ms, beat.round_trip_ms))
        frame = encode(beat)
        self.sent = beat
        self.sent_checksum = crc32(frame)
        return frame

    def decode(self, message: Heartbeat | ShortBeat, frame: bytes) -> Heartbeat | None:
        """Return the heartbeat that a message stands for, or None if it builds on one that we have missed."""
        if isinstance(message, Heartbeat):
            self.received = message
            self.received_checksum = crc32(frame)
            return message
        whole = self.received
        if whole is None or message.checksum != self.received_checksum:
            return None
        after_s = message.after_us / 1e6
        return replace(
            whole,
            sent=whole.sent + after_s,
            echo=message.echo,
            wall_s=whole.wall_s + after_s,
            held_ms=message.held_ms,
            round_trip_ms=message.round_trip_ms,
        )
