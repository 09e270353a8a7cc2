"""Records an exception as plain data, and rebuilds it for a replay.

Rebuilding imports nothing, unpickles nothing and does not call the class's `__init__`. It looks for the class among
those that this process has loaded, makes an empty instance, and sets the recorded attributes.
"""

from __future__ import annotations

import math
import sys
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from types import MemberDescriptorType
from typing import Any

from actonce.core.errors import (
    ConfigError,
    GateClosed,
    KeyReused,
    MemoryInvalid,
    NeedsUpgrade,
    NonRetryable,
    PayloadInvalid,
    PayloadTooLarge,
    ReplicaFailed,
    StepsChanged,
    ValueUnavailable,
    storable,
)
from actonce.core.url_keys import mask_url_keys
from actonce_crdt import ValueInvalid, pack_value, unpack_value

ERROR_BYTES_MAX = 96 * 1024
"""An error is stored inline, so that it travels in one update with the result that follows it."""
TEXT_CHARS_MAX = 16_000
SUMMARY_CHARS_MAX = 200
DEPTH_MAX = 9
LOCAL_CLASSES_MAX = 16

CONTROL_ERRORS = (
    ConfigError,
    GateClosed,
    KeyReused,
    MemoryInvalid,
    NeedsUpgrade,
    PayloadInvalid,
    PayloadTooLarge,
    ReplicaFailed,
    StepsChanged,
    ValueUnavailable,
)
"""These describe the replica or a misuse, not the step's work. They are neither recorded nor retried by a step."""

RECORD = "_actonce_record"
"""The attribute in which the copy of an error from another process keeps the record of the original."""

_STAND_IN = "_actonce_stand_in"
_VALIDATION_ERROR = ("pydantic_core._pydantic_core", "ValidationError")
"""It exists only through a factory. Tools raise it often, and an effect cannot be run again to get it."""
_HTTP_PACKAGES = ("httpx", "httpx2")
_DROPPED_HEADERS = ("set-cookie", "content-encoding", "content-length", "transfer-encoding")


def related(error: BaseException, *, implicit: bool) -> Iterator[BaseException]:
    """The error, the members of a group, and what it was raised from. With `implicit`, also what was being handled."""
    seen: set[int] = set()
    pending: list[BaseException | None] = [error]
    while pending:
        one = pending.pop()
        if one is not None and id(one) not in seen:
            seen.add(id(one))
            yield one
            pending += [one.__cause__, one.__context__ if implicit else None]
            pending += one.exceptions if isinstance(one, BaseExceptionGroup) else ()


def is_control(error: BaseException) -> bool:
    """Whether this is a cancellation or one of `CONTROL_ERRORS`, perhaps wrapped by a framework."""
    causes = related(error, implicit=False)
    return not isinstance(error, Exception) or any(isinstance(one, CONTROL_ERRORS) for one in causes)


def is_non_retryable(error: BaseException) -> bool:
    """Whether this is a `NonRetryable`, was raised from one, or is a group that holds one."""
    return any(isinstance(one, NonRetryable) for one in related(error, implicit=False))


# Recording


class _Unstorable(Exception):
    pass


def pack_error(error: Exception) -> bytes:
    """The record of an error. Attributes that are not data, or are too large, are left out. Never raises."""
    if isinstance(original := vars(error).get(RECORD), bytes):
        return original
    try:
        record = _describe(error, depth=0)
        attributes = record["attributes"]
        by_size = sorted(attributes, key=lambda name: len(pack_value(attributes[name])))
        while len(packed := pack_value(record)) > ERROR_BYTES_MAX and by_size:
            del attributes[by_size.pop()]
            record["complete"] = False
        if len(packed) <= ERROR_BYTES_MAX:
            return packed
    except (_Unstorable, ValueInvalid, RecursionError):
        pass
    return pack_value(_outline(error))


def _outline(error: Exception) -> dict[str, Any]:
    """The class and the message alone."""
    try:
        text = storable(str(error))[:TEXT_CHARS_MAX]
    except Exception:
        text = ""
    classes = [cls for cls in type(error).__mro__ if issubclass(cls, Exception) and _STAND_IN not in vars(cls)]
    names = [[_module_name(cls.__module__), cls.__qualname__] for cls in classes]
    return {"classes": names, "text": text, "attributes": {}, "complete": False}


def _describe(error: Exception, depth: int) -> dict[str, Any]:
    record = _outline(error)
    record["complete"] = True
    if isinstance(error, ExceptionGroup):
        record["group"] = [storable(error.message), [_encode(one, depth + 1) for one in error.exceptions]]
    if tuple(record["classes"][0]) == _VALIDATION_ERROR:
        record["validation"] = _describe_validation(error, depth)
    found = {name: value for name, value in _slots(error) if value is not None} | vars(error)
    found.pop(RECORD, None)
    if not isinstance(error, ExceptionGroup):
        found["args"] = error.args
    if isinstance(error.__cause__, Exception):
        with suppress(_Unstorable):
            record["cause"] = _encode(error.__cause__, depth + 2)
    for name, value in found.items():
        try:
            record["attributes"][name] = _encode(value, depth + 1)
        except Exception:  # not data, or an object that cannot be read
            record["complete"] = False
    return record


