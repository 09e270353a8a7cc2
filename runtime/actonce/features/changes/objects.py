"""Which objects hold state, and how their content is read and written."""

from __future__ import annotations

import sys
from collections import deque
from dataclasses import is_dataclass
from enum import Enum, auto
from functools import cache, cached_property, lru_cache
from types import MemberDescriptorType, SimpleNamespace
from typing import Any

from actonce.core.values.annotations import is_model, is_pydantic_model
from actonce.core.values.exact.classes import model_class
from actonce.features.changes import tables
from actonce.features.steps import arguments

ATOMS = frozenset((str, int, float, bool, bytes, type(None)))

_app_packages: set[str] = set()


def add_app_package(package: str) -> None:
    """That of a handler is the app's, even if it is installed like a library."""
    if package not in _app_packages and package not in sys.stdlib_module_names and package != "actonce":
        _app_packages.add(package)
        is_of_app.cache_clear()
        kind_of_class.cache_clear()


@cache
def is_of_app(module: str) -> bool:
    """The package decides, since an extension module has no file and a lazy one imports when it is asked for one."""
    package = module.partition(".")[0]
    return package in _app_packages or (arguments.is_of_app(package) and arguments.is_of_app(module))


class Kind(Enum):
    """What an object is to a snapshot."""

    SEQUENCE = auto()
    MAPPING = auto()
    SET = auto()
    OBJECT = auto()
    """A model, or an instance of the app's own class."""
    TABLE = auto()
    CLIENT = auto()
    """A connection, pool or lock. Its inside is no state of the run, and may hold credentials."""
    OPAQUE = auto()


def kind_of(value: object) -> Kind:
    """It depends on the class alone, because a proxy may refuse any attribute."""
    cls: type = type(value)
    return kind_of_class(cls)


@lru_cache(maxsize=4096)
def kind_of_class(cls: type) -> Kind:
    """As `kind_of`."""
    if issubclass(cls, Enum | type):
        return Kind.OPAQUE
    if issubclass(cls, list | tuple | deque | bytearray):
        return Kind.SEQUENCE
    if issubclass(cls, dict):
        return Kind.MAPPING
    if issubclass(cls, set | frozenset):
        return Kind.SET
    if tables.is_table(cls):
        return Kind.TABLE
    if _is_client(cls):
        return Kind.CLIENT
    if _defines(cls, "__mapper__"):  # a row of SQLAlchemy, whose attributes come and go as its session loads them
        return Kind.OPAQUE
    return Kind.OBJECT if is_model(cls) or cls is SimpleNamespace or _is_own(cls) else Kind.OPAQUE


def package_of(cls: Any) -> str:
    """The top-level package of a class or function."""
    return str(getattr(cls, "__module__", "")).partition(".")[0]


def _defines(cls: type, name: str) -> bool:
    return any(name in vars(base) for base in cls.__mro__)


def _is_own(cls: type) -> bool:
    bases = [base for base in cls.__mro__ if package_of(base) not in ("abc", "typing", "collections")]
    return cls is not object and len(bases) > 1 and all(is_of_app(str(base.__module__)) for base in bases[:-1])


def _is_client(cls: type) -> bool:
    if package_of(cls) == "actonce":
        return not is_dataclass(cls)
    methods = ["__enter__", "__aenter__", "aclose"]
    if is_model(cls):
        return not is_of_app(cls.__module__) and any(_defines(cls, name) for name in methods)
    if getattr(cls, "__hash__", None) is None or _defines(cls, "__next__"):  # an image or a buffer can be closed too
        return False
    if not _is_own(cls):
        methods += ["close", "dispose"]
    return cls.__name__.endswith("Client") or any(_defines(cls, name) for name in methods)


def kind_of_root(value: object) -> Kind:
    """The state itself has the app's class even if that is installed as a library, or closes the clients in it."""
    package = package_of(type(value))
    kind = kind_of(value)
    if kind is Kind.CLIENT:
        return Kind.OBJECT if _is_own(type(value)) and not type(value).__name__.endswith("Client") else kind
    is_unknown = kind is Kind.OPAQUE and package not in sys.stdlib_module_names
    return (
        Kind.OBJECT if is_unknown and not isinstance(value, Enum) and not _defines(type(value), "__mapper__") else kind
    )


def content_of(value: Any, kind: Kind) -> Any:
    """A shallow copy as a list or a dict, or the digest of a table. None for what is not looked into."""
    match kind:
        case Kind.SEQUENCE:
            return list(value)
        case Kind.MAPPING:
            return dict(value)
        case Kind.SET:
            return dict.fromkeys(value)
        case Kind.OBJECT:
            return attributes_of(value)
        case Kind.TABLE:
            return tables.digest(value)
    return None


def attributes_of(value: Any) -> dict[str, Any]:
    """Private ones too, but no cached properties. Pydantic keeps its extras and private attributes in slots."""
    cls: type = type(value)
    slots, cached = _layout(cls)
    found = {name: getattr(value, name) for name in slots if hasattr(value, name)} | getattr(value, "__dict__", {})
    return {name: one for name, one in found.items() if name not in cached and name != "__orig_class__"}


@lru_cache(maxsize=4096)
def _layout(cls: type) -> tuple[list[str], set[str]]:
    members = [(name, one) for base in cls.__mro__ for name, one in vars(base).items() if name != "__dict__"]
    slots = [name for name, one in members if type(one) is MemberDescriptorType]
    return slots, {name for name, one in members if type(one) is cached_property}


def set_attribute(value: Any, name: str, item: object) -> None:
    """Set it without the class's own code, which has run when the change was first made."""
    cls: type = type(value)
    if name not in _layout(cls)[0]:
        vars(value)[name] = item
    elif is_model(cls) and not is_pydantic_model(cls):
        model_class(cls).set_field(value, name, item)
    else:
        object.__setattr__(value, name, item)
