"""Log records that name their replica, task and trace, and their format as JSON."""

from __future__ import annotations

import json
import logging
from contextvars import ContextVar
from datetime import UTC, datetime
from typing import NamedTuple

from actonce.core.trace_context import current_trace_context

PREFIX = "actonce_"
FIELDS = ("replica", "task", "attempt", "trace_id", "span_id")

_NOT_EXTRA = frozenset({*vars(logging.makeLogRecord({})), "message", "asctime", *(PREFIX + name for name in FIELDS)})

_canary = logging.getLogger("actonce.canary")
"""Nobody disables it by name. So if it is disabled, all existing loggers were."""


def revive_loggers() -> None:
    """Enable Actonce's loggers if `dictConfig` or `fileConfig` has disabled them, as both do by default."""
    if _canary.disabled:
        for name, logger in list(logging.root.manager.loggerDict.items()):
            if name.partition(".")[0] == "actonce" and isinstance(logger, logging.Logger):
                logger.disabled = False


class LogScope(NamedTuple):
    """The attempt that a record is about."""

    replica: str
    task: str
    attempt: int

    def as_extra(self) -> dict[str, object]:
        """The `extra` of a record that is logged outside the attempt."""
        return {PREFIX + name: value for name, value in self._asdict().items()}


log_scope: ContextVar[LogScope | None] = ContextVar("actonce_log_scope", default=None)


def add_log_context(record: logging.LogRecord) -> bool:
    """A filter for a logging handler, which tells each record where it was logged.

    It sets `actonce_replica`, `actonce_task`, `actonce_attempt`, `actonce_trace_id` and `actonce_span_id`. Each is
    None where there is no such thing, as outside a task handler.
    """
    scope = log_scope.get()
    trace = current_trace_context()
    found: dict[str, object] = scope._asdict() if scope is not None else {}
    if trace is not None:
        found["trace_id"] = f"{trace.trace_id:032x}"
        found["span_id"] = f"{trace.span_id:016x}"
    for name in FIELDS:
        vars(record).setdefault(PREFIX + name, found.get(name))
    return True


class JsonLogFormatter(logging.Formatter):
    """Formats a log record as one line of JSON, with the fields of `add_log_context`.

    Behind a `QueueHandler`, add that filter to the `QueueHandler`: the listener's thread knows of no task.

    Args:
        replica: the name for records from outside a task handler.
    """

    def __init__(self, *, replica: str | None = None) -> None:
        super().__init__()
        self._replica = replica

    def format(self, record: logging.LogRecord) -> str:
        """The line. It is ASCII, so quoted text cannot control a terminal."""
        add_log_context(record)
        attributes = vars(record)
        time = datetime.fromtimestamp(record.created, UTC).isoformat(timespec="milliseconds")
        line = {
            "time": time.replace("+00:00", "Z"),
            "level": record.levelname.lower(),
            "logger": record.name,
            "message": record.getMessage(),
            **{name: attributes[PREFIX + name] for name in FIELDS},
            "exception": record.exc_text or (self.formatException(record.exc_info) if record.exc_info else None),
            "stack": record.stack_info,
            "extra": {str(name): _plain(value) for name, value in attributes.items() if name not in _NOT_EXTRA} or None,
        }
        line["replica"] = line["replica"] or self._replica
        return json.dumps({name: value for name, value in line.items() if value is not None}, default=str)


def _plain(value: object) -> object:
    """The value, or its `repr` if JSON cannot hold it."""
    try:
        json.dumps(value, default=str, allow_nan=False)
    except TypeError, ValueError, RecursionError:
        return repr(value)
    return value
