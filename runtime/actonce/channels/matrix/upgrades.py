"""An upgrade replaces a room by a new one. Anyone can name a room as either, so both must name each other."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import httpx

from actonce.channels.matrix.homeserver import Homeserver, MatrixError, is_id, part
from actonce.channels.matrix.rooms import CREATE, TOMBSTONE, part_of

UPGRADES_MAX = 20
"""Of one room, since a chain might be a loop."""


async def predecessor(server: Homeserver, room: str, timeout_s: float) -> str | None:
    """The room that this one claims to replace. Raises MatrixError."""
    return predecessor_in(await _state(server, room, CREATE, timeout_s))


def predecessor_in(creation: Mapping[str, Any]) -> str | None:
    room = part_of(creation, "predecessor").get("room_id")
    return room if is_id(room, "!") else None


async def successors(server: Homeserver, room: str, timeout_s: float) -> list[str]:
    """The rooms that have replaced this one and that the account can read, the newest last. Raises MatrixError."""
    found: list[str] = []
    while len(found) < UPGRADES_MAX:
        new = (await _state(server, room, TOMBSTONE, timeout_s)).get("replacement_room", "")
        if not is_id(new, "!") or await predecessor(server, new, timeout_s) != room:
            break
        found.append(new)
        room = new
    return found


async def _state(server: Homeserver, room: str, kind: str, timeout_s: float) -> Mapping[str, Any]:
    try:
        return await server.get(f"/rooms/{part(room)}/state/{kind}", {}, timeout_s)
    except MatrixError as error:
        if error.status in (httpx.codes.FORBIDDEN, httpx.codes.NOT_FOUND):
            return {}
        raise
