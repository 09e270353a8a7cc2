"""Decides whether a call uses the network, a database, a file, the clock or randomness for the app. Pure."""

from __future__ import annotations

import os
import random  # noqa: TID251 - recognizes the global generator
import re
import zoneinfo
from enum import Enum
from functools import cache
from itertools import takewhile
from types import FrameType
from typing import Any

from actonce.features.detector.places import Place


class Use(Enum):
    """What a line does, in the words of its message."""

    NETWORK = "uses the network"
    DATABASE = "uses a database"
    FILE = "uses a file"
    TEMPORARY = "makes a temporary file"
    PROGRAM = "starts a program"
    CLOCK = "reads the clock"
    RANDOM = "draws a random value"


_FILE_EVENTS = ("open", "os.listdir", "os.scandir", "os.mkdir", "os.remove", "os.rename", "os.rmdir", "glob.glob")
AUDITED = {
    **dict.fromkeys(_FILE_EVENTS, Use.FILE),
    **dict.fromkeys(("tempfile.mkstemp", "tempfile.mkdtemp"), Use.TEMPORARY),
    **dict.fromkeys(("subprocess.Popen", "os.system"), Use.PROGRAM),
}
"""By audit event. Python has none for the other uses, or only for opening a connection."""

_FUNCTIONS = {
    Use.NETWORK: r"\w*[sS]ocket\.(send|sendall|sendmsg|write)|(Client|AsyncClient|ClientRequest)\.send",
    Use.DATABASE: r"(?i:\w*(cursor|connection)\w*)\.(execute|executemany|executescript|copy|stream|commit)",
    Use.FILE: r"stat",
    Use.CLOCK: r"(time|monotonic|perf_counter)(_ns)?|date(time)?\.(now|utcnow|today)|strftime|(local|gm|c|asc)time",
    Use.RANDOM: r"urandom|Random\.(random|getrandbits)",
}
_TIME_ARGUMENT = {"strftime": 1, "localtime": 0, "gmtime": 0, "ctime": 0, "asctime": 0}
"""These read the clock only if they lack the argument at this position."""
_THIN = ("random", "secrets", "uuid", "pathlib", "genericpath", "django.utils", "pydantic.main", "arrow", "pendulum")
"""Modules that read the clock, draw or look at a file only for their caller. Others do so for themselves."""
_SILENT = (
    *("importlib", "_frozen_importlib", "linecache", "logging", "loguru", "structlog"),
    *("opentelemetry.sdk", "sentry_sdk.client", "sentry_sdk.transport"),
)
_HOUSEKEEPING = ("connect", "close", "aclose", "dispose", "__exit__", "__aexit__", "resolve", "_write_to_self")
"""Functions of libraries that open or close a connection, resolve a name, or wake an event loop."""
_SCHEDULERS = ("asyncio", "concurrent", "asgiref")
_READS = ("GET", "HEAD", "OPTIONS")
_CHANGES_ROWS = re.compile(r"\s*(insert|update|delete|merge)\b", re.IGNORECASE)
_GLOBAL_RANDOM = getattr(random.random, "__self__", None)


@cache
def use_of(qualname: str) -> Use | None:
    """What a function with this qualified name does, if it is no function of the app."""
    return next((use for use, pattern in _FUNCTIONS.items() if re.fullmatch(pattern, qualname)), None)


def blamed(use: Use, stack: list[Place], subject: Any) -> list[Place]:
    """The app's lines that have led to a call, the innermost first. Empty if the call is harmless.

    Args:
        subject: the function, if it is written in C; or the first argument of an audit event.
    """
    inner = list(takewhile(lambda one: not one.is_of_app, stack))
    lines = [one for one in takewhile(lambda one: one.package != "actonce", stack) if one.is_of_app]
    if not lines or any(map(_is_silent, stack)) or any(one.name in _HOUSEKEEPING for one in inner):
        return []
    return lines if _is_for_app(use, inner, lines[0], subject) else []


def _is_silent(place: Place) -> bool:
    """The runtime calls the app's steps, sinks and hooks. An adapter also calls code that runs in every replay."""
    if place.package == "actonce":
        return not place.is_in("actonce.integrations")
    return place.is_in(*_SILENT)


def _is_for_app(use: Use, inner: list[Place], line: Place, subject: Any) -> bool:
    if use in (Use.NETWORK, Use.DATABASE):
        return not any(one.name == "__init__" for one in inner)  # a client's constructor opens its connection
    libraries = [one for one in inner if not one.is_in(*_SCHEDULERS)]
    if use in (Use.PROGRAM, Use.TEMPORARY):
        return all(one.is_in("subprocess", "os", "tempfile") for one in libraries)
    if not callable(subject):
        return _has_path(libraries[-1].frame, subject) if libraries else not str(subject).startswith(zoneinfo.TZPATH)
    if isinstance(subject.__self__, random.Random) and subject.__self__ is not _GLOBAL_RANDOM:
        return False  # the app has seeded it, or has it from `ctx.random`
    if subject.__name__ in _TIME_ARGUMENT:
        return not inner and (call := line.call()) is not None and len(call.args) <= _TIME_ARGUMENT[subject.__name__]
    return all(one.is_in(*_THIN) for one in inner)


def _has_path(frame: FrameType, path: object) -> bool:
    """Whether the app has given this path to a library, which also opens files of its own."""
    values = [part for one in frame.f_locals.values() for part in (one if type(one) is tuple else (one,))]
    return any(issubclass(type(one), str | os.PathLike) and str(one) == str(path) for one in values)


def write_of(frame: FrameType) -> object:
    """Return what identifies the write that this call makes, also when it resumes as a coroutine; None for no write."""
    match frame.f_code.co_qualname:
        case "SMTP.data":
            return frame
        case "HTTPConnection.putrequest" if frame.f_globals["__name__"] == "http.client":
            return None if frame.f_locals["method"] in _READS else frame
        case "Client.send" | "AsyncClient.send" | "ClientRequest.send":
            request = frame.f_locals.get("request", frame.f_locals["self"])
            return None if request.method in _READS else request
        case "Cursor.execute" | "AsyncCursor.execute" if _CHANGES_ROWS.match(frame.f_locals["query"]):
            return frame.f_locals["self"].connection
    return None
