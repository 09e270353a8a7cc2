"""Which objects hold state, and how their content is read and written."""

from __future__ import annotations

import sys
from collections import deque
from collections.abc import Iterable, Sequence
from dataclasses import is_dataclass
from datetime import date, datetime, time, timedelta
from enum import Enum, auto
from functools import cache, cached_property, lru_cache
from itertools import repeat
from types import (
    AsyncGeneratorType,
    GeneratorType,
    MemberDescriptorType,
    MethodDescriptorType,
    SimpleNamespace,
    WrapperDescriptorType,
)
from typing import Any

from actonce.core.app import library_of
from actonce.core.values.annotations import is_model, is_pydantic_model
from actonce.core.values.exact.classes import model_class
from actonce.features.changes import buffers, tables

ATOMS = frozenset((str, int, float, bool, bytes, type(None)))
ABSENT: Any = object()
"""The value of a key or an attribute that is not set."""
GENERATORS = (GeneratorType, AsyncGeneratorType)
ROW_STATES = frozenset(("_sa_instance_state", "_state"))

_TEXT_MODULES = ("decimal", "fractions", "ipaddress", "pathlib", "uuid", "zoneinfo", "pydantic.networks")
_MAIL_MODULES = ("email.message", "email.mime.", "email.charset", "email.header.")

_app_distributions = {""}
"""All but those that have a `library_of`, and those of handlers."""


def add_app_package(package: str) -> None:
    """That of a handler is the app's, with all that was installed together with it."""
    if (distribution := _library_of(package)) not in _app_distributions and not _is_built_in(package):
        _app_distributions.add(distribution)
        is_of_app.cache_clear()
        kind_of_class.cache_clear()


@cache
def is_of_app(module: str) -> bool:
    """Whether it is no library's."""
    package = module.partition(".")[0]
    return not _is_built_in(package) and _library_of(package) in _app_distributions


_library_of = cache(library_of)


def _is_built_in(package: str) -> bool:
    return package in sys.stdlib_module_names or package in ("actonce", "actonce_crdt", "actonce_transports")


def is_built_in(cls: type) -> bool:
    """Whether it is a class of Python or of Actonce."""
    return _is_built_in(package_of(cls))


def is_of_library(cls: type) -> bool:
    """Whether it is neither built in nor the app's."""
    return not is_built_in(cls) and not is_of_app(str(cls.__module__))


class Kind(Enum):
    """What an object is to a snapshot."""

    VALUE = auto()
    """Nothing changes it in place: a number, a text, an enum, a time."""
    SEQUENCE = auto()
    MAPPING = auto()
    SET = auto()
    OBJECT = auto()
    """A model, or an instance of the app's own class."""
    FOREIGN = auto()
    """An instance of any other class of a library. It is looked into if it holds only data."""
    TABLE = auto()
    BUFFER = auto()
    CLIENT = auto()
    """A connection, pool or lock. Its inside is no state of the run, and may hold credentials."""
    SECRET = auto()
    OPAQUE = auto()


COLLECTIONS = (Kind.SEQUENCE, Kind.MAPPING, Kind.SET)
OBJECTS = (Kind.OBJECT, Kind.FOREIGN)


def kind_of(value: object) -> Kind:
    """It depends on the class alone, because a proxy may refuse any attribute."""
    cls: type = type(value)
    return kind_of_class(cls)


@lru_cache(maxsize=4096)
def kind_of_class(cls: type) -> Kind:
    """As `kind_of`.

    This makes the guess `secret_is_a_credential`: a class named `Secret` is taken to hold a credential, so its inside
    is not stored. `unsaved.py` stops the wrong case.
    """
    if cls in ATOMS or cls in (date, time, datetime, timedelta) or issubclass(cls, Enum) or is_text(cls):
        return Kind.VALUE
    if issubclass(cls, list | tuple | deque | bytearray):
        return Kind.SEQUENCE
    if issubclass(cls, dict):
        return Kind.MAPPING
    if issubclass(cls, set | frozenset):
        return Kind.SET
    if tables.is_table(cls):
        return Kind.TABLE
    if cls in buffers.CLASSES.values():
        return Kind.BUFFER
    if _defines(cls, "get_secret_value") or cls.__name__ == "Secret":
        return Kind.SECRET
    if _is_client(cls):
        return Kind.CLIENT
    if is_model(cls) or cls is SimpleNamespace or is_mail(cls):
        return Kind.OBJECT
    if issubclass(cls, type) or is_built_in(cls):
        return Kind.OPAQUE
    if is_of_app(str(cls.__module__)):
        return Kind.OBJECT
    return Kind.FOREIGN if is_plain(cls) else Kind.OPAQUE  # type: ignore[arg-type]


@lru_cache(maxsize=4096)
def is_inert(cls: type) -> bool:
    """Whether an instance has nothing to record, whoever the app is: a value, or `ctx`."""
    return kind_of_class(cls) is Kind.VALUE or (package_of(cls) == "actonce" and not is_dataclass(cls))


def package_of(cls: Any) -> str:
    """The top-level package of a class or function."""
    return str(getattr(cls, "__module__", "")).partition(".")[0]


def is_text(cls: type) -> bool:
    """Whether `cls(str(value))` gives a value back."""
    is_pandas = package_of(cls) == "pandas" and cls.__name__ in ("Timestamp", "Timedelta", "Period")
    return is_pandas or cls is complex or package_of(cls) in _TEXT_MODULES or cls.__module__ in _TEXT_MODULES


