"""Scoped tokens of the HTTP API: their form, `actonce_<id>_<random>`, and their scopes."""

from __future__ import annotations

import hashlib
import re
import secrets  # noqa: TID251 - a token needs the system's randomness, not the World's
from collections.abc import Collection
from enum import StrEnum

from actonce.core.auth import conversation_tokens
from actonce.core.errors import ConfigError

ID_BYTES = 6
RANDOM_BYTES = 32
HOOK_SCOPE = "hook:"
"""Followed by a webhook's path, the scope that opens that webhook."""

_TOKEN = re.compile(r"actonce_([0-9a-z]{1,32})_[0-9A-Za-z_-]{1,128}")
_BEARER = re.compile(r"[0-9A-Za-z._~+/=-]{1,256}")


class Scope(StrEnum):
    """What a token allows. `ADMIN` includes every other scope, and the others include none."""

    READ = "read"
    SUBMIT = "submit"
    CHAT = "chat"
    """What the end users of all chats may do, and minting and revoking their tokens."""
    ADMIN = "admin"


def new_token() -> str:
    """A token with 256 random bits, so that its digest needs neither salt nor stretching."""
    return f"actonce_{secrets.token_hex(ID_BYTES)}_{secrets.token_hex(RANDOM_BYTES)}"


def token_id(token: str) -> str | None:
    """The public part of a scoped token; None for any other text, such as a token derived from the secret."""
    match = _TOKEN.fullmatch(token)
    return match[1] if match else None


def token_digest(token: str) -> bytes:
    """What the mesh stores in place of a token."""
    return hashlib.sha256(token.encode("utf-8", "surrogatepass")).digest()


def checked_token(token: object, *, what: str = "the token") -> str:
    """A token as a user gave it, without the blanks and line break around it.

    Raises:
        ConfigError: it cannot be a token. The message leaves it out.
    """
    text = token.decode("latin-1") if isinstance(token, bytes) else token
    if not isinstance(text, str):
        raise ConfigError(f"{what} is {type(token).__name__}: give its text")
    text = text.strip()
    if text.startswith(conversation_tokens.PREFIX):
        raise ConfigError(f"{what} is an end user's, for the chat routes: give one from `actonce token create`")
    if not _BEARER.fullmatch(text):
        fault = "holds more than a token" if text else "is empty"
        raise ConfigError(f"{what} {fault}: give the line that `actonce token create` printed")
    return text


def allows(scopes: Collection[str], needed: Collection[str]) -> bool:
    """Whether `scopes` include any of the `needed` ones."""
    return Scope.ADMIN in scopes or any(scope in scopes for scope in needed)
