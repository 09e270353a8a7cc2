"""The export file, written and read as a stream of lines:

    {"actonce export": 2, "agent": ..., "replica": ..., "journal": ..., "entries": ..., "made_at": ...}
    base64 of an update                         as many as there are, and so on
    "text " and base64                          an update of the texts' document
    "row ", base64 of the key, " ", base64      an archive row
    "blob " and base64                          a blob that the document or a row refers to
    {"updates": ..., "texts": ..., "archived": ..., "blobs": ..., "blobs_lost": ..., "digest": ..., "sum": ...}

"sum" is the BLAKE2b-128 of all lines before, as hex. The first format of this file is a subset of this one, so the
same reader takes it: see `storage/migrations/formats.py`.

The reader takes the file as editors, git and shells pass it on: with other line ends, blank lines, blanks around a
line, or a byte order mark. The sum is of the lines as they were written.
"""

from __future__ import annotations

import hashlib
import io
import json
from base64 import b64decode, b64encode
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, BinaryIO, NamedTuple

from actonce.core.errors import ConfigError, ExportRefused
from actonce.core.text_files import strip_padding, without_wide_bytes
from actonce.storage.archive_head import FINGERPRINT_MODULUS, ArchiveHead
from actonce.storage.archive_rows import row_checksum
from actonce.storage.migrations.formats import FIRST_EXPORT_FORMAT
from actonce.storage.recovery import make_document, make_texts
from actonce_crdt import CrdtError, Document

FORMAT = 2
MAGIC = "actonce export"
TEXT_LINE = b"text "
ROW_LINE = b"row "
BLOB_LINE = b"blob "
HEADER_BYTES_MAX = 64 * 1024
LINE_BYTES_MAX = 512 * 1024 * 1024
"""More than the largest update takes."""


@dataclass(frozen=True, slots=True)
class Export:
    """The metadata of an export file."""

    agent: str
    replica: str
    journal: str
    digest: str
    """Of the document and the archive: equal on all replicas that hold the same entries."""
    entries: int
    updates: int
    texts: int
    made_at: float
    """Unix seconds."""
    format: int = FORMAT
    archived: int = 0
    """Archive rows."""
    blobs: int = 0
    blobs_lost: int = 0
    """Blobs that are referred to, and that the file lacks."""


class ExportedRow(NamedTuple):
    """An archive row. Its other columns are derived from these."""

    key: str
    data: bytes


class _Totals:
    """What the last line states about the lines before it."""

    def __init__(self) -> None:
        self.sum = hashlib.blake2b(digest_size=16)
        self.archived = 0
        self.blobs = 0
        self._head = ArchiveHead()

    def count_row(self, row: ExportedRow) -> None:
        self.archived += 1
        checksum = int.from_bytes(row_checksum(row.key, row.data))
        self._head.fingerprint = (self._head.fingerprint + checksum) % FINGERPRINT_MODULUS

    def digest_with(self, document: Document) -> str:
        return self._head.digest_with(document.digest).hex()


class ExportWriter:
    """Writes the document at once, then any rows, then any blobs. The file is valid only after `finish`."""

    def __init__(
        self,
        out: BinaryIO,
        *,
        identity: dict[str, Any],
        document: Document,
        updates: Sequence[bytes],
        texts: Sequence[bytes],
        made_at: float,
    ) -> None:
        self._out = out
        self._document = document
        self._totals = _Totals()
        self._counts: dict[str, Any] = {"updates": len(updates), "texts": len(texts)}
        self._header: dict[str, Any] = {
            "agent": identity["agent"],
            "replica": identity["replica"],
            "journal": identity["id"],
            "entries": document.entry_count,
            "made_at": made_at,
        }
        self._write(json.dumps({MAGIC: FORMAT, **self._header}).encode())
        for update in updates:
            self._write(b64encode(update))
        for text in texts:
            self._write(TEXT_LINE, b64encode(text))

    def add_row(self, row: ExportedRow) -> None:
        """Write an archive row."""
        self._totals.count_row(row)
        self._write(ROW_LINE, b64encode(row.key.encode()), b" ", b64encode(row.data))

    def add_blob(self, data: bytes) -> None:
        """Write a blob."""
        self._totals.blobs += 1
        self._write(BLOB_LINE, b64encode(data))

    def finish(self, *, blobs_lost: int = 0) -> Export:
        """Write the last line."""
        footer = dict(self._counts)
        footer["archived"] = self._totals.archived
        footer["blobs"] = self._totals.blobs
        footer["blobs_lost"] = blobs_lost
        footer["digest"] = self._totals.digest_with(self._document)
        self._write(json.dumps({**footer, "sum": self._totals.sum.hexdigest()}).encode())
        return Export(**self._header, **footer)

    def _write(self, *parts: bytes) -> None:
        for part in (*parts, b"\n"):
            self._totals.sum.update(part)
            self._out.write(part)


