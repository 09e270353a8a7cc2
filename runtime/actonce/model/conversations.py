"""Conversation ids, and which conversation a submission belongs to."""

from __future__ import annotations

import inspect
from collections.abc import Callable
from typing import Any, TypeAlias

from actonce.core.durations import Duration
from actonce.core.errors import ConfigError, PayloadInvalid, told
from actonce.core.naming import Key, key_text, parse_duration_s
from actonce.core.values.annotations import signature

KeyFunction: TypeAlias = Callable[[Any], Key]

NOT_LOCAL = "one replica owns all turns of a conversation, wherever they arrive: use placement='spread' or 'primary'"
ERROR_CHARS_MAX = 300
QUIET_S_MAX = 60.0


def check_key_function(function: object, *, option: str = "conversation") -> None:
    """
    Raises:
        ConfigError: it is neither None nor a sync function of one argument.
    """
    if function is None:
        return
    example = "a sync function of the payload, such as lambda message: message['chat']"
    if not callable(function) or inspect.iscoroutinefunction(function):
        raise ConfigError(f"{option}={function!r}: use {example}")
    try:
        signature(function).bind(None)
    except TypeError as error:
        raise ConfigError(f"{option}={function!r}: {error}; use {example}") from None
    except ValueError, NameError, AttributeError:
        pass  # a builtin such as `str` has no signature


def conversation_id(kind: str, key: object) -> str:
    """The id of a conversation. It has the form of a task id, in a name space of its own.

    Raises:
        PayloadInvalid: the key is invalid.
    """
    try:
        return f"{kind}/{key_text(key)}"
    except PayloadInvalid as error:
        raise PayloadInvalid(f"the conversation of a {kind!r} task: {error}") from None


def split_conversation(conversation: str) -> tuple[str, str]:
    """The kind and the key in a conversation's id."""
    kind, _, key = conversation.partition("/")
    return kind, key


def call_key_function(kind: str, function: KeyFunction, payload: object) -> str:
    """The id of the conversation that the function names for this payload.

    Raises:
        PayloadInvalid: the function raised, or returned no valid key.
    """
    return conversation_id(kind, call_payload_function("conversation", kind, function, payload))


def call_payload_function(what: str, kind: str, function: Callable[[Any], object], payload: object) -> object:
    """
    Raises:
        PayloadInvalid: the function raised, or is async.
    """
    try:
        answer = function(payload)
    except (Exception, SystemExit) as error:
        raise PayloadInvalid(f"the {what} function of {kind!r} raised {told(error)[:ERROR_CHARS_MAX]}") from error
    if inspect.iscoroutine(answer):
        answer.close()
        raise PayloadInvalid(f"the {what} function of {kind!r} returned a coroutine: it must be sync")
    return answer


def read_quiet_s(option: str, quiet: Duration) -> float:
    """How long a turn waits for further messages.

    Raises:
        ConfigError: it is no duration, or too long for a wait that holds a worker slot.
    """
    quiet_s = parse_duration_s(quiet, allow_zero=True)
    if quiet_s > QUIET_S_MAX:
        raise ConfigError(f"{option}={quiet!r}: use at most {QUIET_S_MAX:g} s; ctx.sleep can wait for longer")
    return quiet_s
