"""The lines of a task's story, and how a long story is shortened. Pure."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from itertools import groupby
from typing import NamedTuple

from actonce.core.values.typed import json_default
from actonce.facade.status.blobs import show_value
from actonce.facade.status.results import StoryLine
from actonce_crdt import parse_ref, value_size

STRETCH_MAX = 40
"""More routine lines in a row than these are shortened."""
KEPT_AT_EACH_END = 3
"""So many of each routine stay at the beginning of a shortened stretch, and as many at its end."""
VALUE_CHARS_MAX = 100


class Routine(NamedTuple):
    """Something that may happen to a task many times without anybody's help, such as a post to one sink."""

    noun: str
    target: str = ""

    def counted(self, count: int) -> str:
        plural = "" if count == 1 else "s"
        return f"{count:,} {self.noun}{plural} {self.target}".rstrip()


@dataclass(slots=True, kw_only=True)
class Line:
    """A `StoryLine` whose value has not been unpacked yet, because most lines of a long story are omitted."""

    at_unix_s: float
    replica: str | None
    text: str
    value: bytes = b""
    """Follows the text, as an entry holds it."""
    routine: Routine | None = None
    """None for a line that is never omitted, such as a failover or an outcome."""

    def shown(self) -> StoryLine:
        text = self.text
        if self.value:
            text += f" {preview(self.value)}"
        return StoryLine(at_unix_s=self.at_unix_s, replica=self.replica, text=text)


def preview(stored: bytes) -> str:
    """The beginning of a stored value, as JSON. Of one that would need the disk, only the size."""
    if parse_ref(stored) is not None:
        return f"({value_size(stored):,} bytes)"
    return cut(as_json(show_value(stored)))


def as_json(value: object) -> str:
    return json.dumps(value, ensure_ascii=False, default=json_default)


def cut(text: str) -> str:
    if len(text) > VALUE_CHARS_MAX:
        return text[:VALUE_CHARS_MAX] + "..."
    return text


def shortened(lines: Iterable[Line]) -> Iterator[Line]:
    """The lines, with counts in place of the repetitions within each long stretch of routine."""
    for is_routine, group in groupby(lines, key=lambda line: line.routine is not None):
        stretch = list(group)
        if is_routine and len(stretch) > STRETCH_MAX:
            yield from _without_repetitions(stretch)
        else:
            yield from stretch


def _without_repetitions(stretch: list[Line]) -> Iterator[Line]:
    """Each routine keeps its own first and last lines, so a single payment among a thousand steps stays visible."""
    totals = Counter(line.routine for line in stretch)
    seen = Counter[Routine | None]()
    omitted: list[Line] = []
    for line in stretch:
        seen[line.routine] += 1
        if KEPT_AT_EACH_END < seen[line.routine] <= totals[line.routine] - KEPT_AT_EACH_END:
            omitted.append(line)
            continue
        if omitted:
            yield _count_of(omitted)
            omitted = []
        yield line


def _count_of(omitted: list[Line]) -> Line:
    if len(omitted) == 1:
        return omitted[0]
    counts = Counter(line.routine for line in omitted if line.routine is not None)
    listed = ", ".join(routine.counted(count) for routine, count in counts.items())
    return Line(at_unix_s=omitted[0].at_unix_s, replica=None, text=f"... not shown: {listed}")
