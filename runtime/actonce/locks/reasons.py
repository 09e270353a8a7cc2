"""Short descriptions of connection errors."""

from __future__ import annotations

import errno
import os
import re
import ssl

_ERRNO = re.compile(r"\[Errno (-?\d+)\]")


def describe_cause(error: BaseException) -> str:
    """Describe an error by the OS error anywhere in its chain of causes, such as `connection refused`."""
    cause: BaseException | None = error
    while cause is not None:
        if isinstance(cause, ssl.SSLError):
            return str(cause)  # its number is one of OpenSSL
        number = cause.errno if isinstance(cause, OSError) and cause.errno is not None else None
        if number is None and (found := _ERRNO.search(str(cause))):
            number = int(found[1])
        if number is not None and number in errno.errorcode:
            return os.strerror(number).lower()
        cause = cause.__cause__ or cause.__context__
    return str(error).strip() or type(error).__name__
