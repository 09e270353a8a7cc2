"""Confines a conversation token. These are the usual values of `Route.reach`, and the check that applies them."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from actonce.server.http.call import Call
from actonce.server.http.responses import Refused


def named_in_path(call: Call, kind: str, conversation: str, **_: object) -> str:
    """For a path with `{kind}/{conversation}`."""
    return f"{kind}/{conversation}"


def turn_in_path(call: Call, task: str, **_: object) -> str | None:
    """For a path with `{task}`."""
    return call.queries.conversation_of_turn(task)


def own_conversation(call: Call, **_: object) -> str | None:
    """For a request that names none. Its handler must answer from `call.caller.grant` alone."""
    return call.caller.grant.conversation if call.caller.grant is not None else None


def check_reach(call: Call, arguments: Mapping[str, Any]) -> None:
    """
    Raises:
        Refused: the request goes beyond the token's conversation. The answer does not depend on what exists there.
    """
    grant = call.caller.grant
    if grant is not None and (call.route.reach is None or call.route.reach(call, **arguments) != grant.conversation):
        raise Refused(403, f"this token opens only the conversation {grant.conversation!r} and its turns")
