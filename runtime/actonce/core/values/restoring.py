"""Builds typed values from their plain form, guided by an annotation.

Pydantic and msgspec validate their own classes. Dataclasses, containers and unions are walked here, because msgspec
takes no union of dataclasses or of pydantic models, and pydantic is optional.
"""

from __future__ import annotations

import dataclasses
import json
import re
from collections import Counter, OrderedDict, abc, defaultdict, deque
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from functools import lru_cache
from pathlib import PurePath
from typing import Annotated, Any, Literal, Protocol, get_args, get_origin
from uuid import UUID  # noqa: TID251 - names the type UUID, and makes none

import msgspec

from actonce.core.errors import printable, told
from actonce.core.values.annotations import (
    bare,
    field_types,
    is_model,
    is_named_tuple,
    is_pydantic_model,
    is_root_model,
    is_typed_dict,
    is_union,
    signature,
)
from actonce.core.values.plain_values import to_plain
from actonce_crdt import ValueInvalid
from actonce_crdt.values import field_path

TEXT_TYPES = (datetime, date, time, timedelta, UUID, Decimal, bytes)
"""Types that JSON carries as text."""
SEQUENCES: Mapping[Any, Callable[[list[Any]], Any]] = {
    list: list,
    tuple: tuple,
    set: set,
    frozenset: frozenset,
    deque: deque,
    abc.Sequence: list,
    abc.MutableSequence: list,
    abc.Collection: list,
    abc.Iterable: list,
    abc.Set: frozenset,
    abc.MutableSet: set,
}
MAPPINGS: Mapping[Any, Callable[[dict[Any, Any]], Any]] = {
    dict: dict,
    OrderedDict: OrderedDict,
    Counter: Counter,
    defaultdict: lambda items: defaultdict(None, items),
    abc.Mapping: dict,
    abc.MutableMapping: dict,
}
_SCALARS = (str, int, float, bool, bytes, type(None))
_PLAIN = frozenset({*_SCALARS, list, dict})
_COLLECTIONS = (list, tuple, set, frozenset, deque)
_PYDANTIC_CONSTRAINTS: Mapping[str, type] = {
    **dict.fromkeys(("AwareDatetime", "NaiveDatetime", "PastDatetime", "FutureDatetime"), datetime),
    **dict.fromkeys(("PastDate", "FutureDate"), date),
    "EmailStr": str,
}
_MSGSPEC_PLACE = re.compile(r"(.*) - at `(?:key` in `)?\$(.*)`", re.DOTALL)
_REASON_CHARS_MAX = 300


class Misfit(Exception):
    """The part of a value at `path` does not fit its annotation."""

    def __init__(self, path: str, reason: str) -> None:
        self.path = printable(path)
        self.reason = printable(reason)[:_REASON_CHARS_MAX]
        super().__init__(f"{self.path}: {self.reason}")


def build(value: Any, annotation: Any, path: str) -> Any:
    """The value of this type that a plain value stands for. Under an annotation that is not known here, it stays.

    A part that is typed already stays if it conforms, and otherwise counts as its plain form.

    Raises:
        Misfit: it stands for none.
    """
    if annotation is Any or (type(value) is annotation and annotation in _SCALARS):
        return value
    if type(value) not in _PLAIN:
        if conforms(value, annotation):
            return value
        value = _outer_plain_form(value, path)
    if get_origin(annotation) is Annotated:
        _check_constraints(value, annotation, path)
    annotation = bare(annotation)
    cls = get_origin(annotation) or annotation
    if is_union(annotation):
        return _build_union(value, get_args(annotation), path)
    if cls is Literal:
        return _build_literal(value, get_args(annotation), path)
    if not isinstance(cls, type):
        return value
    if cls in SEQUENCES:
        return _build_sequence(value, annotation, path)
    if cls in MAPPINGS:
        return _build_mapping(value, annotation, path)
    if is_pydantic_model(cls):
        return _build_pydantic(value, cls, path)
    if dataclasses.is_dataclass(cls):
        return _build_dataclass(value, annotation, path)
    if is_typed_dict(cls):
        return _build_typed_dict(value, annotation, path)
    if is_named_tuple(cls):
        return _build_named_tuple(value, annotation, path)
    if issubclass(cls, Enum):
        return _call(path, cls, tuple(value) if isinstance(value, list) else value)
    if issubclass(cls, PurePath):
        return _call(path, cls, _expect(value, str, path))
    if cls in (datetime, time):  # msgspec refuses some of what `isoformat` writes
        return _call(path, cls.fromisoformat, _expect(value, str, path))
    if issubclass(cls, msgspec.Struct) or cls in (*_SCALARS, *TEXT_TYPES, bytearray):
        return _convert(value, annotation, path)
    return value


