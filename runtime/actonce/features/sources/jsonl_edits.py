"""Finds the last line that was read in a followed file that has been edited since.

An edit moves the lines behind it, so the cursor's offset no longer holds. The cursor therefore keeps digests of the
last few lines. They are of the text without a byte order mark, line ends and outer blanks, which an editor may change
on saving. So a cursor that was stored for a file in UTF-16 finds its place once that file is saved as UTF-8.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Sequence
from hashlib import blake2b
from itertools import islice
from typing import BinaryIO, NamedTuple

from actonce.core.text_files import read_lines, strip_padding

RECENT_LINES = 8
SHARED_LINES_MIN = 3
"""Fewer lines in common, such as a header and a footer, do not show that two files are one."""


class Landmark(NamedTuple):
    """The place in an edited file just after the latest line that was read and is still there."""

    offset: int
    recent: list[str]
    """The digests of the lines before it."""
    is_last: bool
    """Whether that line is the very last one that was read."""
    is_convincing: bool
    """Whether the lines before it show by themselves that this is the same file."""


def extend_recent(recent: Sequence[str], lines: Sequence[bytes]) -> list[str]:
    """The digests of the most recent lines, after `lines` were read too."""
    newest_first = filter(None, map(_digest, reversed(lines)))
    return [*recent, *reversed(list(islice(newest_first, RECENT_LINES)))][-RECENT_LINES:]


def find_landmark(file: BinaryIO, recent: Sequence[str], old_offset: int) -> Landmark | None:
    """Scan the whole file. Of equal lines, the one with the most familiar lines before it wins, then the nearest."""
    positions = {digest: position for position, digest in enumerate(recent)}
    window = deque[str](maxlen=RECENT_LINES)
    best: tuple[tuple[int, int, int], Landmark] | None = None
    offset = 0
    file.seek(0)
    for line in read_lines(file) if recent else ():
        offset += len(line)
        digest = _digest(line)
        if digest is None:
            continue
        window.append(digest)
        if digest in positions:
            rank = (positions[digest], _common_end(window, recent[: positions[digest] + 1]), -abs(offset - old_offset))
            if best is None or rank > best[0]:
                landmark = Landmark(
                    offset=offset,
                    recent=list(window),
                    is_last=digest == recent[-1],
                    is_convincing=_is_convincing(window, recent),
                )
                best = (rank, landmark)
    return None if best is None else best[1]


def _common_end(one: Sequence[str], other: Sequence[str]) -> int:
    pairs = zip(reversed(one), reversed(other), strict=False)
    return next((count for count, (a, b) in enumerate(pairs) if a != b), min(len(one), len(other)))


def _is_convincing(window: Iterable[str], recent: Sequence[str]) -> bool:
    known = [digest in recent for digest in window]
    return all(known) or (sum(known) >= SHARED_LINES_MIN and 2 * sum(known) > len(recent))


def _digest(line: bytes) -> str | None:
    """None for a blank line. Stored cursors hold these digests, also those of lines that are not text."""
    try:
        content = strip_padding(line.decode(errors="surrogatepass")).encode(errors="surrogatepass")
    except UnicodeDecodeError:
        content = line.strip()
    return blake2b(content, digest_size=6).hexdigest() if content else None
