"""Warns of a write that a handler makes outside any step, where the detector is off, as in production.

Each replay repeats an `httpx.post(...)` that stands in the handler itself. The detector sees that, but it slows every
call down, and patches libraries. So this module has Python report only the calls of the few functions that write. It
replaces no function, and all other code runs at full speed.

Not promised: a write in another thread or asyncio task is missed, since its stack does not show who has made it. So is
one whose library is imported after the run has begun.
"""

from __future__ import annotations

import inspect
import logging
import sys
from collections.abc import Callable
from contextlib import suppress
from contextvars import ContextVar
from functools import cache, lru_cache
from types import CodeType
from typing import Any

from actonce.features.detector import messages
from actonce.features.detector.places import places_from
from actonce.features.detector.uses import write_of
from actonce.features.detector.writes import line_of_write
from actonce.features.steps.functions import inside, skippable

WRITERS = (
    ("smtplib", "SMTP", "data"),
    ("http.client", "HTTPConnection", "putrequest"),  # below urllib and requests
    ("httpx", "Client", "send"),
    ("httpx", "AsyncClient", "send"),
    ("httpx2", "Client", "send"),
    ("httpx2", "AsyncClient", "send"),
    ("aiohttp", "ClientRequest", "send"),
    ("psycopg", "Cursor", "execute"),
    ("psycopg", "AsyncCursor", "execute"),
)
"""The module, class and name of each method that `write_of` knows."""
TOOL_IDS = (4, 3)
"""The ids of `sys.monitoring` that are not reserved for debuggers, coverage, profilers or optimizers."""

warn_once = cache(logging.getLogger("actonce.handlers").warning)

_handler: ContextVar[Callable[..., Any] | None] = ContextVar("actonce_stray_writes", default=None)


def watch_stray_writes(handler: Callable[..., Any]) -> None:
    """Watch the attempt that begins here."""
    _handler.set(handler)
    _monitor_writers(len(sys.modules))


@lru_cache(maxsize=1)
def _monitor_writers(module_count: int) -> None:
    """Monitor the writers that the program has imported. The argument makes this run again after each import."""
    tool = _tool_id()
    if tool is None:
        return
    for module, cls, method in WRITERS:
        with suppress(Exception):  # the library is not imported, or a mock stands in its place
            function = inspect.unwrap(getattr(getattr(sys.modules[module], cls), method))
            sys.monitoring.set_local_events(tool, function.__code__, sys.monitoring.events.PY_START)


@cache
def _tool_id() -> int | None:
    for tool in TOOL_IDS:
        with suppress(ValueError):  # another tool has this id
            sys.monitoring.use_tool_id(tool, "actonce")
            sys.monitoring.register_callback(tool, sys.monitoring.events.PY_START, _writer_called)
            return tool
    return None


def _writer_called(code: CodeType, offset: int) -> None:
    handler = _handler.get()
    if handler is None or inside.get() or skippable.get():
        return
    with suppress(Exception):  # an error here would be raised in the app's request
        frame = sys._getframe(1)
        if write_of(frame) is None:
            return
        handler_code = inspect.unwrap(handler).__code__
        stack = places_from(frame, until=(), last=handler_code)
        # Sinks, lookups and a library's background tasks inherit the handler's variables, but not its stack.
        if stack[-1].frame.f_code is handler_code and (line := line_of_write(stack)):
            warn_once(messages.stray_write(line))
