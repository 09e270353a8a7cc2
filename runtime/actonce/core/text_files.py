"""Reads text as editors and shells save it: UTF-8, with or without a byte order mark, and with any line ends.

Text in any other encoding is refused, and never guessed.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Iterator
from typing import BinaryIO

from actonce_transports.files import check_size

_LINE_END = re.compile(rb"\n|\r\r\n|\r\n|\r")
"""A CRLF that was converted twice is one line end. The keys of tasks depend on that, so `splitlines` will not do."""
_PADDING = " \t\r\n\f\v\0\x1a\xa0\u200b\u3000\ufeff"
"""Blanks, the NULs of a file that was truncated under its writer, the end mark of DOS, and marks in joined files."""


class NotText(ValueError):
    """Bytes are not UTF-8 text. The message continues a sentence about the file or line."""

    def __init__(self, data: bytes, offset: int) -> None:
        super().__init__(f"is not UTF-8 text (byte 0x{data[offset]:02x} at offset {offset}): save it as UTF-8")


def decode(data: bytes) -> str:
    """Decode a file or a line.

    Raises:
        NotText: it is not UTF-8 text.
    """
    try:
        text = data.decode("utf-8-sig")
    except UnicodeDecodeError as error:
        raise NotText(error.object, error.start) from None
    if "\0" in text:  # UTF-16 without a mark passes for UTF-8
        raise NotText(data, data.index(b"\0"))
    return text


def strip_padding(text: str) -> str:
    """A line without its line end, and without the marks and blanks around it."""
    return text.strip(_PADDING)


def without_wide_bytes(data: bytes) -> bytes:
    """Drop the bytes that UTF-16 and UTF-32 add to ASCII. This serves to word an error, and never to read a value."""
    return data.translate(None, b"\0\xfe\xff")


def split_lines(data: bytes) -> tuple[list[bytes], bytes]:
    """The whole lines of `data`, each with its LF, CRLF or CR, and the rest."""
    lines = []
    start = 0
    for end in _LINE_END.finditer(data):
        lines.append(data[start : end.end()])
        start = end.end()
    return lines, data[start:]


def read_lines(stream: BinaryIO, bytes_max: int = sys.maxsize - 1) -> Iterator[bytes]:
    """Yield the lines of a stream whenever a line feed has arrived. The last line needs no line end.

    Raises:
        OSError: the stream cannot be read, or has no line feed within `bytes_max`.
    """
    while data := stream.readline(bytes_max + 1):
        check_size(len(data), bytes_max)
        lines, rest = split_lines(data)
        yield from lines
        if rest:
            yield rest