class ExportReader:
    """Reads the document at once, then `rows`, then `blobs`. Nothing is verified until `finish`.

    Raises:
        ConfigError: the file cannot be read.
        ExportRefused: it is no export, is damaged, or was made by a later version.
    """

    def __init__(self, file: Path, source: io.BufferedReader) -> None:
        self._file = file
        self._source = io.TextIOWrapper(source, "utf-8-sig", errors="replace")
        self._totals = _Totals()
        self._line = b""
        self._advance(HEADER_BYTES_MAX)
        self.version, self.header = self._read_header()
        self._advance()
        self.updates: list[bytes] = []
        self.texts: list[bytes] = []
        try:
            while self._line and not self._line.startswith((TEXT_LINE, ROW_LINE, BLOB_LINE, b"{")):
                self.updates.append(b64decode(self._take(b""), validate=True))
            while self._line.startswith(TEXT_LINE):
                self.texts.append(b64decode(self._take(TEXT_LINE), validate=True))
            self.document = make_document(self.updates)
            make_texts(self.texts)
        except ValueError, CrdtError:
            raise self.damaged() from None

    def rows(self) -> Iterator[ExportedRow]:
        """The archive rows. Read them before the blobs."""
        while self._line.startswith(ROW_LINE):
            try:
                key, data = (b64decode(part, validate=True) for part in self._take(ROW_LINE).split(b" "))
                row = ExportedRow(key.decode(), data)
                self._totals.count_row(row)
            except ValueError, OverflowError:
                raise self.damaged() from None
            yield row

    def blobs(self) -> Iterator[bytes]:
        """The blobs."""
        while self._line.startswith(BLOB_LINE):
            try:
                data = b64decode(self._take(BLOB_LINE), validate=True)
            except ValueError:
                raise self.damaged() from None
            self._totals.blobs += 1
            yield data

    def finish(self) -> Export:
        """Read whatever is left, and verify the file to its last byte."""
        for _ in self.rows():
            pass
        for _ in self.blobs():
            pass
        totals = self._totals
        expected_sum = totals.sum.hexdigest()
        try:
            footer = json.loads(self._take(b""))
            whole = footer.pop("sum") == expected_sum and not self._line
            made = Export(**self.header, **footer, format=self.version)
        except ValueError, KeyError, TypeError, AttributeError:
            raise self.damaged() from None
        found = (totals.digest_with(self.document), len(self.updates), len(self.texts), totals.archived, totals.blobs)
        if not whole or found != (made.digest, made.updates, made.texts, made.archived, made.blobs):
            raise self.damaged()
        return made

    def damaged(self) -> ExportRefused:
        """The error for a file that is not as it was written."""
        return ExportRefused(f"{self._file} is damaged or was cut off: make another export, or use an older one")

    def _read_header(self) -> tuple[int, dict[str, Any]]:
        try:
            header = json.loads(self._line)
            version = header.pop(MAGIC)
        except ValueError, KeyError, AttributeError, TypeError:
            if b"\0" in self._line and MAGIC.encode() in without_wide_bytes(self._line):
                raise ExportRefused(f"{self._file} is not UTF-8 text: save it as UTF-8") from None
            raise ExportRefused(f"{self._file} was not made by `actonce journal export` or `backup`") from None
        if version not in (FIRST_EXPORT_FORMAT, FORMAT):
            raise ExportRefused(
                f"{self._file} was made by another version of Actonce (export format {version}, this one reads up to "
                f"{FORMAT}): import it with that version"
            )
        return version, header

    def _take(self, prefix: bytes) -> bytes:
        content = self._line[len(prefix) :]
        self._advance()
        return content

    def _advance(self, limit: int = LINE_BYTES_MAX) -> None:
        if self._line:
            self._totals.sum.update(self._line)
            self._totals.sum.update(b"\n")
        self._line = b""
        left = limit  # blank lines count towards the next line, so that endless padding is refused too
        try:
            while not self._line and (line := self._source.readline(left + 1)):
                left -= len(line)
                if left < 0:
                    raise ExportRefused(
                        f"{self._file} is damaged, or was not made by `actonce journal export` or `backup`: "
                        f"a line exceeds the limit of {limit:,} bytes"
                    )
                self._line = strip_padding(line).encode()
        except OSError as error:
            raise ConfigError(f"{self._file} cannot be read: {error.strerror}") from None
