"""Compares a payload that was given as plain data with the instances that its annotation has made of it."""

from __future__ import annotations

import dataclasses
from collections import deque
from collections.abc import Iterator
from typing import Any, NamedTuple

from actonce.core.values.annotations import is_model, is_root_model
from actonce.core.values.exact.classes import model_class
from actonce.core.values.restoring import Misfit, field_names
from actonce_crdt.values import field_path


class _Made(NamedTuple):
    """An instance, and the dict that it was made of."""

    instance: Any
    given: dict[Any, Any]
    path: str
    is_in_library_model: bool
    """It is a model of pydantic or msgspec, or lies in one. Such a class has its own setting for unknown fields."""


def has_used_defaults(value: Any, plain: Any) -> bool:
    """Whether a model in `value` has a field that the plain data has not given."""
    for made in _instances(value, plain, "", is_in_library_model=False):
        if any(made.given.keys().isdisjoint(names) for names in field_names(type(made.instance))):
            return True
    return False


def check_fields_known(value: Any, plain: Any, path: str) -> None:
    """Raise `Misfit` if the plain data has a key that its dataclass has dropped."""
    for made in _instances(value, plain, path, is_in_library_model=False):
        if made.is_in_library_model:
            continue
        known = [field.name for field in dataclasses.fields(made.instance)]
        for key in made.given:
            if key not in known:
                reason = f"{type(made.instance).__name__} has no such field: leave it out, or use one of {known}"
                raise Misfit(field_path(made.path, key), reason)


def _instances(value: Any, plain: Any, path: str, *, is_in_library_model: bool) -> Iterator[_Made]:
    """Parts that a validator has replaced by something of another shape are left out."""
    if not isinstance(plain, dict | list):
        return
    cls = type(value)
    parts: list[tuple[Any, Any, str]] = []
    if is_model(cls):
        model = model_class(cls)
        is_in_library_model = is_in_library_model or model.validates or not dataclasses.is_dataclass(cls)
        if is_root_model(cls):
            parts = [(value.root, plain, path)]
        elif isinstance(plain, dict):
            yield _Made(value, plain, path, is_in_library_model)
            values = model.field_values(value)
            for name, keys in zip(model.fields, field_names(cls), strict=False):  # a struct's tag comes last
                parts += [(values.get(name), plain[key], f"{path}.{key}") for key in keys if key in plain]
    elif isinstance(value, dict) and isinstance(plain, dict):
        pairs = zip(value.values(), plain.items(), strict=False)
        parts = [(item, part, field_path(path, key)) for item, (key, part) in pairs]
    elif isinstance(value, list | tuple | deque) and isinstance(plain, list):
        parts = [(item, part, f"{path}[{at}]") for at, (item, part) in enumerate(zip(value, plain, strict=False))]
    for item, part, place in parts:
        yield from _instances(item, part, place, is_in_library_model=is_in_library_model)
