"""Reads the annotations of users' functions and classes, whether they are text or lazy.

Each annotation is resolved alone, so a name that only type checkers import spoils no other. Pydantic is recognised by
its attributes and never imported.
"""

from __future__ import annotations

import annotationlib
import dataclasses
import inspect
import sys
import typing
from collections import ChainMap
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import lru_cache
from types import ModuleType, SimpleNamespace, UnionType
from typing import Annotated, Any, Final, NotRequired, Required, TypeVar, Union, get_args, get_origin

import msgspec

Scope = Mapping[str, Any]
_FORMAT = annotationlib.Format.FORWARDREF
"""A name that is not defined becomes a `ForwardRef`, which `resolve` treats as it treats text."""
_SCOPE = "__actonce_scope__"
"""On a class that was defined in a function: the types of that function, which its annotations may name."""
_FALLBACK: Scope = {"Json": Any}
"""`actonce.Json` is text that names itself."""


class Unresolved(Exception):
    """An annotation cannot be evaluated, as when only type checkers import one of its names."""


def signature(function: Callable[..., Any]) -> inspect.Signature:
    """As `inspect.signature`, but an annotation may name what is not defined. Pass annotations to `resolve`."""
    return inspect.signature(function, annotation_format=_FORMAT)


def written_annotations(owner: Any) -> Mapping[str, Any]:
    """The annotations of a function, or of a class without its bases. Pass each to `resolve`."""
    try:
        return annotationlib.get_annotations(owner, format=_FORMAT)
    except TypeError, ValueError:  # it is neither
        return {}


def is_pydantic_model(annotation: Any) -> bool:
    """Whether this is a model class of pydantic 2."""
    return (
        isinstance(annotation, type)
        and hasattr(annotation, "model_validate")
        and hasattr(annotation, "model_parametrized_name")  # libraries add the common methods to models of pydantic 1
    )


def is_root_model(cls: type) -> bool:
    """Return whether a class derives from pydantic's `RootModel`."""
    return getattr(sys.modules.get("pydantic.root_model"), "RootModel", None) in cls.__mro__


def is_model(annotation: Any) -> bool:
    """Whether this is a dataclass, a pydantic model or a msgspec struct, with or without type arguments."""
    cls = get_origin(annotation) or annotation
    if not isinstance(cls, type):
        return False
    return dataclasses.is_dataclass(cls) or issubclass(cls, msgspec.Struct) or is_pydantic_model(cls)


def is_typed_dict(cls: Any) -> bool:
    """Whether this is a TypedDict, of `typing` or of `typing_extensions`."""
    return isinstance(cls, type) and issubclass(cls, dict) and hasattr(cls, "__required_keys__")


def is_named_tuple(cls: Any) -> bool:
    """Whether this is a class of named tuples."""
    return isinstance(cls, type) and issubclass(cls, tuple) and hasattr(cls, "_fields")


def is_union(annotation: Any) -> bool:
    """Whether this is `A | B`, `Union[A, B]` or `Optional[A]`."""
    return get_origin(annotation) in (Union, UnionType)


def bare(annotation: Any) -> Any:
    """The annotation without `Annotated`, `NewType`, aliases and the like around it."""
    while not isinstance(annotation, type):
        origin = get_origin(annotation)
        if origin in (Annotated, Final, Required, NotRequired):
            annotation = get_args(annotation)[0]
        elif isinstance(annotation, typing.NewType):
            annotation = annotation.__supertype__
        elif type(annotation).__name__ == "TypeAliasType":
            annotation = annotation.__value__
        elif type(origin).__name__ == "TypeAliasType":
            annotation = _substitute(
                origin.__value__, dict(zip(origin.__type_params__, get_args(annotation), strict=False))
            )
        else:
            return type(None) if annotation is None else annotation
    return annotation


