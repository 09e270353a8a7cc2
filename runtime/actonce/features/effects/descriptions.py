"""Describes the arguments of an effect for operators and failure hooks, without their credentials. Pure.

The description is the body of the effect's intent. It never reaches the function, which gets its arguments from the
current run, and a replay compares digests of the real arguments. So hiding a value changes neither.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable
from typing import Any

from actonce.core.errors import PayloadInvalid, PayloadTooLarge, storable
from actonce.core.values.payloads import pack_payload
from actonce.features.steps.inputs import HIDDEN, is_credential
from actonce_crdt import unpack_value

ARGUMENT_BYTES_MAX = 1024
ARGUMENTS_MAX = 12
"""An intent describes this many positional arguments and as many keywords, each in up to `ARGUMENT_BYTES_MAX`."""


def describe_call(fn: Callable[..., Any], args: tuple[Any, ...], kwargs: dict[str, Any]) -> bytes:
    """The body of the intent: enough of the arguments for an operator to recognise the call."""
    names = dict(enumerate(_positional_names(fn))) if args else {}
    keywords = list(kwargs.items())[:ARGUMENTS_MAX]
    body = {
        "args": [_shown(names.get(index, ""), value) for index, value in enumerate(args[:ARGUMENTS_MAX])],
        "kwargs": {name: _shown(name, value) for name, value in keywords},
    }
    return pack_payload("the arguments", body)


def _positional_names(fn: Callable[..., Any]) -> list[str]:
    try:
        parameters = inspect.signature(fn).parameters.values()
    except TypeError, ValueError, NameError:  # as for some builtins
        return []
    return [one.name for one in parameters if one.kind in (one.POSITIONAL_ONLY, one.POSITIONAL_OR_KEYWORD)]


def _shown(name: str, value: object) -> object:
    """Return the value if it can be stored and is small. Otherwise return the start of its text, or its type."""
    if is_credential(name, value):
        return HIDDEN
    try:
        packed = pack_payload("the argument", [[value]])  # as deep as in the body
    except PayloadInvalid, PayloadTooLarge:
        return f"<{type(value).__name__}>"
    if len(packed) <= ARGUMENT_BYTES_MAX:
        wrapped: Any = unpack_value(packed)
        return _without_credentials(name, wrapped[0][0])
    if isinstance(value, str):
        masked = storable(value[:ARGUMENT_BYTES_MAX])  # before the cut, which could leave half of a key
        return masked[: ARGUMENT_BYTES_MAX // 4] + "..."
    return f"<large {type(value).__name__}>"


def _without_credentials(name: str, plain: object) -> object:
    if is_credential(name, plain):
        return HIDDEN
    match plain:
        case str():
            return storable(plain)
        case dict():
            return {key: _without_credentials(str(key), value) for key, value in plain.items()}
        case list() if name == "headers":  # which may be given as pairs
            return [_without_header_credential(item) for item in plain]
        case list():
            return [_without_credentials("", item) for item in plain]
    return plain


def _without_header_credential(header: object) -> object:
    match header:
        case [str(name), value]:
            return [name, _without_credentials(name, value)]
    return _without_credentials("", header)
