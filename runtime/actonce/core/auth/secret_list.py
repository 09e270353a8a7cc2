"""The content of a secret file: one secret, or a list of them while the secret is rotated.

A file without the header is one secret, line breaks and all. It is never decoded, so it may hold any bytes.
"""

from __future__ import annotations

import codecs

from actonce.core.errors import ConfigError
from actonce.core.naming import trim_secret
from actonce.core.text_files import without_wide_bytes
from actonce_transports.limits import SECRETS_MAX

HEADER = b"# actonce secrets"
HEX = b"hex:"
"""Starts a secret that cannot be written as a line."""


def is_secret_list(content: bytes) -> bool:
    """Whether it starts with the header. That includes a list in UTF-16, which must not pass for one long secret."""
    return _has_header(without_wide_bytes(content))


def parse_secrets(content: bytes, *, what: str = "the secret") -> tuple[bytes, ...]:
    """The distinct secrets, in order.

    Raises:
        ConfigError: there is none, or the list is malformed. The message quotes no secret.
    """
    if not is_secret_list(content):
        if not trim_secret(content):
            raise ConfigError(f"{what} is empty")
        return (trim_secret(content),)
    if not _has_header(content):
        raise ConfigError(f"{what} is a list, but is not UTF-8 text: save it as UTF-8")
    lines = enumerate(_lines(content)[1:], start=2)
    found = [_read_line(line, f"{what}, line {number}") for number, line in lines if line and line[:1] != b"#"]
    secrets = tuple(dict.fromkeys(found))
    if not 1 <= len(secrets) <= SECRETS_MAX:
        raise ConfigError(f"{what} lists {len(secrets)} secrets: give 1 to {SECRETS_MAX}, one on each line")
    return secrets


def _has_header(content: bytes) -> bool:
    return [line.lower() for line in _lines(content)[:1]] == [HEADER]


def _lines(content: bytes) -> list[bytes]:
    return [line.strip() for line in content.removeprefix(codecs.BOM_UTF8).splitlines()]


def _read_line(line: bytes, where: str) -> bytes:
    if not line.startswith(HEX):
        return line
    try:
        secret = trim_secret(bytes.fromhex(line.removeprefix(HEX).decode("ascii")))
    except ValueError:
        secret = b""
    if not secret:
        raise ConfigError(f"{where}: hex: needs the bytes of a secret, as pairs of hexadecimal digits")
    return secret
