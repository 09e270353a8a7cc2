"""What a replica's HTTP API and its clients must agree on."""

from __future__ import annotations

import hashlib
import hmac
from typing import Any

JSON = "application/json"
MSGPACK = "application/msgpack"
"""Carries bytes unchanged."""

ERROR_HEADER = "actonce-error"
"""The name of the error's class, where a refusal has one."""
DAMAGED_HEADER = "actonce-damaged-rows"
"""Set while the archive has damaged rows, which a listing omits."""
REPLICA_HEADER = "actonce-replica"
"""With an accepted task and with a stream: the name of the replica that answers."""
OWNER_HEADER = "actonce-owner"
"""With an accepted task: the name of the replica that will probably run it."""
SLOT_HEADER = "actonce-slot"
"""In a cell: the hash slot of the request's task or conversation."""
LAYOUT_HEADER = "actonce-layout"
"""In a cell: the version of its layout, as EPOCH.REVISION."""
VERSION_HEADER = "actonce-version"
"""In a call from one cell to another: the highest mesh version that the caller speaks. Release 0.9.0 sends none."""

WHERE_HEADER = "actonce-where"
"""In a cell's answer to a listing with the filter `where`. A cell of release 0.9.0 refuses an answer without it."""

HEALTH_PATHS = ("/healthz", "/readyz")
"""They need neither a token nor TLS."""

ROWS_MAX = 10_000
"""The most rows in one page of a listing."""

CONFIRM_S = 10.0
"""Default time to wait for the confirmations of an emergency stop."""
CONFIRM_S_MAX = 60.0

NO_KEY = "it may yet be done; without a key, submitting it again makes another task"
"""Why a submission that was not confirmed in time is not simply to be repeated."""


def http_token(secret: bytes) -> str:
    """The bearer token of a mesh, derived from its secret."""
    return hmac.digest(secret, b"actonce http", hashlib.sha256).hex()


def hook_token(secret: bytes, path: str) -> str:
    """The bearer token that opens one webhook, and nothing else: for senders that need not be trusted further."""
    return hmac.digest(secret, b"actonce hook " + path.encode(), hashlib.sha256).hex()


def join_pages(first: dict[str, Any], second: dict[str, Any]) -> dict[str, Any]:
    """Two consecutive pages of a collection in memory as one."""
    is_list = isinstance(first["value"], list)
    return {
        **second,
        "value": first["value"] + second["value"] if is_list else first["value"] | second["value"],
        "sources": first["sources"] | second["sources"],
        "conflicts": first["conflicts"] + second["conflicts"],
    }
