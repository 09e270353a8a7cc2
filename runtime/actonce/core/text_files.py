"""Reads text as editors and shells save it: UTF-8, UTF-16 or UTF-32, with or without a byte order mark, and with any
line ends.

Legacy encodings such as Windows-1252 cannot be told apart, so they are refused rather than guessed.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Callable, Iterator
from functools import cache

from actonce_transports.files import check_size

ENCODINGS = ("utf-32-le", "utf-32-be", "utf-16-le", "utf-16-be", "utf-8")
"""The mark of UTF-32 begins with that of UTF-16, so it comes first."""
SNIFF_BYTES = 4
"""How many leading bytes `detect_encoding` looks at."""
READ_BYTES = 1 << 16

_MARK = "\ufeff"
_PADDING = f" \t\r\n\f\v\0\x1a\xa0\u200b\u3000{_MARK}"
"""Blanks, the NULs of a file that was truncated under its writer, the end mark of DOS, and marks in joined files."""


class NotText(ValueError):
    """Bytes are not valid in their encoding. The message continues a sentence about the file or line."""


def detect_encoding(head: bytes, default: str = "utf-8") -> str:
    """The encoding of a file that begins with `head`. Without a mark, zero bytes around ASCII show a wide encoding."""
    for encoding in ENCODINGS:
        if head.startswith(_MARK.encode(encoding)):
            return encoding
    for encoding in ENCODINGS[:-1] if len(head) >= SNIFF_BYTES else ():
        if all("\t" <= char <= "~" for char in head[:SNIFF_BYTES].decode(encoding, "replace")):
            return encoding
    return default


def decode(data: bytes, encoding: str) -> str:
    """Decode a file or a line, without the marks and blanks around it.

    Raises:
        NotText: it is not in this encoding.
    """
    try:
        return data.decode(encoding, "surrogatepass" if encoding in ENCODINGS else "strict").strip(_PADDING)
    except UnicodeDecodeError as error:
        found = f"byte 0x{data[error.start]:02x} at offset {error.start}"
        raise NotText(f"is not {encoding.upper()} text ({found}): save it as UTF-8") from None


def strip_padding(text: str) -> str:
    """A line without its line end, and without the marks and blanks around it."""
    return text.strip(_PADDING)


def decode_file(data: bytes, default: str = "utf-8") -> str:
    """Like `decode`, for a whole file."""
    return decode(data, detect_encoding(data, default))


def split_lines(data: bytes, encoding: str) -> tuple[list[bytes], bytes]:
    """The whole lines of `data`, each with its LF, CRLF or CR, and the rest. `data` must begin at a character."""
    width = len("\n".encode(encoding))
    lines = []
    start = 0
    for end in _line_end(encoding).finditer(data):
        if end.start() % width == 0:  # else these bytes are parts of two other characters
            lines.append(data[start : end.end()])
            start = end.end()
    return lines, data[start:]


@cache
def _line_end(encoding: str) -> re.Pattern[bytes]:
    return re.compile(b"|".join(re.escape(end.encode(encoding)) for end in ("\n", "\r\r\n", "\r\n", "\r")))


def read_lines(
    read: Callable[[int], bytes], default: str = "utf-8", line_bytes_max: int = sys.maxsize
) -> Iterator[tuple[bytes, str]]:
    """Yield each line of a stream, with its encoding, as soon as it has arrived. The last line needs no line end.

    Raises:
        OSError: the stream cannot be read, or a line has not ended after `line_bytes_max`.
    """
    data = b""
    while len(data) < SNIFF_BYTES and not data.endswith(b"\n") and (more := read(READ_BYTES)):
        data += more
    encoding = detect_encoding(data, default)
    carriage_return = "\r".encode(encoding)
    line_feed = "\n".encode(encoding)
    previous = b""
    begun = bytearray()
    while True:
        lines, rest = split_lines(data, encoding)
        for ending in lines:
            begun += ending
            if begun == line_feed and previous.endswith(carriage_return):
                continue  # one CRLF that came in two reads: it counts as a blank at the start of the next line
            previous = bytes(begun)
            begun.clear()
            yield previous, encoding
        aligned = len(rest) - len(rest) % len(line_feed)
        begun += rest[:aligned]
        check_size(len(begun), line_bytes_max)
        more = read(READ_BYTES)
        data = rest[aligned:] + more
        if not more:
            break
    if begun or data:
        yield bytes(begun) + data, encoding


def find_padding(data: bytes) -> str | None:
    """Name what an editor has added to a line of ASCII. None if it added nothing, or `data` is not such a line."""
    encoding = detect_encoding(data)
    text = data.decode(encoding, "replace")
    content = text.strip(_PADDING + "\ufffd" * (encoding != "utf-8"))  # trimming may have cut the last character
    if not (content.isascii() and content.isprintable()):
        return None
    if encoding != "utf-8":
        return f"is saved as {encoding[:6].upper()}"
    if text.startswith(_MARK):
        return "begins with a byte order mark"
    return "has blanks around its text" if content != text else None
