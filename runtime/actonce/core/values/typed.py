"""Typed values: which type a function asks for, and a stored value as that type.

Python ignores annotations, so many a working program has wrong ones. Only an annotation with a model in it (a
dataclass, a pydantic model or a msgspec struct) is therefore enforced. See `Treatment`.
"""

from __future__ import annotations

import base64
import inspect
import logging
from collections import abc
from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum, IntEnum
from functools import partial
from typing import Any, get_args, get_origin

from actonce.core.errors import PayloadInvalid
from actonce.core.values.annotations import (
    Scope,
    Unresolved,
    bare,
    is_model,
    is_union,
    local_scope,
    resolve,
    signature,
    written_annotations,
)
from actonce.core.values.exact.reading import read_notes
from actonce.core.values.plain_values import to_plain
from actonce.core.values.restoring import MAPPINGS, SEQUENCES, TEXT_TYPES, Misfit, build
from actonce_crdt import ValueInvalid, notes_of, unpack_value

log = logging.getLogger("actonce.handlers")

_POSITIONAL = (inspect.Parameter.POSITIONAL_ONLY, inspect.Parameter.POSITIONAL_OR_KEYWORD)


@dataclass(frozen=True, slots=True)
class Packed:
    """A value that passes through a replica in packed form, as to or from a worker process.

    Packing takes its bytes as they are. As an annotation, it asks `unpack_typed` for the bytes.
    """

    data: bytes


class Treatment(IntEnum):
    """What an annotation does to a stored value. A container or a union has the highest of its parts."""

    IGNORED = 0
    """The value stays as it is: for `dict`, a TypedDict, `str`, `list[int]`, `Any` and any other class."""
    CONVERTED = 1
    """It is converted if it fits, and otherwise stays: for a datetime, a UUID, a Decimal, bytes, an enum."""
    ENFORCED = 2
    """It is converted or refused: for a model."""


def treatment(annotation: Any, *, within: tuple[Any, ...] = ()) -> Treatment:
    """How values with this annotation are treated. `within` holds the annotations around it, since aliases recurse."""
    annotation = bare(annotation)
    cls = get_origin(annotation) or annotation
    if is_model(cls):
        return Treatment.ENFORCED
    parts = get_args(annotation)
    if is_union(annotation):
        if str in parts:  # text stays text there
            parts = tuple(part for part in parts if part not in TEXT_TYPES)
    elif not isinstance(cls, type):
        return Treatment.IGNORED
    elif cls in TEXT_TYPES or issubclass(cls, Enum):
        return Treatment.CONVERTED
    elif cls not in SEQUENCES and cls not in MAPPINGS:
        return Treatment.IGNORED
    if annotation in within:
        return Treatment.IGNORED
    return max((treatment(part, within=(*within, annotation)) for part in parts), default=Treatment.IGNORED)


def has_model(annotation: Any) -> bool:
    """Whether a reader with this annotation uses the notes of a value."""
    return annotation is not None and treatment(annotation) is Treatment.ENFORCED


def unpack_typed(packed: bytes, annotation: Any, *, what: str) -> Any:
    """`restore` for a packed value, with its notes."""
    if annotation is None:
        return unpack_value(packed)
    if annotation is Packed:
        return Packed(packed)
    return restore(unpack_value(packed), annotation, what=what, notes=notes_of(packed))


def restore(value: Any, annotation: Any, *, what: str, notes: bytes = b"") -> Any:
    """An unpacked or parsed value as the annotated type; `what` it is, in messages, as "the payload".

    Without notes it is input from outside, and is validated.

    Raises:
        PayloadInvalid: it does not fit; the message has the field's path.
    """
    how = Treatment.IGNORED if annotation is None else treatment(annotation)
    if how is Treatment.IGNORED:
        return value
    try:
        if notes and how is Treatment.ENFORCED:
            return read_notes(value, notes, annotation, root_name(what))
        return build(value, annotation, root_name(what))
    except Misfit as misfit:
        if how is Treatment.CONVERTED:
            return value
        raise PayloadInvalid(f"{what} does not fit its type: {misfit}") from None