def conforms(value: Any, annotation: Any) -> bool:
    """Whether a value has this type as it is. The fields of a model in it are not examined."""
    if annotation is Any or type(value) is annotation:
        return True
    if get_origin(annotation) is Annotated:
        try:
            _check_constraints(value, annotation, "")
        except Misfit:
            return False
    annotation = bare(annotation)
    cls = get_origin(annotation) or annotation
    arguments = get_args(annotation)
    if is_union(annotation):
        return any(conforms(value, member) for member in arguments)
    if cls is Literal:
        return any(type(choice) is type(value) and choice == value for choice in arguments)
    if is_typed_dict(cls):
        types = field_types(annotation)
        return isinstance(value, dict) and all(conforms(item, types.get(key, Any)) for key, item in value.items())
    if not isinstance(cls, type) or cls is Any or Protocol in cls.__bases__:
        return True
    accepted = (int, float) if cls is float else _class_of_values(cls)
    return isinstance(value, accepted) and _items_conform(value, annotation)


def _items_conform(value: Any, annotation: Any) -> bool:
    cls = get_origin(annotation) or annotation
    arguments = get_args(annotation)
    if cls in MAPPINGS:
        key_type, value_type = (*arguments, Any, Any)[:2]
        return all(conforms(key, key_type) and conforms(item, value_type) for key, item in value.items())
    if cls is tuple and arguments and arguments[-1] is not Ellipsis and len(arguments) != len(value):
        return False
    if cls in SEQUENCES or is_named_tuple(cls):
        return all(conforms(item, item_type(annotation, at)) for at, item in enumerate(value))
    return True


def item_type(annotation: Any, at: int) -> Any:
    """The annotation of the item at this position of a sequence or a named tuple."""
    cls = get_origin(annotation) or annotation
    arguments = get_args(annotation)
    if is_named_tuple(cls):
        return field_types(annotation).get(cls._fields[at], Any) if at < len(cls._fields) else Any
    if cls is tuple and arguments and arguments[-1] is not Ellipsis:
        return arguments[at] if at < len(arguments) else Any
    return arguments[0] if arguments else Any


def _class_of_values(cls: type) -> type:
    """Pydantic makes `Page[Order]` a subclass of `Page`, and has classes that only name a constraint."""
    if cls.__name__ in _PYDANTIC_CONSTRAINTS and cls.__module__.startswith("pydantic."):
        return _PYDANTIC_CONSTRAINTS[cls.__name__]
    return getattr(cls, "__pydantic_generic_metadata__", {}).get("origin") or cls


def _outer_plain_form(value: Any, path: str) -> Any:
    """The items of a container stay as they are, so that no model in it is validated twice."""
    if isinstance(value, _COLLECTIONS):
        return list(value)
    if isinstance(value, dict):
        return dict(value)
    try:
        return to_plain(value.value if isinstance(value, Enum) else value, path, in_model=True)
    except ValueInvalid as error:
        raise Misfit(path, str(error)) from None


def _expect(value: Any, kind: type, path: str) -> Any:
    if not isinstance(value, kind):
        raise Misfit(path, f"expected {_type_name(kind)}, got {_type_name(type(value))}")
    return value


