"""The listing of tokens. It never shows a digest, with which a server could pose as a replica to the token's holder."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import TypedDict

from actonce.core.times import LATEST_S
from actonce.features.tokens.service import token_state
from actonce_crdt import Token


class TokenRow(TypedDict):
    """One token in `actonce token list`."""

    id: str
    name: str
    scopes: list[str]
    state: str
    created: str
    created_by: str | None
    expires: str | None


def token_row(token: Token, wall_s: float) -> TokenRow:
    """What may be shown of a token."""
    return TokenRow(
        id=token.key,
        name=token.name,
        scopes=list(token.scopes),
        state=token_state(token, wall_s).value,
        created=iso_time(token.created_ms),
        created_by=token.issuer or None,
        expires=iso_time(token.expires_ms) if token.expires_ms else None,
    )


def iso_time(unix_ms: int) -> str:
    """In UTC, to the second."""
    return datetime.fromtimestamp(min(unix_ms // 1000, LATEST_S), UTC).isoformat().replace("+00:00", "Z")