def root_name(what: str) -> str:
    """What a value is called at the start of a path: "result" for "the result of step 'a'"."""
    return what.removeprefix("the ").split()[0]


def to_json(value: object) -> Any:
    """The form of a stored or typed value that `json.dumps` takes: its plain form, with bytes as base64.

    Keys are text.

    Raises:
        PayloadInvalid: a typed value in it cannot be serialized.
    """
    if isinstance(value, dict) and all(type(key) in (str, int) for key in value):
        return {str(key): to_json(item) for key, item in value.items()}
    if isinstance(value, list | tuple):
        return [to_json(item) for item in value]
    if isinstance(value, bytes):
        return base64.b64encode(value).decode()
    try:
        plain = to_plain(value, "value")
    except ValueInvalid as error:
        raise PayloadInvalid(f"this cannot be sent as JSON: {error}") from None
    return value if plain is value else to_json(plain)


def json_default(value: object) -> Any:
    """The `default` of `json.dumps` for answers and reports. Unlike `to_json`, it costs nothing for plain values."""
    converted = to_json(value)
    return repr(value) if converted is value else converted


def payload_type(handler: Callable[..., Any]) -> Any:
    """The annotation of a handler's second parameter, or None if it has none that changes a value."""
    return FunctionTypes(handler).payload


def return_type(function: Callable[..., Any]) -> Any:
    """The annotation of what a function returns, once awaited, or None if it has none that changes a value."""
    return FunctionTypes(function).result


class FunctionTypes:
    """The types of a function's payload and result.

    Create it where the function is declared, which may be the last moment at which local names exist. The annotations
    are resolved on first use, when the module has also defined the classes that follow the function.
    """

    def __init__(self, function: Callable[..., Any]) -> None:
        self._function = function
        self._layers = _layers(function)
        self._scope: Scope = local_scope(self._layers[-1]) if written_annotations(self._layers[-1]) else {}
        self._known: dict[str, Any] = {}

    @property
    def payload(self) -> Any:
        """See `payload_type`."""
        if "payload" not in self._known:
            self._known["payload"] = self._read_payload()
        return self._known["payload"]

    @property
    def result(self) -> Any:
        """See `return_type`."""
        if "result" not in self._known:
            self._known["result"] = self._read_result()
        return self._known["result"]

    def _read_payload(self) -> Any:
        try:
            parameters = signature(self._function).parameters.values()
            annotation = self._resolve([one.annotation for one in parameters if one.kind in _POSITIONAL][1])
        except ValueError, TypeError, IndexError:  # it has no signature, or no such parameter
            return None
        except (Unresolved, NameError, AttributeError) as error:
            name = getattr(self._layers[-1], "__qualname__", self._function)
            log.warning("%s gets its payload as plain data, since its annotation cannot be resolved: %s", name, error)
            return None
        return annotation if treatment(annotation) else None

    def _read_result(self) -> Any:
        function = self._layers[-1]
        if isinstance(function, type):
            return function if treatment(function) else None
        try:
            annotation = self._resolve(written_annotations(function).get("return", Any))
        except Unresolved:
            return None
        if get_origin(annotation) in (abc.Awaitable, abc.Coroutine) and get_args(annotation):
            annotation = get_args(annotation)[-1]
        return annotation if treatment(annotation) else None

    def _resolve(self, written: Any) -> Any:
        return resolve(written, self._scope, getattr(self._layers[-1], "__globals__", {}))


def _layers(function: Any) -> list[Any]:
    """A callable and what it wraps, from the outside in. The last one has the annotations."""
    layers = [function]
    while len(layers) < 100 and not isinstance(function, type):
        if isinstance(function, partial):
            function = function.func
        elif inspect.ismethod(function):
            function = function.__func__
        elif "__wrapped__" in getattr(function, "__dict__", ()):
            function = function.__wrapped__
        elif callable(function) and inspect.isfunction(type(function).__call__):
            function = type(function).__call__
        else:
            break
        layers.append(function)
    return layers
