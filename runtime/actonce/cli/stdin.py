"""Reads standard input in whichever Unicode encoding a shell or an editor gave it; else in that of the locale."""

from __future__ import annotations

import codecs
import sys
from collections.abc import Iterator
from io import BufferedIOBase
from typing import cast

from actonce.cli.failure import Failure
from actonce.core.settings import INPUT_BYTES_MAX
from actonce.core.text_files import NotText, decode, decode_file, read_lines
from actonce_transports.files import read_stream


def read_stdin() -> str:
    """All of it, without the blanks around it."""
    try:
        return decode_file(read_stream(sys.stdin.buffer, INPUT_BYTES_MAX), _locale_encoding())
    except OSError as error:
        raise Failure(f"standard input cannot be read: {error.strerror}") from None
    except NotText as error:
        raise Failure(f"standard input {error}") from None


def stdin_lines() -> Iterator[str]:
    """Each line as soon as it has arrived, without the blanks around it."""
    read = cast(BufferedIOBase, sys.stdin.buffer).read1
    number = 1
    try:
        for line, encoding in read_lines(read, _locale_encoding(), INPUT_BYTES_MAX):
            yield decode(line, encoding)
            number += 1
    except OSError as error:
        raise Failure(f"stopped at line {number}: {error.strerror}") from None
    except NotText as error:
        raise Failure(f"stopped at line {number}: it {error}") from None


def _locale_encoding() -> str:
    name = codecs.lookup(sys.stdin.encoding).name
    return "utf-8" if name == "ascii" else name
