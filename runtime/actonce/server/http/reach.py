"""Confines a conversation token: the usual values of `Route.reach`, their check, and the errors that it may see."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any

from actonce.core import errors
from actonce.core.http_protocol import ERROR_HEADER
from actonce.server.http.allowances import TOKEN_MESSAGES, TOKEN_STREAMS
from actonce.server.http.call import Call
from actonce.server.http.responses import Refused, json_response
from actonce.tasks.turn_limits import QUEUED_TURNS
from actonce_transports import HttpResponse

ABOUT_THE_REQUEST = frozenset(
    error.__name__
    for error in (
        errors.KeyReused,
        errors.NoSuchTask,
        errors.PayloadInvalid,
        errors.PayloadTooLarge,
        errors.UnknownKind,
        errors.WrongState,
    )
)
"""Other errors describe the mesh: its load, its disks, or the addresses of its members."""
OWN_LIMITS = (QUEUED_TURNS, TOKEN_MESSAGES, TOKEN_STREAMS)
UNAVAILABLE = "the agent cannot take this request here and now: try again later"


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


def check_chat_turn(call: Call, task: str) -> None:
    """
    Raises:
        Refused: the caller has only an end user's rights, and the task is no turn of a chat.
    """
    if call.is_end_user and (turn_in_path(call, task) or "").partition("/")[0] not in call.queries.chats():
        raise Refused(403, "this token opens only the turns of chats")


def for_end_user(response: HttpResponse) -> HttpResponse:
    """The response, without the message of an error that is meant for operators."""
    error = response.headers.get(ERROR_HEADER)
    if error is None or error in ABOUT_THE_REQUEST:
        return response
    body = json.loads(response.body)
    if body.get("limit") in OWN_LIMITS:
        return response
    return json_response(response.status, body | {"error": UNAVAILABLE}, response.headers)
