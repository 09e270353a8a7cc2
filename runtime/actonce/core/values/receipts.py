"""Results of effects that have no plain form: those that are unknown, and the objects of a service's client.

An object such as stripe's `PaymentIntent` holds its client, and so an API key. Only what its `to_dict()` returns is
stored. No class is rebuilt: the first run and every replay get the same `Fields`.
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from typing import Any

from actonce.core.errors import CallInvalid, PayloadInvalid, told
from actonce.core.values.annotations import is_model
from actonce.core.values.exact.leaves import EnumNeedsType
from actonce.core.values.exact.notes import (
    Additions,
    Named,
    TypeNotes,
    pack_type_notes,
    unpack_type_notes,
    without_additions,
)
from actonce.core.values.payloads import PACKED_NONE, pack_payload
from actonce.core.values.typed import Packed, unpack_typed
from actonce.core.values.unknown import UnknownResult
from actonce_crdt import add_type_notes, has_type_notes, type_notes_of, unpack_value, without_type_notes

FIELDS_NOTE = pack_type_notes(TypeNotes([], Named("Fields")))
"""Marks a stored value whose dicts are read as `Fields`."""

UNSTORABLE = add_type_notes(PACKED_NONE, pack_type_notes(TypeNotes([], Named("Unstorable"))))
"""The receipt of an effect whose result cannot be stored."""
UNSUPPLIED = add_type_notes(PACKED_NONE, pack_type_notes(TypeNotes([], Named("Unsupplied"))))
"""Stands for the receipt of an effect that an operator has confirmed without a result."""
NOT_STORED = "effect %s is done, but its result is unknown, and raises if it is used: %s; return an id, or plain data"

_WHY_UNKNOWN = {
    UNSTORABLE: "It cannot be stored: let the function check the response, and return an id or plain data",
    UNSUPPLIED: "An operator has given none: run `actonce doubts resolve` with --posted --result JSON, and retry",
}


class Fields(dict[Any, Any]):
    """A dict whose items can also be read as attributes."""

    __slots__ = ()

    def __getattr__(self, name: str) -> Any:
        if name not in self:
            raise AttributeError(f"the effect's stored result has no field {name!r}, and no methods of its class")
        return self[name]


def check_no_coroutine(result: object) -> None:
    """Raise `CallInvalid` if a function's result, or one of its items, is a coroutine.

    Any other result that cannot be stored counts as done. But `return client.post(...)` of an async client has sent
    nothing. The error is no refusal either, since `return response.json()` may lack its `await` after the request.
    """
    items = result.values() if isinstance(result, dict) else result if isinstance(result, list | tuple) else [result]
    coroutines = [item for item in items if isinstance(item, Coroutine)]
    for coroutine in coroutines:
        coroutine.close()
    if coroutines:
        name = getattr(coroutines[0], "__qualname__", type(coroutines[0]).__name__)
        raise CallInvalid(f"the function has returned a coroutine of `{name}`, which has not run: add `await`")


def pack_objects(receipt: object, *, is_legacy: bool) -> Packed:
    """Pack a result that has no plain form, with each object in it replaced by its `to_dict()`.

    Args:
        is_legacy: release 0.9.0 may read it, and would not recognise `FIELDS_NOTE` with leaves in it.

    Raises:
        PayloadInvalid, PayloadTooLarge: it cannot be stored in that form either.
    """
    try:
        plain = _to_dicts(receipt)
    except Exception as error:  # `to_dict` is the client's code
        raise PayloadInvalid(f"the receipt cannot be stored: {told(error)}") from None
    packed = pack_payload("the receipt", plain, with_leaves=not is_legacy)
    additions = unpack_type_notes(type_notes_of(packed)).additions if has_type_notes(packed) else Additions()
    return Packed(
        add_type_notes(without_type_notes(packed), pack_type_notes(TypeNotes([], Named("Fields"), additions=additions)))
    )


def is_unknown(packed: bytes) -> bool:
    """Whether this receipt stands for a result that nobody has."""
    return packed in (UNSTORABLE, UNSUPPLIED)


def is_declared_none(packed: bytes, function: Callable[..., Any]) -> bool:
    """Whether an operator has supplied no result for a function that is annotated to have none."""
    return packed == UNSUPPLIED and getattr(function, "__annotations__", {}).get("return", ...) in (None, "None")


def unpack_receipt(packed: bytes, annotation: Any, *, what: str, is_legacy: bool = False) -> Any:
    """Unpack a result as `unpack_typed` does. The dicts that `pack_objects` has stored become `Fields`."""
    if is_unknown(packed) and annotation is not Packed:  # `Packed` is passed on to a worker process
        return UnknownResult(f"{what} is unknown, although the side effect has happened. {_WHY_UNKNOWN[packed]}")
    try:
        value = unpack_typed(packed, annotation, what=what, is_legacy=is_legacy)
    except PayloadInvalid as error:
        if not isinstance(error.__cause__, EnumNeedsType):
            raise
        # A handler may well ignore the result, and a model needs only its plain form.
        return UnknownResult(f"the side effect has happened, but {error}", unpack_value(packed))
    return _to_fields(value) if without_additions(type_notes_of(packed)) == FIELDS_NOTE else value


def _to_dicts(value: Any) -> Any:
    if hasattr(type(value), "to_dict") and not is_model(type(value)):
        value = value.to_dict()
    if isinstance(value, dict):
        return {key: _to_dicts(item) for key, item in value.items()}
    if isinstance(value, list | tuple):
        return [_to_dicts(item) for item in value]
    return value


def _to_fields(value: Any) -> Any:
    if isinstance(value, dict):
        return Fields({key: _to_fields(item) for key, item in value.items()})
    if isinstance(value, list):
        return [_to_fields(item) for item in value]
    return value