def _type_name(annotation: Any) -> str:
    names: dict[Any, str] = {dict: "object", list: "array", type(None): "null"}
    return names.get(annotation) or str(getattr(annotation, "__name__", annotation))


def _call(path: str, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
    """Call a constructor, which may run the user's checks."""
    try:
        return function(*args, **kwargs)
    except Exception as error:
        raise _misfit(error, path) from None


def _misfit(error: Exception, path: str) -> Misfit:
    if isinstance(error, msgspec.ValidationError):
        found = _MSGSPEC_PLACE.fullmatch(str(error))
        reason, place = found.groups() if found else (str(error), "")
        if missing := re.fullmatch("Object missing required field `(.*)`", reason):
            return Misfit(field_path(path + place, missing[1]), "this field is required")
        return Misfit(path + place, reason[:1].lower() + reason[1:].replace("`", ""))
    if type(error).__module__.startswith("pydantic") and hasattr(error, "errors"):
        first = error.errors()[0]
        for part in first["loc"]:
            path = f"{path}[{part}]" if isinstance(part, int) else field_path(path, part)
        return Misfit(path, "this field is required" if first["type"] == "missing" else first["msg"])
    return Misfit(path, told(error))


def _convert(value: Any, annotation: Any, path: str) -> Any:
    return _call(path, msgspec.convert, value, annotation, str_keys=True, dec_hook=_build_for_msgspec)


def _build_for_msgspec(annotation: Any, value: Any) -> Any:
    try:
        return build(value, annotation, "")
    except Misfit as misfit:
        raise ValueError(f"{misfit.path.lstrip('.')}: {misfit.reason}" if misfit.path else misfit.reason) from None


def _check_constraints(value: Any, annotation: Any, path: str) -> None:
    """Apply `Annotated[int, msgspec.Meta(gt=0)]` and the like."""
    base, *metadata = get_args(annotation)
    constraints = [one for one in metadata if isinstance(one, msgspec.Meta)]
    cls = get_origin(base) or base
    if constraints and cls in SEQUENCES and isinstance(value, _COLLECTIONS):
        _convert(list(value), Annotated[(list, *constraints)], path)
    elif constraints and cls in (*_SCALARS, datetime, time, dict):
        _convert(value, Annotated[(cls, *constraints)], path)


def _build_literal(value: Any, choices: tuple[Any, ...], path: str) -> Any:
    for choice in choices:
        plain = choice.value if isinstance(choice, Enum) else choice
        if type(plain) is type(value) and plain == value:
            return choice
    raise Misfit(path, f"expected {' or '.join(map(repr, choices))}")


def _build_sequence(value: Any, annotation: Any, path: str) -> Any:
    cls = get_origin(annotation) or annotation
    arguments = get_args(annotation)
    items = _expect(value, list, path)
    if cls is tuple and arguments and arguments[-1] is not Ellipsis:
        if len(items) != len(arguments):
            raise Misfit(path, f"expected {len(arguments)} items, got {len(items)}")
        types = arguments
    else:
        types = (arguments[0] if arguments else Any,) * len(items)
    return _call(path, SEQUENCES[cls], [build(item, types[at], f"{path}[{at}]") for at, item in enumerate(items)])


def _build_mapping(value: Any, annotation: Any, path: str) -> Any:
    key_type, value_type = (*get_args(annotation), Any, Any)[:2]
    built = {}
    for key, item in _expect(value, dict, path).items():
        place = field_path(path, key if isinstance(key, int) else str(key))
        built[_build_key(key, key_type, place)] = build(item, value_type, place)
    return MAPPINGS[get_origin(annotation) or annotation](built)


def _build_key(key: str | int, annotation: Any, path: str) -> Any:
    try:
        return build(key, annotation, path)
    except Misfit:
        with suppress(ValueError, RecursionError):
            if isinstance(number := json.loads(str(key)), int | float):  # JSON has only text keys
                return build(number, annotation, path)
        raise


def _build_dataclass(value: Any, annotation: Any, path: str) -> Any:
    cls = get_origin(annotation) or annotation
    given = _expect(value, dict, path)
    types = field_types(annotation)
    arguments = {}
    assigned = {}
    for field in dataclasses.fields(cls):
        names = _dataclass_names(cls, field.name)
        key = next((name for name in names if name in given), None)
        place = f"{path}.{key or names[0]}"
        if key is not None:
            item = given[key]
            is_default = item is None and field.default is None  # as in `name: str = None`
            built = None if is_default else build(item, types.get(field.name, Any), place)
            if field.init:
                arguments[names[0]] = built
            else:
                assigned[field.name] = built
        elif field.init and field.default is dataclasses.MISSING and field.default_factory is dataclasses.MISSING:
            raise Misfit(place, "this field is required")
    made = _call(path, cls, **arguments)
    for name, built in assigned.items():
        object.__setattr__(made, name, built)
    return made


def _dataclass_names(cls: Any, name: str) -> tuple[str, ...]:
    """The keys of a field, beginning with the one that the constructor takes. A pydantic dataclass has aliases."""
    field = getattr(cls, "__pydantic_fields__", {}).get(name)
    return (name,) if field is None else _pydantic_names(name, field)


def _build_typed_dict(value: Any, annotation: Any, path: str) -> Any:
    """Its keys are not required here: with postponed annotations, `__required_keys__` is wrong."""
    types = field_types(annotation)
    items = _expect(value, dict, path).items()
    return {key: build(item, types.get(key, Any), field_path(path, key)) for key, item in items}


def _build_named_tuple(value: Any, annotation: Any, path: str) -> Any:
    cls = get_origin(annotation) or annotation
    types = field_types(annotation)
    items = _expect(value, list, path)
    if len(items) > len(cls._fields):
        raise Misfit(path, f"expected {len(cls._fields)} items, got {len(items)}")
    built = [build(item, types.get(cls._fields[at], Any), f"{path}[{at}]") for at, item in enumerate(items)]
    return _call(path, cls, *built)


# Unions


def _build_union(value: Any, members: tuple[Any, ...], path: str) -> Any:
    """A scalar of a member's own type stays. Otherwise the member that fits best is built."""
    if type(value) in _SCALARS and type(value) in members:
        return value
    candidates = [member for member in members if member is not type(None)]
    if len(candidates) == 1:
        return build(value, candidates[0], path)
    fits: list[tuple[tuple[int, int], Any, Any]] = []
    misfits: list[tuple[tuple[int, int], Misfit]] = []
    for member in candidates:
        distance = _distance(value, bare(member))
        try:
            fits.append((distance, bare(member), build(value, member, path)))
        except Misfit as misfit:
            misfits.append((distance, misfit))
    if not fits:
        inner = [(distance, misfit) for distance, misfit in misfits if misfit.path != path]
        if inner:
            raise min(inner, key=lambda pair: pair[0])[1]
        names = " or ".join(_type_name(bare(member)) for member in members)
        raise Misfit(path, f"expected {names}, got {_type_name(type(value))}")
    least = min(distance for distance, _, _ in fits)
    best = [(member, built) for distance, member, built in fits if distance == least]
    models = [member for member, _ in best if is_model(member)]
    if len(models) > 1:
        names = " and ".join(map(_type_name, models))
        raise Misfit(path, f"it fits {names} alike: tell them apart by a field such as `type: Literal[...]`")
    return best[0][1]


def _distance(value: Any, member: Any) -> tuple[int, int]:
    """How many keys of the value a union's member would drop, and how many of its fields the value lacks."""
    if not isinstance(value, dict) or not is_model(member):
        return 0, 1 << 30  # after a model that drops nothing
    fields = field_names(get_origin(member) or member)
    present = sum(any(name in value for name in names) for names in fields)
    return len(value) - present, len(fields) - present


def field_names(cls: Any) -> list[tuple[str, ...]]:
    """For each field of a model, the keys under which it may come."""
    if is_pydantic_model(cls):
        return [_pydantic_names(name, field) for name, field in cls.model_fields.items()]
    if dataclasses.is_dataclass(cls):
        return [_dataclass_names(cls, field.name) for field in dataclasses.fields(cls)]
    return [(name,) for name in (*cls.__struct_encode_fields__, cls.__struct_config__.tag_field) if name is not None]


# Pydantic


def _pydantic_names(name: str, field: Any) -> tuple[str, ...]:
    """The keys of a field, beginning with the one that pydantic reads."""
    aliases = getattr(field.validation_alias, "choices", [field.validation_alias])
    return tuple(one for one in (*aliases, name, field.serialization_alias) if isinstance(one, str))


def _build_pydantic(value: Any, cls: Any, path: str) -> Any:
    options = {"by_name": True} if _takes_names(cls) else {}
    prepared = _prepare_pydantic(value, cls, path)
    try:
        return cls.model_validate(prepared, **options)
    except Exception as error:
        if not any(one["type"].endswith(("_type", "_instance_of")) for one in getattr(error, "errors", list)()):
            raise _misfit(error, path) from None
    # A strict model takes a datetime as text only from JSON.
    try:
        text = json.dumps(to_plain(prepared, path, in_model=True))
    except TypeError:  # it holds bytes
        return _call(path, cls.model_validate, prepared, strict=False, **options)
    return _call(path, cls.model_validate_json, text, **options)


@lru_cache(maxsize=1024)
def _takes_names(cls: Any) -> bool:
    """Whether `model_validate` has `by_name`, as from pydantic 2.11 on."""
    return "by_name" in signature(cls.model_validate).parameters


def _prepare_pydantic(value: Any, cls: Any, path: str) -> Any:
    """Build the fields that pydantic would misread: it takes base64 for UTF-8, and ignores serialization aliases."""
    fields = _misread_fields(cls)
    if fields and is_root_model(cls):
        return build(value, fields["root"].annotation, path)
    if not fields or not isinstance(value, dict):
        return value
    prepared = dict(value)
    for name, field in fields.items():
        names = _pydantic_names(name, field)
        key = next((one for one in names if one in value), None)
        if key is not None:
            item = prepared.pop(key)
            prepared[names[0]] = build(item, field.annotation, f"{path}.{key}") if _is_misread(field) else item
    return prepared


@lru_cache(maxsize=1024)
def _misread_fields(cls: Any) -> Mapping[str, Any]:
    cls.model_rebuild(raise_errors=False)  # does nothing if the class is complete
    fields = cls.model_fields.items()
    return {name: field for name, field in fields if _has_one_way_alias(name, field) or _is_misread(field)}


def _has_one_way_alias(name: str, field: Any) -> bool:
    return field.serialization_alias not in (None, name, field.validation_alias)


@lru_cache(maxsize=4096)
def _is_misread(field: Any) -> bool:
    """Whether the type of a pydantic field holds bytes, or a model with a one-way alias, at any depth."""
    if any(hasattr(one, "encoder") for one in field.metadata):  # `Base64Bytes` decodes by itself
        return False
    for part in _parts(field.annotation, seen=[]):
        if part is bytes:
            return True
        if is_pydantic_model(part) and any(_has_one_way_alias(*item) for item in part.model_fields.items()):
            return True
    return False


def _parts(annotation: Any, *, seen: list[Any]) -> Iterator[Any]:
    """An annotation and all annotations in it, those of its fields included."""
    annotation = bare(annotation)
    cls = get_origin(annotation) or annotation
    if annotation in seen or cls is Literal:
        return
    seen.append(annotation)
    yield annotation
    if is_pydantic_model(cls):
        inner = [field.annotation for field in cls.model_fields.values()]
    elif is_model(cls) or is_typed_dict(cls) or is_named_tuple(cls):
        inner = list(field_types(annotation).values())
    else:
        inner = list(get_args(annotation))
    for one in inner:
        yield from _parts(one, seen=seen)
