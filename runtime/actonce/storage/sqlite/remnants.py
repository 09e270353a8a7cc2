"""Removes what deleted rows leave behind in a data folder. All calls block.

With `secure_delete`, SQLite zeroes what it frees. But when it rebuilds a page of a tree, stale copies of cells stay in
the *gap* between the page's cell pointers and its cells. `VACUUM` would remove them, and hold up all commits for as
long as it takes to copy the archive twice. Nothing ever reads a gap, so it is zeroed in place, and a torn write is
harmless. Format: https://www.sqlite.org/fileformat2.html#b_tree_pages
"""

from __future__ import annotations

import os
import shutil
import struct
from pathlib import Path

from actonce.core.files import sync_file
from actonce.storage.sqlite.high_water_mark import sync_folder

PAGES_MAX = 1 << 25
"""Pages outside the trees start with a page number. Below this one, its first byte is not the type of a tree's page."""

VACUUM_COPY = "journal.db.vacuum"

_HEADER_BYTES = {2: 12, 5: 12, 10: 8, 13: 8}
"""By the type of a page: interior pages and leaves, of indexes and tables."""
_HEADER = struct.Struct(">BxxHH")  # type, number of cells, offset of the first
_COPIES = ("damaged-[0-9]", "damaged.new", "salvage-*", "journal.db.new*", "blobs/damaged")


def zero_gaps(file: int, pages: range, page_bytes: int) -> None:
    """Zero the gaps of these pages, counted from 0. The caller is the only writer, and the write-ahead log is empty."""
    offset = pages.start * page_bytes
    data = os.pread(file, len(pages) * page_bytes, offset)
    for start in range(0, len(data) - page_bytes + 1, page_bytes):
        if gap := _dirty_gap(data[start : start + page_bytes]):
            os.pwrite(file, bytes(len(gap)), offset + start + gap.start)
    sync_file(file)


def _dirty_gap(page: bytes) -> range:
    """Empty if the page has no gap, a clean one, or a damaged header. The first page holds only the schema."""
    kind, count, end = _HEADER.unpack_from(page)
    if kind not in _HEADER_BYTES:
        return range(0)
    start = _HEADER_BYTES[kind] + 2 * count
    if not start < end <= len(page) or page[start:end] == bytes(end - start):
        return range(0)
    cells = struct.unpack_from(f">{count}H", page, _HEADER_BYTES[kind])
    return range(start, end) if min(cells, default=end) >= end else range(0)


def remove_vacuum_copy(folder: Path) -> None:
    """Delete the copy that a vacuum makes, with SQLite's files beside it."""
    for path in list(folder.glob(VACUUM_COPY + "*")):
        path.unlink()


def remove_copies(folder: Path) -> None:
    """Delete the quarantined journals and blobs, and what an interrupted repair has left."""
    for pattern in _COPIES:
        for path in list(folder.glob(pattern)):
            if path.is_dir():
                shutil.rmtree(path)
            else:
                path.unlink()
            sync_folder(path.parent)
