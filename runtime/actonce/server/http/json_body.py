"""Parses the JSON body of a request."""

from __future__ import annotations

import json
from typing import Any

from actonce.core.settings import INLINE_BYTES_LIMIT


def parse_json(body: bytes) -> Any:
    """Like `json.loads`. Call it in a thread for a large body.

    The C parser holds the interpreter lock until it returns, and with it the heartbeats. So for a large body it calls
    back into Python for each object and number, which lets other threads run.
    """
    if len(body) <= INLINE_BYTES_LIMIT:
        return json.loads(body)
    return json.loads(body, object_hook=_object, parse_int=_integer, parse_float=_float)


def _object(value: dict[str, Any]) -> dict[str, Any]:
    return value


def _integer(text: str) -> int:
    return int(text)


def _float(text: str) -> float:
    return float(text)
