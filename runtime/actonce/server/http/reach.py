"""Confines an end user's token: the usual values of `Route.reach`, their check, and the errors that it may see."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any

from actonce.core import errors
from actonce.core.auth.tokens import Scope, allows
from actonce.core.http_protocol import ERROR_HEADER
from actonce.core.user_keys import owner_of
from actonce.server.http.allowances import TOKEN_BYTES, TOKEN_MESSAGES, TOKEN_STREAMS, TOKEN_UPLOADS
from actonce.server.http.call import Call
from actonce.server.http.responses import Refused, json_response
from actonce.tasks.turns.limits import QUEUED_TURNS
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
OWN_LIMITS = (QUEUED_TURNS, TOKEN_BYTES, TOKEN_MESSAGES, TOKEN_STREAMS, TOKEN_UPLOADS)
UNAVAILABLE = "the agent cannot take this request here and now: try again later"


def named_chat(call: Call, kind: str, name: str) -> str:
    """For a request whose handler passes this name to `Conversation`, where a user can name only their own chats."""
    grant = call.caller.grant
    return f"{kind}/{grant.key if grant is not None and grant.user else name}"


def named_in_path(call: Call, kind: str, conversation: str, **_: object) -> str:
    """For a path with `{kind}/{conversation}`."""
    return named_chat(call, kind, conversation)


def default_name(call: Call) -> str:
    """The conversation of a request that names none: that of a conversation token, or else ""."""
    grant = call.caller.grant
    return grant.key if grant is not None and not grant.user else ""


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
    reach = call.route.reach or call.route.managed_reach
    if grant is None or (reach is not None and grant.opens(reach(call, **arguments) or "")):
        return
    if grant.user:
        raise Refused(403, f"this token opens only the {grant.kind!r} chats of {grant.user!r} and their turns")
    raise Refused(403, f"this token opens only the conversation {grant.conversation!r} and its turns")


def check_owner(call: Call, conversation: str) -> None:
    """A backend may pass on the ids that its pages send, and one of them may be the key of a user's chat.

    Raises:
        Refused: it is a user's chat, and the caller is neither that user nor may read everything.
    """
    grant = call.caller.grant
    if not owner_of(conversation) or (grant is not None and grant.opens(conversation)):
        return
    if not allows(call.caller.scopes, (Scope.READ,)):
        raise Refused(403, "this is a user's chat: open it with a token of that user")


def check_chat_turn(call: Call, task: str) -> None:
    """
    Raises:
        Refused: the caller has only an end user's rights, and the task is no turn of a chat.
    """
    if call.is_end_user:
        call.require_code()
        conversation = turn_in_path(call, task) or ""
        if conversation.partition("/")[0] not in call.queries.chats():
            raise Refused(403, "this token opens only the turns of chats")
        check_owner(call, conversation)


def for_end_user(response: HttpResponse) -> HttpResponse:
    """The response, without the message of an error that is meant for operators."""
    error = response.headers.get(ERROR_HEADER)
    if error is None or error in ABOUT_THE_REQUEST:
        return response
    body = json.loads(response.body)
    if body.get("limit") in OWN_LIMITS:
        return response
    return json_response(response.status, body | {"error": UNAVAILABLE}, response.headers)