def is_mail(cls: type) -> bool:
    """Whether it is a message of the `email` package, or a part of one."""
    return f"{cls.__module__}.".startswith(_MAIL_MODULES)


@lru_cache(maxsize=4096)
def is_plain(cls: type) -> bool:
    """Whether an instance is no more than its attributes: no part of it is written in C or in the standard library."""
    bases = [base for base in cls.__mro__[:-1] if package_of(base) not in ("abc", "typing", "collections")]
    members = (one for base in bases for one in vars(base).values() if _is_native_member(one, base))
    has_hidden_part = any(map(is_built_in, bases)) or any(members)
    return is_model(cls) or cls is SimpleNamespace or is_mail(cls) or not has_hidden_part


def _is_native_member(member: Any, cls: type) -> bool:
    return type(member) in (MethodDescriptorType, WrapperDescriptorType) and member.__objclass__ is cls


def _defines(cls: type, *names: str) -> bool:
    return any(name in vars(base) for base in cls.__mro__ for name in names)


def _is_client(cls: type) -> bool:
    """Whether instances of a class count as connections, whose inside is not stored.

    This makes the guess `closable_is_a_connection`: a context manager, or a class named `…Client`, is taken for a
    connection. `unsaved.py` stops the wrong case. `is_client_by_name` finds the app's classes that have only the name.
    """
    if package_of(cls) == "actonce":
        return not is_dataclass(cls)
    is_manager = _defines(cls, "__enter__", "__aenter__", "aclose")
    if is_model(cls):
        return is_manager and not is_of_app(cls.__module__)
    return _may_be_client(cls) and (is_manager or cls.__name__.endswith("Client"))


def _may_be_client(cls: type) -> bool:
    """An image, a buffer or a generator can be closed too."""
    return getattr(cls, "__hash__", None) is not None and not _defines(cls, "__next__", "__anext__")


def is_client_by_name(cls: type) -> bool:
    """Whether only its name makes a class of the app a client. It may as well be a customer."""
    can_close = _defines(cls, "__enter__", "__aenter__", "aclose", "close", "dispose")
    return kind_of_class(cls) is Kind.CLIENT and is_of_app(str(cls.__module__)) and not can_close


def is_connection(value: object) -> bool:
    """Whether a library's class, or one of Python's, says how to close it. The app's own may as well be a ticket."""
    bases = (base for base in type(value).__mro__ if not is_of_app(str(base.__module__)))
    can_close = any(_is_client(base) or (_may_be_client(base) and _defines(base, "close", "dispose")) for base in bases)
    return can_close and not is_row(value)


def is_row(value: object) -> bool:
    """Whether it is a row of SQLAlchemy or Django, whose attributes come and go as its session loads them."""
    attributes = getattr(value, "__dict__", {})
    return "_sa_instance_state" in attributes or type(attributes.get("_state")).__name__ == "ModelState"


def is_state_with_clients(cls: type) -> bool:
    """Whether a client that is given to a call directly is the app's state, which closes the clients in it."""
    return is_of_app(str(cls.__module__)) and not cls.__name__.endswith("Client")


def contents_of(objects: Sequence[Any], kind: Kind) -> Iterable[Any]:
    """A list or a dict for each of some objects of one class, without their slots. It may be the object's own."""
    match kind:
        case Kind.SEQUENCE | Kind.SET:
            return map(list, objects)
        case Kind.MAPPING:
            return map(dict, objects)
        case Kind.TABLE:
            return ({tables.digest(one): None} for one in objects)
        case Kind.BUFFER:
            return map(buffers.content_of, objects)
    return map(getattr, objects, repeat("__dict__"), repeat({}))


def slots_of(objects: Sequence[Any]) -> dict[str, list[Any]]:
    """The name of each slot of some objects of one class, with its value in each of them."""
    cls: type = type(objects[0])
    return {name: list(map(getattr, objects, repeat(name), repeat(ABSENT))) for name in _layout(cls)[0]}


def attributes_of(value: Any, content: dict[str, Any] | None = None) -> dict[str, Any]:
    """Private ones too, but no cached properties. Pydantic keeps its extras and private attributes in slots.

    Args:
        content: what its slots and its `__dict__` held earlier.
    """
    cls: type = type(value)
    slots, cached = _layout(cls)
    if content is None:
        content = {name: getattr(value, name, ABSENT) for name in slots}
        content.update(getattr(value, "__dict__", {}))
    return {name: one for name, one in content.items() if name not in cached and one is not ABSENT}


@lru_cache(maxsize=4096)
def _layout(cls: type) -> tuple[list[str], set[str]]:
    members = [(name, one) for base in cls.__mro__ for name, one in vars(base).items() if name != "__dict__"]
    slots = [name for name, one in members if type(one) is MemberDescriptorType]
    cached = {name for name, one in members if type(one).__name__ == cached_property.__name__}  # Django has its own
    return slots, {*cached, "__orig_class__"}


def set_attribute(value: Any, name: str, item: object) -> None:
    """Set it without the class's own code, which has run when the change was first made."""
    cls: type = type(value)
    if name not in _layout(cls)[0]:
        vars(value)[name] = item
    elif is_model(cls) and not is_pydantic_model(cls):
        model_class(cls).set_field(value, name, item)
    else:
        object.__setattr__(value, name, item)