def _describe_validation(error: Any, depth: int) -> list[Any]:
    details = []
    for detail in error.errors():
        kept = {"input": None}
        for name, value in detail.items():
            with suppress(_Unstorable):
                kept[name] = _encode(value, depth + 2)
        details.append(["dict", kept])
    return [error.title, details]


def _slot_descriptors(cls: type) -> dict[str, MemberDescriptorType]:
    """Attributes outside `__dict__`, such as `OSError.errno`."""
    bases = [base for base in reversed(cls.__mro__) if base not in (BaseException, BaseExceptionGroup)]
    return {name: one for base in bases for name, one in vars(base).items() if isinstance(one, MemberDescriptorType)}


def _slots(error: Exception) -> Iterator[tuple[str, object]]:
    for name, descriptor in _slot_descriptors(type(error)).items():
        with suppress(AttributeError):
            yield name, descriptor.__get__(error)


def _encode(value: Any, depth: int) -> Any:
    """A scalar as it is, and anything else as [tag, content]."""
    if isinstance(value, str):
        return storable(value)
    if isinstance(value, bytes):
        return _masked_bytes(value)
    if value is None or (isinstance(value, int) and abs(value) < 2**63):
        return value
    if isinstance(value, float) and math.isfinite(value):
        return value
    if depth >= DEPTH_MAX:
        raise _Unstorable
    if isinstance(value, list | tuple):
        return ["list" if isinstance(value, list) else "tuple", [_encode(item, depth + 1) for item in value]]
    if isinstance(value, dict) and all(isinstance(key, str) for key in value):
        return ["dict", {storable(key): _encode(item, depth + 1) for key, item in value.items()}]
    if isinstance(value, Exception):
        return ["error", _describe(value, depth + 1)]
    for package in _HTTP_PACKAGES:
        module = sys.modules.get(package)
        if module is not None and isinstance(value, module.Request):
            return ["request", _encode_request(package, value)]
        if module is not None and isinstance(value, module.Response):
            return ["response", _encode_response(package, value)]
    raise _Unstorable


def _encode_request(package: str, request: Any) -> list[str]:
    """Without its headers, query and body, which hold credentials."""
    return [package, request.method, storable(str(request.url.copy_with(userinfo=b"", query=None)))]


def _masked_bytes(content: bytes) -> bytes:
    """Error pages quote the URL."""
    return mask_url_keys(content.decode("latin-1")).encode("latin-1")


