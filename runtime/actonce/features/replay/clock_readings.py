"""Recognizes the replay of a step, or of an adapter's call, whose input holds the current time. Pure.

A framework's node mails "Waiting since 2030-01-07 09:00:00", and its replay an hour later would mail "Waiting since
2030-01-07 10:00:00". The inputs differ, but the mail must not go out again.

A *reading* is a timestamp that lies between the start of the code that makes the call, and the call itself. **Two
inputs are those of one call if they differ only where both hold a reading.** So a deadline, or the time of an event
that came before the replay, tells two calls apart as any other data does.

A replay cannot know what the present was in the first run. So that run stores a *mark*, which lists its readings. The
digests of the whole input stay as they are: a time from `ctx.now` is a reading only in the first run, and must still
match.

An *adapter* runs an agent framework inside a handler. `features/steps/numbering.py` stores and compares its marks, by
`TimedInput`. A step's mark is in its record, and is compared by `Readings`. A step is no side effect, so coarser times
count for it too, such as today's date.
"""

from __future__ import annotations

import re
from collections.abc import Collection
from datetime import UTC, datetime, timedelta
from hashlib import blake2b, sha256
from itertools import islice

import msgpack

READINGS_MAX = 32
"""Bounds the size of a mark. An adapter's call with more gets none. For a step, the further ones must be equal."""
RESOLUTION_S_MIN = 1e-5
"""Allows for the rounding of floats."""

_STAMP = re.compile(rb"(\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d(?:\.\d+)?(?:Z|[+-]\d\d:?\d\d)?|\b\d{10}\.\d+)")
"""An ISO time with seconds, or a Unix time with a fraction. A coarser time may well name a subject, such as a slot."""
_FRACTION = re.compile(r"\.(\d+)")
_TIME_OF_DAY = rb":\d\d(?::\d\d(?:\.\d+)?)?(?:Z|[+-]\d\d:?\d\d)?"
_STEP_STAMP = re.compile(
    rb"(\d(?<!\d\d)(?:\d{3}-\d\d-\d\d(?:[T ]\d\d%b)?|\d%b|\d{9}(?:\d{3}|\.\d+)?(?!\d)|x[0-9a-f]{8,11}))"
    % (_TIME_OF_DAY, _TIME_OF_DAY)
)
"""An ISO date, time or both, or a Unix time in seconds or milliseconds, which a digest writes in hexadecimal.

All forms share their first digit, which lets the search skip other text quickly.
"""
_SECONDS = re.compile(r":\d\d:\d\d")
_DAY_S = 86_400


class TimedInput:
    """The input of one call, split at its timestamps."""

    def __init__(self, text: bytes, *, called_s: float) -> None:
        """`called_s` is the Unix time of the call, by the clock that the program reads."""
        parts = _STAMP.split(text)  # other text and timestamps, in turns
        self._between = parts[::2]
        self._stamps = parts[1::2]
        self._called_s = called_s
        self.has_stamps = bool(self._stamps)
        self.surroundings = b""
        """Further data that the caller may set. It may vary in a replay, and only tells calls with equal text apart."""

    def mark(self, *, since_s: float) -> bytes:
        """Return the mark of a call whose code has begun at this Unix time, or b"" if it holds no reading.

        A mark holds a digest of the input without its readings, a digest of the surroundings, and the place and the
        digest of each reading. A *place* is an index among the timestamps of the input.
        """
        readings = {place: stamp for place, stamp in enumerate(self._stamps) if self._is_reading(stamp, since_s)}
        if not 0 < len(readings) <= READINGS_MAX:
            return b""
        digests = [(place, _digest(stamp)) for place, stamp in readings.items()]
        mark: bytes = msgpack.packb([self._digest_without(readings), _digest(self.surroundings), digests])
        return mark

    def repeats(self, mark: bytes, *, since_s: float) -> bool:
        """Return whether this is the call that has left the mark, in a replay that has begun at this Unix time."""
        digest_of_rest, _, digests = msgpack.unpackb(mark)
        old_readings = dict(digests)
        if digest_of_rest != self._digest_without(old_readings):
            return False
        for place, old_digest in old_readings.items():
            stamp = self._stamps[place]
            has_changed = _digest(stamp) != old_digest
            if has_changed and not self._is_reading(stamp, since_s):
                return False
        return True

    def has_surroundings_of(self, mark: bytes) -> bool:
        """Return whether the call that has left the mark had equal surroundings."""
        _, surroundings, _ = msgpack.unpackb(mark)
        return bool(surroundings == _digest(self.surroundings))

    def _digest_without(self, places: Collection[int]) -> bytes:
        """Return a digest of the input in which the timestamps at these places are blank."""
        stamps = [b"" if place in places else stamp for place, stamp in enumerate(self._stamps)]
        return _digest(msgpack.packb([self._between, stamps]))

    def _is_reading(self, stamp: bytes, since_s: float) -> bool:
        """Whether a timestamp lies between `since_s` and the call."""
        text = stamp.decode()
        resolution_s = _resolution_s(text)
        return any(since_s - resolution_s < time_s < self._called_s + resolution_s for time_s in _unix_times(text))


