"""Warnings about a weak secret, and about a credential file that other users can open."""

from __future__ import annotations

import shlex
import stat
from pathlib import Path

SECRET_BYTES_MIN = 32


def short_secret_warning(secret: bytes) -> str | None:
    """None if the secret is long enough. One recorded token or handshake lets anybody test guesses offline."""
    if len(secret) >= SECRET_BYTES_MIN:
        return None
    return (
        f"the secret has fewer than {SECRET_BYTES_MIN} bytes and may be guessed: create one with `openssl rand -hex 32`"
    )


def exposed_file_warning(file: Path | None, *, what: str) -> str | None:
    """None unless the mode of this regular file lets every user read it. A group is a deliberate choice."""
    if file is None:
        return None
    try:
        mode = file.stat().st_mode
    except OSError:
        return None
    if not (stat.S_ISREG(mode) and mode & stat.S_IROTH):
        return None
    return f"the {what} file {file} is world-readable: run `chmod 600 {shlex.quote(str(file))}`"
