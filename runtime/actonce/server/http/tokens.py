"""The body of `POST /tokens`."""

from __future__ import annotations

import math
from collections.abc import Mapping
from typing import Any

from actonce.core.auth.tokens import token_digest, token_id
from actonce.core.durations import advice_for, read_seconds
from actonce.core.errors import PayloadInvalid
from actonce.core.times import LATEST_S, read_time_s
from actonce.features.tokens.service import NewToken

FIELDS = frozenset({"scopes", "name", "expires_in", "expires_at"})


def read_new_token(fields: Any, *, token: str, issuer: str, wall_s: float) -> NewToken:
    """Check the outline of a parsed body. An unknown field is refused: a misspelt expiry must not mean none.

    Raises:
        PayloadInvalid: the body is not usable.
    """
    key = token_id(token)
    assert key is not None
    match fields:
        case {"scopes": list(scopes)} if fields.keys() <= FIELDS and all(isinstance(scope, str) for scope in scopes):
            name = fields.get("name")
            if isinstance(name, str | None):
                return NewToken(
                    id=key,
                    digest=token_digest(token),
                    name=name or "",
                    scopes=scopes,
                    issuer=issuer,
                    expires_ms=_expires_ms(fields, wall_s),
                )
    raise PayloadInvalid(
        'the body is {"scopes": [text, ...], "name": text or absent, "expires_in": a duration or absent, '
        '"expires_at": a time or absent}'
    )


def _expires_ms(fields: Mapping[str, Any], wall_s: float) -> int:
    duration = fields.get("expires_in")
    time = fields.get("expires_at")
    if duration is None and time is None:
        return 0
    if duration is not None and time is not None:
        raise PayloadInvalid("give expires_in or expires_at, not both")
    if duration is not None:
        seconds = read_seconds(duration)
        if not seconds:
            raise PayloadInvalid(f"expires_in is not a duration above zero: {advice_for(duration)}")
        return math.ceil(min(wall_s + seconds, LATEST_S) * 1000)
    try:
        return max(1, math.ceil(read_time_s(time) * 1000))  # 0 would mean never
    except ValueError as error:
        raise PayloadInvalid(f"the expiry is not a time: {error}") from None