class Readings:
    """The input of a step that holds the current time. It is small enough for a worker process to send."""

    def __init__(self, between: bytes, stamps: list[bytes], present: tuple[float, float]) -> None:
        self._between = between
        """A digest of all but the timestamps."""
        self._stamps = stamps
        self._present = present
        current = (place for place, stamp in enumerate(stamps) if _is_current(stamp, *present))
        self._places = list(islice(current, READINGS_MAX))

    @classmethod
    def of(cls, text: bytes, present: tuple[float, float]) -> Readings | None:
        """Return None if the text has no reading. `present` has the Unix times of the run's start and of the call."""
        parts = _STEP_STAMP.split(text)  # other text and timestamps, in turns
        if len(parts) == 1:
            return None
        readings = cls(sha256(msgpack.packb(parts[::2])).digest(), parts[1::2], present)
        return readings if readings._places else None

    @property
    def timeless(self) -> bytes:
        """A digest of the input without its readings."""
        return self._digest_without(self._places)

    def mark(self) -> bytes:
        """Return `timeless`, with the place and the digest of each reading."""
        mark: bytes = msgpack.packb([self.timeless, [(place, _digest(self._stamps[place])) for place in self._places]])
        return mark

    def repeats(self, mark: bytes) -> bool:
        """Return whether the input differs from the marked one only where both hold a reading."""
        timeless, digests = msgpack.unpackb(mark)
        old_readings = dict(digests)
        if timeless != self._digest_without(old_readings):
            return False
        changed = (self._stamps[place] for place, old in old_readings.items() if _digest(self._stamps[place]) != old)
        return all(_is_current(stamp, *self._present) for stamp in changed)

    def _digest_without(self, places: Collection[int]) -> bytes:
        stamps = [b"" if place in places else stamp for place, stamp in enumerate(self._stamps)]
        return _digest(msgpack.packb([self._between, stamps]))


def stamps_in(text: bytes) -> frozenset[bytes]:
    """Return all in a step's input that looks like a time, whether or not it is a reading."""
    return frozenset(_STEP_STAMP.findall(text))


def _is_current(stamp: bytes, since_s: float, called_s: float) -> bool:
    """Whether a clock has shown this match of `_STEP_STAMP` between the two Unix times."""
    texts = [stamp.decode()]
    if stamp[2:3] == b":":  # a time of day, which may belong to any date that some time zone has now
        today = datetime.fromtimestamp(called_s, UTC).date()
        texts = [f"{today + timedelta(days)} {stamp.decode()}" for days in (-1, 0, 1)]
    spans = (span for text in texts for span in _spans(text))
    return any(since_s - lasts_s < time_s < called_s + min(lasts_s, 1.0) for time_s, lasts_s in spans)


def _spans(stamp: str) -> list[tuple[float, float]]:
    """Return the times that a stamp may stand for, each with how long a clock shows it."""
    if ":" not in stamp and "-" in stamp:
        return [(time_s, _DAY_S) for time_s in _unix_times(f"{stamp} 00:00")]
    if ":" not in stamp:
        number = int(stamp[2:], 16) if "x" in stamp else float(stamp)
        return [(number, _resolution_s(stamp)), (number / 1000, 0.001)]
    lasts_s = _resolution_s(stamp) if _SECONDS.search(stamp) else 60.0
    return [(time_s, lasts_s) for time_s in _unix_times(stamp)]


def _resolution_s(stamp: str) -> float:
    """Return by how much the program may have cut or rounded a time that has seconds."""
    fraction = _FRACTION.search(stamp)
    decimals = len(fraction[1]) if fraction else 0
    return max(10.0**-decimals, RESOLUTION_S_MIN)


def _unix_times(stamp: str) -> list[float]:
    """Return the times that a stamp may stand for. One without a zone may be local time or UTC."""
    if ":" not in stamp:
        return [float(stamp)]
    try:
        moment = datetime.fromisoformat(stamp)
        return [moment.timestamp(), moment.replace(tzinfo=moment.tzinfo or UTC).timestamp()]
    except ValueError, OverflowError, OSError:
        return []


def _digest(data: bytes) -> bytes:
    return blake2b(data, digest_size=8).digest()
