"""The messages between a replica and its worker process, over a private socket pair.

They are pickled, since both ends run the same code as the same user. Nothing pickled is stored or sent to a peer.
Arguments and results are pickled once more on their own, so that a bad one fails its call and not the connection.
"""

from __future__ import annotations

import io
import pickle
import struct
from collections.abc import Mapping
from dataclasses import dataclass
from enum import Enum, auto
from typing import Any, TypeAlias

import msgspec

from actonce.core.errors import ConfigError, told
from actonce.core.logs import LogScope
from actonce.core.on_doubt import OnDoubt
from actonce.core.trace_context import TraceContext
from actonce.core.values.exact.classes import model_class
from actonce.features.replay.identity import MAIN_BRANCH, Branch
from actonce.features.replay.records import Packing
from actonce.server.process.errors import SentError
from actonce.server.process.target import Target
from actonce_crdt import Turn

HEADER = struct.Struct("!Q")
"""The length of the message that follows."""


class Mode(Enum):
    """How a request is carried out."""

    NOW = auto()
    DECLARED = auto()
    """Its place in the order is fixed now. It is performed after `Start`."""
    NO_REPLY = auto()


class Function(Enum):
    """A function that stays in the worker, and that the replica calls during a request."""

    MAIN = auto()
    LOOKUP = auto()
    CHECK = auto()
    """Raises if a value does not fit the type that the handler asked for."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Scope:
    """Where in the handler a request is made."""

    step: str | None
    skippable: str
    may_differ: bool
    is_optional: bool
    invocation: int
    """The `Invoke` whose function makes it, or 0."""
    is_main_flow: bool
    branch: Branch = MAIN_BRANCH
    branch_number: int = 0
    """Names that asyncio task until `BranchEnded`."""
    is_alone: bool = False
    """Nothing else of the handler is running, as far as the worker can see."""
    is_operation: bool = False
    statement: bytes = b""
    item: bytes = b""
    previous: int | None = None
    """The number of the request that it follows."""
    is_handling_error: bool = False
    has_timer: bool = False
    """The handler has put a time limit of its own around the request."""
    is_durable_wait: bool = False


# From the replica


@dataclass(frozen=True, slots=True, kw_only=True)
class Begin:
    """Run an attempt."""

    target: Target
    task: str
    payload: bytes
    attempt: int
    epoch: int
    fence: int
    turn: Turn | None
    on_doubt: OnDoubt
    records_inputs: bool
    packing: Packing
    is_watched: bool
    may_leave_home: bool
    is_legacy: bool
    log_levels: Mapping[str, int]
    log_scope: LogScope | None
    trace: TraceContext | None


@dataclass(frozen=True, slots=True, kw_only=True)
class Reply:
    """The end of a request. With neither a value nor an error, the handler must stop."""

    request: int
    value: bytes | None = None
    error: SentError | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Invoke:
    """Call a function of a request, and answer with `Returned`."""

    request: int
    number: int
    function: Function
    args: tuple[Any, ...]
    step: str | None
    effect_key: str | None
    until: float
    """On the steady clock: when the gate closes for this call."""
    trace: TraceContext | None


@dataclass(frozen=True, slots=True)
class Abandon:
    """The replica no longer waits for this invocation."""

    number: int


@dataclass(frozen=True, slots=True)
class Unload:
    """End the attempt, which only waits. It will be replayed."""


# From the worker


@dataclass(frozen=True, slots=True)
class Began:
    """The handler is imported, and is called now."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Request:
    """A call of the handler's context: a method of `Operations` or of `Calls`."""

    number: int
    operation: str
    arguments: bytes
    scope: Scope
    mode: Mode

    @property
    def is_wait(self) -> bool:
        """Whether it may last for days."""
        return self.scope.is_durable_wait or self.operation == "gather"


@dataclass(frozen=True, slots=True)
class Start:
    """The handler awaits a request that it has declared."""

    request: int


@dataclass(frozen=True, slots=True)
class Cancel:
    """The handler no longer waits for a request."""

    request: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Returned:
    """The end of an invocation."""

    number: int
    value: bytes = b""
    error: SentError | None = None
    wants_retry: bool = False
    """The step's `retry_on` covers the error."""


@dataclass(frozen=True, slots=True)
class BranchEnded:
    """An asyncio task that has made requests is done."""

    number: int


@dataclass(frozen=True, slots=True)
class Logged:
    """The attributes of a log record."""

    record: dict[str, Any]


@dataclass(frozen=True, slots=True, kw_only=True)
class Ended:
    """The end of the handler."""

    result: bytes = b""
    error: SentError | None = None
    causes: tuple[int, ...] = ()
    """The errors that have crossed before, and from which `error` was raised."""
    is_reusable: bool
    """No function of this attempt is still running."""


ToWorker: TypeAlias = Begin | Reply | Invoke | Abandon | Unload
FromWorker: TypeAlias = Began | Request | Start | Cancel | Returned | BranchEnded | Logged | Ended


def frame(message: ToWorker | FromWorker) -> bytes:
    """The message with its header."""
    data = pickle.dumps(message, pickle.HIGHEST_PROTOCOL)
    return HEADER.pack(len(data)) + data


def dump(value: object, *, what: str) -> bytes:
    """Raises `ConfigError` if the value cannot be pickled."""
    data = io.BytesIO()
    try:
        _Pickler(data, pickle.HIGHEST_PROTOCOL).dump(value)
    except Exception as error:
        raise _cannot_cross(what, error) from None
    return data.getvalue()


class _Pickler(pickle.Pickler):
    def reducer_override(self, value: Any) -> Any:
        """Msgspec unpickles a struct through its constructor, which would run `__post_init__` again."""
        if not isinstance(value, msgspec.Struct):
            return NotImplemented
        model = model_class(type(value))
        if not model.has_hooks or not model.can_be_blank:
            return NotImplemented
        return _make_struct, (type(value), {**model.field_values(value), **model.attributes(value)})


def _make_struct(cls: type, values: Mapping[str, Any]) -> Any:
    model = model_class(cls)
    made = model.blank()
    for name, value in values.items():
        model.set_field(made, name, value)
    return made


def load(data: bytes, *, what: str) -> Any:
    """Raises `ConfigError` if a class of the value cannot be imported here."""
    try:
        return pickle.loads(data)
    except Exception as error:
        raise _cannot_cross(what, error) from None


def _cannot_cross(what: str, error: Exception) -> ConfigError:
    return ConfigError(
        f"{what} cannot pass between a replica and its worker process ({told(error)}): "
        "use plain data, or classes that are defined at the top of a module"
    )
