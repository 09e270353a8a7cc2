"""Validates an instance again where the checks of its class cannot be skipped, and refuses it if that changes it.

Suppose that a validator turns euros into cents. An instance with `price=1200` has passed it once, and would come out of
a second validation with `price=120000`. `reading.py` normally avoids that by setting the fields directly. It cannot in
two cases: the class allows no instance without its checks, or the sender may not skip them.

**Invariant: the reader gets an instance that has passed its checks and equals the one that was sent, or an error.**
"""

from __future__ import annotations

import copy
from collections import deque
from collections.abc import Mapping
from typing import Any

from actonce.core.values.annotations import is_model
from actonce.core.values.exact.classes import model_class
from actonce.core.values.plain_values import to_plain
from actonce.core.values.restoring import Misfit, build
from actonce_crdt.values import field_path

_CONVERTED_TWICE = "its class would convert it a second time"
_CHANGED = "validation would change it, and this sender may not skip validation: send the input as a dict"


def validate_unchanged(annotation: Any, plain: Any, path: str) -> Any:
    """Return a validated instance that still has this plain form. It is for a class that cannot be made blank.

    Raises:
        Misfit: the plain form is invalid, or validation changes it.
    """
    validated = build(copy.deepcopy(plain), annotation, path)  # a validator may change what it gets
    _check_equal(plain, to_plain(validated, path), path, reason=_CONVERTED_TWICE)
    return validated


def validate_like(sent: Any, annotation: Any, plain: Any, path: str) -> Any:
    """Return a validated instance that equals `sent`, which was restored from the notes of an untrusted sender.

    Raises:
        Misfit: the instance is invalid, or validation changes it.
    """
    model = model_class(type(sent))
    given = copy.deepcopy(plain)
    # The plain form lacks the fields that pydantic excludes, and they must pass the checks too.
    for name, value in model.field_values(sent).items():
        is_excluded = type(given) is dict and model.is_pydantic and model.cls.model_fields[name].exclude
        if is_excluded and (value is not None or name in sent.model_fields_set):
            given[model.fields[name].alias or name] = copy.deepcopy(value)
    validated = build(given, annotation, path)
    _check_equal(sent, validated, path, reason=_CHANGED)
    return validated


def _check_equal(sent: Any, validated: Any, path: str, *, reason: str) -> None:
    """Raise `Misfit` with the path of the first part in which the two differ.

    On its way, it marks those fields of `validated` as unset that are so in `sent`. The plain form has all fields, so
    pydantic takes them all for set.
    """
    if is_model(type(sent)) and type(validated) is type(sent):
        model = model_class(type(sent))
        validated_values = model.field_values(validated)
        for name, value in model.field_values(sent).items():
            _check_equal(value, validated_values.get(name), f"{path}.{name}", reason=reason)
        if model.is_pydantic:
            _check_equal(sent.__pydantic_extra__, validated.__pydantic_extra__, path, reason=reason)
            validated.model_fields_set.intersection_update(sent.model_fields_set)
    elif isinstance(sent, Mapping) and isinstance(validated, Mapping) and sent.keys() == validated.keys():
        for key, value in sent.items():
            _check_equal(value, validated[key], field_path(path, str(key)), reason=reason)
    elif isinstance(sent, list | tuple | deque) and isinstance(validated, list | tuple | deque):
        if len(sent) != len(validated):
            raise Misfit(path, reason)
        for index, (item, validated_item) in enumerate(zip(sent, validated, strict=True)):
            _check_equal(item, validated_item, f"{path}[{index}]", reason=reason)
    # A field of the type `Any` keeps the plain form that it was given, which is no change.
    elif sent != validated and to_plain(sent, path, in_model=True) != validated:
        raise Misfit(path, reason)
