"""Reads a file or a stream whole, up to a limit, so that a wrong or endless input cannot exhaust memory.

The runtime also uses these functions, for the files that a user names.
"""

import errno
import os
from typing import BinaryIO

from .limits import FILE_BYTES_MAX

__all__ = ["check_size", "read_file", "read_stream"]

CHUNK_BYTES = 1 << 20


def check_size(size: int, bytes_max: int) -> None:
    """Raise an `OSError` whose `strerror` names the limit, if an input of this size exceeds it."""
    if size > bytes_max:
        raise OSError(errno.EFBIG, f"it exceeds the limit of {bytes_max >> 20} MiB")


def read_file(path: str | os.PathLike[str], bytes_max: int = FILE_BYTES_MAX) -> bytes:
    """Return the content of a file, which may be a pipe or a device. Raises as `read_stream` does."""
    with open(path, "rb") as file:
        check_size(os.fstat(file.fileno()).st_size, bytes_max)
        return read_stream(file, bytes_max)


def read_stream(stream: BinaryIO, bytes_max: int = FILE_BYTES_MAX) -> bytes:
    """Return the rest of a buffered stream.

    Raises:
        OSError: it cannot be read, or exceeds `bytes_max`.
    """
    data = bytearray()
    while True:
        chunk = stream.read(CHUNK_BYTES)
        data += chunk
        check_size(len(data), bytes_max)
        if len(chunk) < CHUNK_BYTES:  # at a terminal, another read would wait for a second Ctrl-D
            return bytes(data)
