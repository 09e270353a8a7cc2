"""Typed values: which type a function asks for, and a stored value as that type.

A payload comes from a caller, so it must fit its annotation. A result comes from the program's own code, and Python
ignores annotations, so many a working program has wrong ones. There, only an annotation with a model in it (a
dataclass, a pydantic model or a msgspec struct) is enforced. See `Treatment`.
"""

from __future__ import annotations

import base64
import copy
import inspect
import logging
from collections import abc
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from enum import Enum, IntEnum
from functools import lru_cache, partial
from pathlib import PurePath
from typing import Any, Literal, Union, get_args, get_origin

import msgspec

from actonce.core.errors import PayloadInvalid, told
from actonce.core.values.annotations import (
    Scope,
    Unresolved,
    bare,
    field_types,
    is_model,
    is_named_tuple,
    is_typed_dict,
    is_union,
    local_scope,
    resolve,
    signature,
    written_annotations,
)
from actonce.core.values.exact.leaves import EnumNeedsType, LeafReader
from actonce.core.values.exact.notes import NO_TYPE_NOTES, Additions, is_trusted, unpack_type_notes
from actonce.core.values.exact.reading import read_type_notes
from actonce.core.values.plain_values import to_plain
from actonce.core.values.restoring import MAPPINGS, SEQUENCES, TEXT_TYPES, Misfit, build, conforms
from actonce_crdt import Json, ValueInvalid, has_type_notes, type_notes_of, unpack_value

log = logging.getLogger("actonce.handlers")

_POSITIONAL = (inspect.Parameter.POSITIONAL_ONLY, inspect.Parameter.POSITIONAL_OR_KEYWORD)
_RESOLVED_JSON = (resolve(Json), resolve(Json, {"Json": Json}))
"""`Json` names itself, so what it resolves to depends on whether the handler's module has imported that name."""


@dataclass(frozen=True, slots=True)
class Packed:
    """A value that passes through a replica in packed form, as to or from a worker process.

    Packing takes its bytes as they are. As an annotation, it asks `unpack_typed` for the bytes.
    """

    data: bytes


class Treatment(IntEnum):
    """What an annotation does to a stored value. A container or a union has the highest of its parts."""

    IGNORED = 0
    """Plain data has this type already: for `dict`, `str`, `list[int]`, `Any` and classes that are not known here."""
    CONVERTED = 1
    """It is converted if it fits, and otherwise stays: for a tuple, a datetime, a Decimal, an enum and the like."""
    ENFORCED = 2
    """It is converted or refused: for a model."""


def treatment(annotation: Any, *, is_legacy: bool = False) -> Treatment:
    """How values with this annotation are treated. See `restore` for `is_legacy`."""
    try:
        return _known_treatment(annotation, is_legacy, ())
    except TypeError:  # the metadata of `Annotated` may have no hash
        return _treatment(annotation, is_legacy, ())


def _treatment(annotation: Any, is_legacy: bool, within: tuple[Any, ...]) -> Treatment:
    """`within` holds the annotations around this one, since aliases recurse."""
    annotation = bare(annotation)
    cls = get_origin(annotation) or annotation
    if is_model(cls):
        return Treatment.ENFORCED
    if cls in TEXT_TYPES or (isinstance(cls, type) and issubclass(cls, Enum)):
        return Treatment.CONVERTED
    if annotation in within:
        return Treatment.IGNORED
    parts: abc.Iterable[Any] = ()
    if is_union(annotation):
        members = get_args(annotation)
        parts = [one for one in members if one not in TEXT_TYPES] if str in members else members  # text stays text
    elif isinstance(cls, type) and (cls in SEQUENCES or cls in MAPPINGS):
        parts = get_args(annotation)
    elif not is_legacy and (is_typed_dict(cls) or is_named_tuple(cls)):
        parts = field_types(annotation).values()
    own = Treatment.CONVERTED if not is_legacy and _has_other_class(annotation) else Treatment.IGNORED
    return max([own, *(_treatment(part, is_legacy, (*within, annotation)) for part in parts)])


_known_treatment = lru_cache(maxsize=1024)(_treatment)


def _has_other_class(annotation: Any) -> bool:
    """Whether its values are stored as another class, as a tuple is stored as a list."""
    cls = get_origin(annotation) or annotation
    if cls is Literal:
        return any(isinstance(choice, Enum) for choice in get_args(annotation))
    if not isinstance(cls, type):
        return False
    made = SEQUENCES.get(cls) or MAPPINGS.get(cls)
    return made not in (list, dict) if made else is_named_tuple(cls) or issubclass(cls, PurePath)


def has_model(annotation: Any) -> bool:
    """Whether a reader with this annotation uses the notes on a value's models."""
    return annotation is not None and treatment(annotation) is Treatment.ENFORCED


