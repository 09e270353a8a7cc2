"""Makes up a payload for a handler that declares its type and no `example=`."""

from __future__ import annotations

import dataclasses
from collections.abc import Mapping
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from typing import Any, Literal, get_args, get_origin
from uuid import UUID  # noqa: TID251 - names the type UUID, and makes none

import msgspec

from actonce.core.errors import PayloadInvalid
from actonce.core.values.annotations import (
    bare,
    field_types,
    is_named_tuple,
    is_pydantic_model,
    is_root_model,
    is_typed_dict,
    is_union,
)
from actonce.core.values.payloads import pack_payload
from actonce.core.values.restoring import MAPPINGS, SEQUENCES
from actonce.core.values.typed import Treatment, treatment

DEPTH_MAX = 4
"""From here on, optional values are None and collections are empty, which ends a recursive type."""
SAMPLES: Mapping[Any, Any] = {
    str: "example",
    int: 1,
    float: 1.5,
    bool: True,
    bytes: b"example",
    datetime: "2026-01-01T09:00:00+00:00",
    date: "2026-01-01",
    time: "09:00:00",
    timedelta: "PT60S",
    UUID: "00000000-0000-4000-8000-000000000001",
    Decimal: "1.50",
    type(None): None,
}


def make_example(annotation: Any) -> Any:
    """The plain form of a value of this type, or None if the type's own checks refuse what was made up.

    A type such as `dict` or `str` says too little about what its handler expects, and gives None too.
    """
    if annotation is None or treatment(annotation, is_legacy=True) is Treatment.IGNORED:
        return None
    try:
        example = _sample(annotation, 0)
        pack_payload("the payload", example, fits=annotation)
    except PayloadInvalid, RecursionError:
        return None
    return example


def _sample(annotation: Any, depth: int) -> Any:
    annotation = bare(annotation)
    cls = get_origin(annotation) or annotation
    arguments = get_args(annotation)
    is_deep = depth >= DEPTH_MAX
    if is_union(annotation):
        members = [one for one in arguments if one is not type(None)]
        return None if is_deep and len(members) < len(arguments) else _sample(members[0], depth)
    if cls is Literal:
        return arguments[0]
    if not isinstance(cls, type):
        return SAMPLES[str]
    if cls is tuple and arguments and arguments[-1] is not Ellipsis:
        return [_sample(one, depth + 1) for one in arguments]
    if cls in SEQUENCES:
        return [_sample(arguments[0], depth + 1)] if arguments and not is_deep else []
    if cls in MAPPINGS:
        is_empty = is_deep or len(arguments) != 2 or arguments[0] is not str
        return {} if is_empty else {SAMPLES[str]: _sample(arguments[1], depth + 1)}
    if issubclass(cls, Enum):
        return next(iter(cls), None)
    if is_pydantic_model(cls):
        return _sample_pydantic(cls, depth)
    if issubclass(cls, msgspec.Struct):
        return _sample_struct(annotation, depth)
    if dataclasses.is_dataclass(cls):
        types = field_types(annotation)
        required = [one.name for one in dataclasses.fields(cls) if one.init and _is_needed(one, types[one.name])]
        return {name: _sample(types[name], depth + 1) for name in required}
    if is_typed_dict(cls) or is_named_tuple(cls):
        fields = {name: _sample(one, depth + 1) for name, one in field_types(annotation).items()}
        return fields if is_typed_dict(cls) else list(fields.values())
    return SAMPLES.get(cls, SAMPLES[str])


def _is_needed(field: dataclasses.Field[Any], annotation: Any) -> bool:
    """Whether it has no default, or may be the tag of a union."""
    is_required = field.default is dataclasses.MISSING and field.default_factory is dataclasses.MISSING
    return is_required or get_origin(annotation) is Literal


def _sample_pydantic(cls: Any, depth: int) -> Any:
    fields = {
        name: field.examples[0] if field.examples else _sample(field.annotation, depth + 1)
        for name, field in cls.model_fields.items()
        if field.is_required() or get_origin(field.annotation) is Literal
    }
    if is_root_model(cls):
        return fields.get("root")
    return {cls.model_fields[name].alias or name: value for name, value in fields.items()}


def _sample_struct(annotation: Any, depth: int) -> Any:
    cls = get_origin(annotation) or annotation
    config = cls.__struct_config__
    types = field_types(annotation)
    fields = {} if config.tag is None else {config.tag_field: config.tag}
    for name, key in zip(cls.__struct_fields__, cls.__struct_encode_fields__, strict=True):
        fields[key] = _sample(types[name], depth + 1)
    return list(fields.values()) if config.array_like else fields
