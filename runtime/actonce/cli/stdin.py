"""Reads standard input as UTF-8 text, whatever the locale is."""

from __future__ import annotations

import sys
from collections.abc import Iterator

from actonce.cli.failure import Failure
from actonce.core.settings import INPUT_BYTES_MAX
from actonce.core.text_files import NotText, decode, read_lines, strip_padding
from actonce_transports.files import read_stream


def read_stdin() -> str:
    """All of it, without the blanks around it."""
    try:
        return strip_padding(decode(read_stream(sys.stdin.buffer, INPUT_BYTES_MAX)))
    except OSError as error:
        raise Failure(f"standard input cannot be read: {error.strerror}") from None
    except NotText as error:
        raise Failure(f"standard input {error}") from None


def stdin_lines() -> Iterator[str]:
    """Each line as soon as it has arrived, without the blanks around it."""
    number = 1
    try:
        for line in read_lines(sys.stdin.buffer, INPUT_BYTES_MAX):
            yield strip_padding(decode(line))
            number += 1
    except OSError as error:
        raise Failure(f"stopped at line {number}: {error.strerror}") from None
    except NotText as error:
        raise Failure(f"stopped at line {number}: it {error}") from None