def unpack_typed(packed: bytes, annotation: Any, *, what: str, is_legacy: bool = False) -> Any:
    """`restore` for a packed value, with its notes."""
    if annotation is Packed:
        return Packed(packed)
    if annotation is None and not has_type_notes(packed):
        return unpack_value(packed)
    return restore(unpack_value(packed), annotation, what=what, notes=type_notes_of(packed), is_legacy=is_legacy)


def unpack_payload(packed: bytes, annotation: Any, *, is_legacy: bool = False, what: str = "the payload") -> Any:
    """As `unpack_typed`, but every annotation is enforced."""
    value = unpack_typed(packed, annotation, what=what, is_legacy=is_legacy)
    if is_legacy or annotation is None or type(value) is annotation or has_model(annotation):
        return value
    try:
        built = build(value, annotation, root_name(what))
    except Misfit as misfit:
        raise misfit_error(what, misfit) from None
    return value if conforms(value, annotation) else built  # so 40 stays as it is for a `float`


def unpack_for_helper(packed: bytes, annotation: Any, *, what: str) -> Any:
    """Unpack a value for a function that only assists its reader, such as the one that names a conversation.

    Such a function gets an enum member that lacks its type as plain data. The refusal is left to the reader.
    """
    try:
        return unpack_typed(packed, annotation, what=what)
    except PayloadInvalid:
        return unpack_typed(packed, annotation, what=what, is_legacy=True)


def restore(value: Any, annotation: Any, *, what: str, notes: bytes = b"", is_legacy: bool = False) -> Any:
    """An unpacked or parsed value as the annotated type; `what` it is, in messages, as "the payload".

    Without notes it is input from outside, and is validated. The annotation `Json` asks for the plain form.

    Args:
        is_legacy: the reader is a task that began below mesh version 8. It gets what release 0.9.0 would give it, since
            it may have run on that release, or may still move there.

    Raises:
        PayloadInvalid: it does not fit; the message has the field's path.
    """
    how = Treatment.IGNORED if annotation is None else treatment(annotation, is_legacy=is_legacy)
    if annotation is Json or (how is Treatment.IGNORED and not notes):
        return value
    path = root_name(what)
    try:
        value = _with_type_notes(value, notes, annotation, path, how=how, is_legacy=is_legacy)
    except EnumNeedsType as refusal:
        raise PayloadInvalid(f"{what} needs a type: {refusal}") from refusal
    except Misfit as misfit:
        raise misfit_error(what, misfit) from None
    except Exception as error:  # notes may come from a client, and defaults and hashes are the user's code
        raise misfit_error(what, Misfit(path, f"it cannot be restored: {told(error)}")) from None
    if how is Treatment.CONVERTED and (is_legacy or not conforms(value, annotation)):
        with suppress(Misfit):
            return build(value, annotation, path)
    return value


def _with_type_notes(plain: Any, notes: bytes, annotation: Any, path: str, *, how: Treatment, is_legacy: bool) -> Any:
    """Make the models that the annotation names, and then put back the leaves that are still plain."""
    if is_legacy and how is not Treatment.ENFORCED:
        return plain
    found = unpack_type_notes(notes) if notes else NO_TYPE_NOTES
    if is_legacy:
        found = msgspec.structs.replace(found, additions=Additions())
    leaves = found.additions.leaves
    value = plain
    if how is Treatment.ENFORCED:
        given = plain if leaves is None else copy.deepcopy(plain)  # a validator may change what it gets
        value = read_type_notes(given, found, annotation, path, is_trusted=is_trusted(notes))
    annotations = [Any if annotation is None else annotation]
    return LeafReader(is_trusted=is_trusted(notes)).read(leaves, value, plain, annotations, path)


def misfit_error(what: str, misfit: Misfit) -> PayloadInvalid:
    """The error that a user sees for a misfit."""
    return PayloadInvalid(f"{what} does not fit its type: {misfit}")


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
    """The annotation of a handler's second parameter, or None if it has none."""
    return FunctionTypes(handler).payload


def return_type(function: Callable[..., Any]) -> Any:
    """The annotation of what a function returns, once awaited, or None if it has none."""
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
            parameter = [one for one in parameters if one.kind in _POSITIONAL][1]
            annotation = self._resolve(Any if parameter.annotation is parameter.empty else parameter.annotation)
        except ValueError, TypeError, IndexError:  # it has no signature, or no such parameter
            return None
        except (Unresolved, NameError, AttributeError) as error:
            name = getattr(self._layers[-1], "__qualname__", self._function)
            log.warning("%s gets its payload as plain data, since its annotation cannot be resolved: %s", name, error)
            return None
        found = _as_type(annotation)
        if parameter.default is None and found is not None and not has_model(found):
            return Union[found, None]  # noqa: UP007 - as in `name: str = None`
        return found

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
        return _as_type(annotation)

    def _resolve(self, written: Any) -> Any:
        return resolve(written, self._scope, getattr(self._layers[-1], "__globals__", {}))


def _as_type(annotation: Any) -> Any:
    """None for an annotation that allows any value."""
    return None if annotation in (Any, object, *_RESOLVED_JSON) else annotation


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
