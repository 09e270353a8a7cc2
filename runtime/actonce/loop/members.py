"""Finds the members of a `FallbackModel`, and puts other models in their places without changing the user's objects."""

import inspect
from collections.abc import Callable
from contextlib import suppress
from functools import cache

from pydantic_ai.models import Model
from pydantic_ai.models.fallback import FallbackModel
from pydantic_ai.models.wrapper import WrapperModel


def members_of(model: Model) -> list[Model]:
    """Return the models that may answer, without their wrappers, in the order in which they are asked."""
    if isinstance(model, FallbackModel):
        return [member for part in model.models for member in members_of(part)]
    if isinstance(model, WrapperModel):
        return members_of(model.wrapped)
    return [model]


def with_members(model: Model, replace: Callable[[Model], Model]) -> Model:
    """Return a model like this one, which asks `replace(member)` in place of each member."""
    if isinstance(model, FallbackModel):
        return _view(model, "models", [with_members(part, replace) for part in model.models])
    if isinstance(model, WrapperModel) and len(members_of(model)) > 1:
        return _view(model, "wrapped", with_members(model.wrapped, replace))
    return replace(model)


def _view(model: Model, name: str, value: object) -> Model:
    """Return an object that shares all attributes but one with the model.

    The model itself must not change, since many turns use it at once. A copy would lose what a user's wrapper assigns
    to its own attributes, such as a count of requests.
    """
    cls: type = type(model)
    view: Model = object.__new__(_with_slot(cls, name))
    view.__dict__ = vars(model)
    for slot in _slots_of(cls):
        with suppress(AttributeError):  # the slot is empty
            object.__setattr__(view, slot, object.__getattribute__(model, slot))
    object.__setattr__(view, name, value)
    return view


@cache
def _with_slot(cls: type, name: str) -> type:
    """Derive a class that keeps this attribute in a slot, which takes precedence over an object's `__dict__`."""
    return type(cls.__name__, (cls,), {"__slots__": (name,), "__module__": cls.__module__})


@cache
def _slots_of(cls: type) -> list[str]:
    return [name for name, _ in inspect.getmembers(cls, inspect.ismemberdescriptor)]
