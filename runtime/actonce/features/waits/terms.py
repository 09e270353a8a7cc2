"""What a wait for a signal takes as its answer, and how that is described to an operator. Pure."""

from __future__ import annotations

import inspect
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from enum import IntFlag
from functools import lru_cache
from typing import Any, Literal, NamedTuple, get_args, get_origin

import msgspec

from actonce.core.values.annotations import bare, is_pydantic_model, is_union

DESCRIPTION_BYTES_MAX = 16_000
"""A longer description of a type is stored without its schema, so that it fits into one entry."""

_read_by_adapter: ContextVar[str | None] = ContextVar("actonce_signal_read_by_adapter", default=None)


class Terms(IntFlag):
    """The number that the first step of a wait for a signal records, so that every replica can judge an answer.

    Release 0.9.0 recorded only `NEEDS_VALUE`. So a wait that it has begun takes any signal of its name.
    """

    NONE = 0
    NEEDS_VALUE = 1
    """Its `returns=` is no boolean, so the dashboard asks for a value."""
    QUESTION = 2
    """It waits for an approval, and takes only the answers to its own question."""
    YES_OR_NO = 4
    """The answer must be true or false."""
    FIRST = 8
    """It belongs to the task's first question of this name, whose answer needs no id."""
    SAME_QUESTION = 16
    """It waits again for the question of the previous wait of this name."""
    ELSEWHERE = 32
    """A post has asked the question, so the user of the task's chat may not answer it."""


class Expected(NamedTuple):
    """What follows from a wait's `returns=`. It is plain data, since the type itself may stay in a worker process."""

    is_yes_or_no: bool
    """If the wait is an approval, it takes only true or false."""
    description: str
    """For a type that is no boolean, a JSON object with its "name" and its JSON "schema". Otherwise it is empty."""


@contextmanager
def read_by_adapter(signal: str) -> Iterator[None]:
    """Let the waits for this signal take any value, since an adapter reads it, such as a text for a denial."""
    token = _read_by_adapter.set(signal)
    try:
        yield
    finally:
        _read_by_adapter.reset(token)


def expected_by(signal: str, returns: Any) -> Expected:
    """Return what `ctx.wait_for(signal, returns=returns)` expects."""
    if returns is None:
        return Expected(is_yes_or_no=_read_by_adapter.get() != signal, description="")
    if _booleans_in(returns) == {True, False}:
        return Expected(is_yes_or_no=bare(returns) is bool, description="")
    try:
        description = _describe(returns)
    except TypeError, NameError:  # JSON Schema cannot express every type, and an annotation may be unresolved
        description = _description(returns, schema={})
    return Expected(is_yes_or_no=False, description=description)


def _booleans_in(annotation: Any) -> set[bool]:
    """`int` has none here: a handler that asks for a number does not mean an approval to count as 1."""
    annotation = bare(annotation)
    if annotation in (bool, Any, object):
        return {True, False}
    if get_origin(annotation) is Literal:
        return {choice for choice in get_args(annotation) if isinstance(choice, bool)}
    if is_union(annotation):
        return {boolean for member in get_args(annotation) for boolean in _booleans_in(member)}
    return set()


@lru_cache(maxsize=256)  # every replay passes every wait
def _describe(returns: Any) -> str:
    description = _description(returns, msgspec.json.schema(returns, schema_hook=_schema_of_class))
    return description if len(description.encode()) <= DESCRIPTION_BYTES_MAX else _description(returns, schema={})


def _description(returns: Any, schema: dict[str, Any]) -> str:
    name = returns.__name__ if isinstance(returns, type) else inspect.formatannotation(returns)
    return msgspec.json.encode({"name": name[:1000], "schema": schema}, enc_hook=str).decode()


def _schema_of_class(cls: Any) -> dict[str, Any]:
    """For the classes that msgspec does not know. An empty schema allows any value."""
    if not is_pydantic_model(cls):
        return {}
    try:
        return dict(cls.model_json_schema())
    except Exception:  # pydantic refuses a model with a field of an arbitrary class
        return {}
