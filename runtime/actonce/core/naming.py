"""Names, durations and secrets, as users write them."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import TypeAlias, TypeGuard, overload
from uuid import UUID  # noqa: TID251 - names the type UUID, and makes none

from actonce.core.durations import Duration as Duration
from actonce.core.durations import advice_for, read_seconds
from actonce.core.errors import ConfigError, PayloadInvalid
from actonce.core.settings import KEY_BYTES_MAX

Key: TypeAlias = str | int | UUID

_NAME = re.compile(r"[a-z0-9][a-z0-9._-]{0,63}")
_NOT_IN_KEYS = re.compile(r"[\x00-\x1f\x7f-\x9f\u2028\u2029\ud800-\udfff]")
"""Control characters, line breaks and lone surrogates. `str.isprintable` also refuses joiners, most kinds of space, and
emoji that are newer than the interpreter."""


def check_name(what: str, name: object) -> None:
    """Names of agents, replicas, kinds and sinks share one form."""
    if not isinstance(name, str) or not _NAME.fullmatch(name):
        raise ConfigError(
            f"{name!r} cannot name {what}: use 1 to 64 of a-z, 0-9, '.', '_', '-', starting with a letter or digit"
        )


def is_key_text(text: object) -> TypeGuard[str]:
    """Whether this is text of at least one character, in any script, without control characters."""
    return isinstance(text, str) and text != "" and _NOT_IN_KEYS.search(text) is None


def as_text(key: object) -> object:
    """An integer or a UUID as the text that it stands for in a key; anything else as it is."""
    if isinstance(key, int) and not isinstance(key, bool):
        # `str` refuses a huge integer, whose hexadecimal form is too long for any key as well.
        return str(int(key)) if key.bit_length() < 10_000 else hex(key)
    return str(key) if isinstance(key, UUID) else key


def key_text(key: object) -> str:
    """The text of a key. 7 and "7" are one key, and so are a UUID and its `str`.

    Raises:
        PayloadInvalid: it is no key, or is too long.
    """
    text = as_text(key)
    if not is_key_text(text):
        raise PayloadInvalid(f"key {key!r}: a key is an integer, a UUID, or printable text of at least one character")
    size = len(text.encode())
    if size > KEY_BYTES_MAX:
        raise PayloadInvalid(f"a key of {size} bytes; the limit is {KEY_BYTES_MAX} bytes")
    return text


def parse_duration_s(value: Duration, *, name: str = "", allow_zero: bool = False) -> float:
    """The seconds of a duration, such as 30, "1h30m", "PT5M" or a timedelta. `name` is the argument's, for the error.

    Raises:
        ConfigError: it is not a finite duration above zero.
    """
    seconds = read_seconds(value)
    if seconds is None or not (seconds or allow_zero):
        given = f"{name}={value!r}" if name else repr(value)
        raise ConfigError(f"{given} is not a duration: {advice_for(value)}")
    return seconds


@overload
def as_seconds(value: Duration, *, name: str) -> float: ...


@overload
def as_seconds(value: None, *, name: str) -> None: ...


def as_seconds(value: Duration | None, *, name: str) -> float | None:
    """Like `parse_duration_s`, for arguments whose names end in `_s`. None and all numbers, even `math.inf`, pass."""
    if value is None or isinstance(value, int | float):
        return value
    return parse_duration_s(value, name=name, allow_zero=True)


def trim_secret(secret: bytes) -> bytes:
    """Strip the trailing line break that `openssl rand -hex` or an editor leaves in a secret file."""
    return secret.rstrip(b"\r\n")


def names(given: Iterable[str]) -> list[str]:
    """Return a list of names. A single text counts as one name, and not as its letters."""
    return [given] if isinstance(given, str) else list(given)
