"""The plain form of typed values: what is stored for a dataclass, a pydantic model, a datetime and the like.

The plain form is JSON-like and names no class, so reading it never imports or runs anything that the reader did not
annotate. `core/values/restoring.py` is the way back, and `core/values/exact/` keeps what the plain form leaves out.
"""

from __future__ import annotations

import copy
import dataclasses
import sys
from collections import deque
from collections.abc import Mapping
from datetime import date, time, timedelta
from decimal import Decimal
from enum import Enum
from pathlib import PurePath
from typing import Any
from uuid import UUID  # noqa: TID251 - names the type UUID, and makes none

import msgspec

from actonce.core.errors import told
from actonce.core.values.annotations import is_pydantic_model
from actonce.core.values.unknown import UnknownResult
from actonce_crdt import VALUE_DEPTH_MAX, ValueInvalid, pack_value, sorted_form
from actonce_crdt.values import field_path, plain_key


class _TooDeep(ValueInvalid):
    """The value may hold itself, so going on with its other parts might never end."""


def is_numpy_scalar(value: object) -> bool:
    """Whether this is a truth value or a real number of numpy, which is never imported here."""
    numpy = sys.modules.get("numpy")
    is_number = numpy is not None and isinstance(value, numpy.bool_ | numpy.integer | numpy.floating)
    return is_number and type(value).__name__ not in ("timedelta64", "longdouble")


def member_order(member: object) -> bytes:
    """Sorts the plain members of a set. Its own order differs between processes, and equal values are stored alike."""
    return sorted_form(pack_value(member, name="a member of a set"))


def to_plain(value: Any, path: str, *, depth: int = 0, in_model: bool = False) -> Any:
    """`value` with each typed value replaced by its plain form. What has none stays, for `pack_value` to refuse.

    Args:
        in_model: the value is part of a model. Only there are sets and float keys accepted, because the field's
            annotation brings them back.

    Raises:
        ValueInvalid: it is nested too deeply, or a model cannot be serialized.
    """
    if value is None or isinstance(value, str | int | float | bytes):
        return value
    if depth > VALUE_DEPTH_MAX:
        raise _TooDeep(f"{path}: nested deeper than {VALUE_DEPTH_MAX} levels")
    if isinstance(value, dict) or (in_model and isinstance(value, Mapping)):
        return _plain_mapping(value, path, depth=depth, in_model=in_model)
    if isinstance(value, list | tuple) or (in_model and isinstance(value, deque)):
        return [
            to_plain(item, f"{path}[{index}]", depth=depth + 1, in_model=in_model) for index, item in enumerate(value)
        ]
    if in_model and isinstance(value, set | frozenset):
        members = to_plain(list(value), path, depth=depth, in_model=True)
        pack_value(members, name=path)  # refuses a member with its path
        return sorted(members, key=member_order)
    try:
        return _plain_object(value, path, depth=depth, in_model=in_model)
    except ValueInvalid:
        raise
    except Exception as error:  # serializers and properties are the user's code
        raise ValueInvalid(f"{path}: {type(value).__name__} cannot be serialized: {told(error)}") from None


def _plain_object(value: Any, path: str, *, depth: int, in_model: bool) -> Any:
    if isinstance(value, UnknownResult):
        raise ValueInvalid(f"{path}: {value!r}")
    if isinstance(value, date | time):
        return value.isoformat()
    if isinstance(value, timedelta):
        return msgspec.to_builtins(timedelta(value.days, value.seconds, value.microseconds))
    if isinstance(value, UUID | Decimal) or (in_model and isinstance(value, PurePath)):
        return str(value)
    if isinstance(value, Enum):
        return to_plain(value.value, path, depth=depth + 1, in_model=in_model)
    if in_model and isinstance(value, bytearray | memoryview):
        return bytes(value)
    if isinstance(value, msgspec.Struct):
        return _plain_struct(value, path, depth=depth)
    if is_pydantic_model(type(value)):
        dumped = value.model_dump(by_alias=True, round_trip=True, warnings=False)
        return to_plain(dumped, path, depth=depth, in_model=True)
    if dataclasses.is_dataclass(type(value)):
        return _plain_dataclass(value, path, depth=depth)
    if type(value).__module__ == "numpy":
        if is_numpy_scalar(value):
            return value.item()
        advice = "call its `tolist()`" if type(value).__name__ == "ndarray" else "convert it to a number or to text"
        raise ValueInvalid(f"{path}: numpy.{type(value).__name__} is not JSON-like: {advice}")
    if hasattr(type(value), "get_secret_value"):
        raise ValueInvalid(f"{path}: a {type(value).__name__} would be stored and shown as plain text: leave it out")
    if in_model and type(value).__module__.startswith(("pydantic", "ipaddress")) and "pydantic_core" in sys.modules:
        return sys.modules["pydantic_core"].to_jsonable_python(value)  # URLs, addresses and the like
    return value


def _plain_mapping(value: Mapping[Any, Any], path: str, *, depth: int, in_model: bool) -> dict[Any, Any]:
    plain = {}
    for key, item in value.items():
        name = key if isinstance(key, tuple) else to_plain(key, path, depth=depth + 1, in_model=in_model)
        name = str(name) if in_model and isinstance(name, float) else plain_key(name, path)
        plain[name] = to_plain(item, field_path(path, name), depth=depth + 1, in_model=in_model)
    if len(plain) != len(value):
        raise ValueInvalid(f"{path}: two keys are the same text")
    return plain


def _plain_dataclass(value: Any, path: str, *, depth: int) -> dict[Any, Any]:
    """An excluded field of a pydantic dataclass is part of the plain form, unless it cannot be stored."""
    excluded = {name for name, field in getattr(value, "__pydantic_fields__", {}).items() if field.exclude}
    plain = {}
    for name in (field.name for field in dataclasses.fields(value)):
        try:
            part = to_plain(getattr(value, name), field_path(path, name), depth=depth + 1, in_model=True)
            if name in excluded:
                pack_value(part)
            plain[name] = part
        except ValueInvalid as error:
            if name not in excluded or isinstance(error, _TooDeep):
                raise
    return plain


def _plain_struct(value: msgspec.Struct, path: str, *, depth: int) -> Any:
    """Convert the fields here, and leave tags, renamed fields and omitted defaults to msgspec."""
    shadow = copy.copy(value)
    defaults = value.__struct_defaults__ if value.__struct_config__.omit_defaults else ()
    omitted = dict(zip(reversed(value.__struct_fields__), reversed(defaults), strict=False))
    for name in value.__struct_fields__:
        field = getattr(value, name)
        if field is not msgspec.UNSET and field is not omitted.get(name, msgspec.UNSET):
            plain = to_plain(field, field_path(path, name), depth=depth + 1, in_model=True)
            msgspec.structs.force_setattr(shadow, name, plain)
    return msgspec.to_builtins(shadow, builtin_types=(bytes,))