def _encode_response(package: str, response: Any) -> list[Any]:
    headers = [
        [name, storable(value)] for name, value in response.headers.multi_items() if name not in _DROPPED_HEADERS
    ]
    content = b""
    request = None
    with suppress(RuntimeError):  # a stream that was not read
        content = _masked_bytes(response.content[: ERROR_BYTES_MAX // 3])
    with suppress(RuntimeError):  # made by hand
        request = _encode_request(package, response.request)
    return [package, response.status_code, headers, content, request]


def _module_name(name: object) -> str:
    """The simulator imports an agent's file once for each process, as `name@process`."""
    return str(name).partition("@")[0]


# Rebuilding


@dataclass(frozen=True, slots=True)
class Rebuilt:
    """A recorded error as an exception."""

    error: Exception
    is_catchable: bool
    """Every `except` clause that caught the original catches it."""
    is_complete: bool
    """It also has all the original's attributes."""


def rebuild_error(packed: bytes, home: str) -> Rebuilt:
    """The recorded error, of its own class if possible. `home` is the name of the handler's module.

    A class that is not loaded is replaced by one of its name with the bases that are. No handler that runs here can
    name the original in an `except` clause, so it takes the same path.
    """
    builder = _Builder(home)
    error = builder.build(unpack_value(packed))
    return Rebuilt(error=error, is_catchable=builder.is_catchable, is_complete=builder.is_complete)


def summary(packed: bytes) -> str:
    """The class and message of a recorded error, for display."""
    record = unpack_value(packed)
    return f"{record['classes'][0][1]}: {record['text'][:SUMMARY_CHARS_MAX]}"


class _Builder:
    def __init__(self, home: str) -> None:
        self._home = home
        self.is_catchable = True
        self.is_complete = True

    def build(self, record: dict[str, Any]) -> Exception:
        self.is_complete &= record["complete"]
        found = [self._find(module, name) for module, name in record["classes"]]
        if "validation" in record and found[0]:
            with suppress(Exception):
                return self._build_validation(found[0][0], *record["validation"])
        # A subclass may take the name of its base, and add other bases. That name then finds the wrong class.
        if len(found[0]) == 1 and all(issubclass(found[0][0], tuple(classes)) for classes in found if classes):
            with suppress(Exception):
                error = self._instantiate(found[0][0], record)
                if storable(str(error))[:TEXT_CHARS_MAX] == storable(record["text"]):
                    return error
        self.is_complete &= bool(found[0])
        loaded = [classes for classes in found if classes]
        while loaded:
            with suppress(Exception):
                return self._instantiate(_stand_in(record, [cls for classes in loaded for cls in classes]), record)
            del loaded[0]  # it cannot be made without its constructor
            self.is_catchable = False
            self.is_complete = False
        return Exception(record["text"])

    def _build_validation(self, cls: Any, title: str, encoded: list[Any]) -> Exception:
        details = [self._decode(detail) for detail in encoded]
        error: Exception
        try:
            error = cls.from_exception_data(title, details)
        except (KeyError, TypeError):  # a custom type of error, or one whose context is not data
            custom = sys.modules["pydantic_core"].PydanticCustomError
            error = cls.from_exception_data(title, [one | {"type": custom(one["type"], one["msg"])} for one in details])
            self.is_complete = False
        return error

    def _instantiate(self, cls: Any, record: dict[str, Any]) -> Exception:
        if "group" in record:
            message, members = record["group"]
            error: Exception = BaseExceptionGroup.__new__(cls, message, [self._decode(one) for one in members])
        else:
            native = next(base for base in cls.__mro__ if not _has_own_new(base))
            error = native.__new__(cls)
            BaseException.__setattr__(error, "args", (record["text"],))  # a frozen dataclass refuses assignments
        slots = _slot_descriptors(cls)
        for name, encoded in record["attributes"].items():
            try:
                value = self._decode(encoded)
                if name == "args":
                    BaseException.__setattr__(error, "args", value)
                elif name in slots:
                    slots[name].__set__(error, value)
                else:
                    vars(error)[name] = value
            except (_Unstorable, AttributeError, TypeError):
                self.is_complete = False
        if "cause" in record:
            cause = _Builder(self._home).build(record["cause"][1])  # nothing catches it, so it need not be exact
            BaseException.__setattr__(error, "__cause__", cause)
        return error

    def _decode(self, encoded: Any) -> Any:
        match encoded:
            case ["list", items]:
                return [self._decode(item) for item in items]
            case ["tuple", items]:
                return tuple(self._decode(item) for item in items)
            case ["dict", items]:
                return {key: self._decode(item) for key, item in items.items()}
            case ["error", record]:
                return self.build(record)
            case ["request", [package, method, url]]:
                return _http_package(package).Request(method, url)
            case ["response", [package, status, headers, content, request]]:
                return _http_package(package).Response(
                    status,
                    headers=[(name.encode(), value.encode()) for name, value in headers],
                    content=content,
                    request=request and self._decode(["request", request]),
                )
            case list():
                raise _Unstorable
            case _:
                return encoded

    def _find(self, module: str, qualname: str) -> list[type[Exception]]:
        """The loaded classes of this name. A class that a function defines exists once for each call."""
        found: Any = sys.modules.get(self._home if module == _module_name(self._home) else module)
        for part in qualname.split("."):
            found = getattr(found, "__dict__", {}).get(part)
        if isinstance(found, type) and issubclass(found, Exception):
            return [found]
        alike = [cls for cls in _subclasses() if (_module_name(cls.__module__), cls.__qualname__) == (module, qualname)]
        return alike[-LOCAL_CLASSES_MAX:]


def _has_own_new(cls: type) -> bool:
    """Whether its `__new__` is written in Python, and so may need arguments or do anything."""
    return hasattr(cls.__new__, "__code__")


def _http_package(name: str) -> Any:
    if name not in _HTTP_PACKAGES or name not in sys.modules:
        raise _Unstorable
    return sys.modules[name]


def _subclasses() -> list[type[Exception]]:
    found: dict[type[Exception], None] = {}
    pending: list[type[Exception]] = [Exception]
    while pending:
        fresh = [cls for cls in type.__subclasses__(pending.pop()) if cls not in found and _STAND_IN not in vars(cls)]
        found.update(dict.fromkeys(fresh))
        pending += fresh
    return list(found)


def _stand_in(record: dict[str, Any], classes: list[type[Exception]]) -> type:
    """A class with the recorded name and message that derives from all these classes."""
    module, qualname = record["classes"][0]
    bases = [cls for cls in classes if not any(other is not cls and issubclass(other, cls) for other in classes)]
    text = record["text"]
    namespace = {"__module__": module, "__qualname__": qualname, "__str__": lambda self: text, _STAND_IN: True}
    return type(qualname.rpartition(".")[2], tuple(dict.fromkeys(bases)), namespace)