def resolve(annotation: Any, *scopes: Scope) -> Any:
    """Evaluate the text in an annotation. The first scope that has a name gives it.

    Raises:
        Unresolved: that failed.
    """
    if isinstance(annotation, type):
        return annotation
    names: Scope = ChainMap(*scopes, _FALLBACK)  # type: ignore[arg-type]
    # A nested function is new in each call, and so is resolved anew. The mere name of a class needs no evaluation.
    if isinstance(annotation, str) and isinstance(named := names.get(annotation), type):
        return named
    holder = SimpleNamespace(__annotations__={"value": annotation})
    try:
        return typing.get_type_hints(holder, {}, names, include_extras=True)["value"]
    except Exception as error:  # an annotation may be any expression, or none
        raise Unresolved(str(error)) from None


def local_scope(function: Callable[..., Any]) -> Scope:
    """The types that the functions around `function` define: those in its closure, and those of calls still running."""
    name = getattr(function, "__qualname__", "")
    if "<locals>" not in name or not inspect.isfunction(function):
        return {}
    found = closure(function)
    frame = inspect.currentframe()
    while frame is not None:
        if frame.f_globals is function.__globals__ and name.startswith(f"{frame.f_code.co_qualname}."):
            found = {**frame.f_locals, **found}
        frame = frame.f_back
    scope = {key: value for key, value in found.items() if _may_annotate(value)}
    for value in scope.values():
        has_fields = dataclasses.is_dataclass(value) or is_typed_dict(value) or is_named_tuple(value)
        if has_fields and isinstance(value, type) and "<locals>" in value.__qualname__:
            setattr(value, _SCOPE, {**scope, **vars(value).get(_SCOPE, {})})
    return scope


def closure(function: Any) -> dict[str, Any]:
    """The variables that a function takes from the functions around it."""
    found = {}
    if inspect.isfunction(function):
        for name, cell in zip(function.__code__.co_freevars, function.__closure__ or (), strict=True):
            with suppress(ValueError):  # not assigned yet
                found[name] = cell.cell_contents
    return found


def _may_annotate(value: object) -> bool:
    return isinstance(value, type | ModuleType | TypeVar | typing.NewType) or get_origin(value) is not None


def field_types(annotation: Any) -> Mapping[str, Any]:
    """The annotations of a class by field, with its type arguments filled in. `Any` stands for an unresolved one."""
    cls = get_origin(annotation) or annotation
    types = _class_annotations(cls)
    arguments = dict(zip(getattr(cls, "__parameters__", ()), get_args(annotation), strict=False))
    return {name: _substitute(one, arguments) for name, one in types.items()} if arguments else types


@lru_cache(maxsize=1024)
def _class_annotations(cls: type) -> Mapping[str, Any]:
    types: dict[str, Any] = {}
    for base in reversed(cls.__mro__):
        own = vars(base)
        for parent in own.get("__orig_bases__", ()):  # as in `class Orders(Page[Order])`
            arguments = dict(zip(getattr(get_origin(parent), "__parameters__", ()), get_args(parent), strict=False))
            types = {name: _substitute(one, arguments) for name, one in types.items()}
        scopes = (
            {base.__name__: base, **{one.__name__: one for one in own.get("__type_params__", ())}},
            {name: value for name, value in own.items() if isinstance(value, type)},
            own.get(_SCOPE, {}),
            getattr(own.get("__init__"), "__globals__", {}),  # its module may have left `sys.modules`
            getattr(sys.modules.get(base.__module__), "__dict__", {}),
        )
        for name, written in written_annotations(base).items():
            try:
                types[name] = resolve(written, *scopes)
            except Unresolved:
                types[name] = Any
    return types


def _substitute(annotation: Any, arguments: Mapping[Any, Any]) -> Any:
    if isinstance(annotation, TypeVar):
        return arguments.get(annotation, annotation)
    parameters = getattr(annotation, "__parameters__", ()) if get_origin(annotation) is not None else ()
    return annotation[tuple(arguments.get(one, one) for one in parameters)] if parameters else annotation
