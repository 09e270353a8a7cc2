"""What a replica needs of the process that it runs in, and what becomes of it in a fork of that process."""

from __future__ import annotations

import inspect
import os
import signal
import sys
import threading  # noqa: TID251 - keeps state for each thread of the real process
from contextlib import suppress
from functools import cache
from typing import Any, NoReturn
from weakref import WeakSet

from actonce.core.errors import ConfigError, ReplicaFailed

SEPARATE_PROCESS = (
    "run the replica as a process of its own, with `actonce run`, and reach it through actonce.SyncClient or Client"
)
GREEN_THREADS = f"a replica needs real threads, and gevent has patched this process: {SEPARATE_PROCESS}"
SEVERAL_WORKERS = (
    f"Each replica needs its own data folder. If a web server with several workers starts this one, {SEPARATE_PROCESS}"
)
FORKED = (
    "this process is a fork of the one that runs the replica, as a worker of `gunicorn --preload` is: "
    f"{SEPARATE_PROCESS}"
)

SERVERS = ("actonce.", "asyncio.", "uvloop.", "uvicorn.", "sse_starlette.", "gunicorn.workers.")
"""Their signal handlers only ask an event loop or a server to stop, and a child has neither."""

_replicas: WeakSet[Any] = WeakSet()
_forking = threading.local()


def check_threads() -> None:
    """Raise `ConfigError` if gevent has replaced threads, or the queue by which anyio's threads get their work."""
    monkey = sys.modules.get("gevent.monkey")
    if monkey is None:
        return
    queue = getattr(sys.modules.get("anyio._backends._asyncio"), "Queue", None)
    if monkey.is_module_patched("threading") or str(getattr(queue, "__module__", "")).startswith("gevent"):
        raise ConfigError(GREEN_THREADS)


def watch_forks(replica: object) -> None:
    """From now on, a forked child obeys SIGTERM, and its copy of the replica refuses all calls."""
    _replicas.add(replica)
    _register()


@cache
def _register() -> None:
    os.register_at_fork(before=_hold_sigterm, after_in_parent=_release_sigterm, after_in_child=_enter_child)


def _hold_sigterm() -> None:
    """Python drops a signal that reaches a child before its first line."""
    _forking.was_held = signal.SIGTERM in signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTERM})


def _release_sigterm() -> None:
    if not getattr(_forking, "was_held", False):
        signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGTERM})


def _enter_child() -> None:
    try:
        with suppress(ValueError):  # in a subinterpreter
            signal.set_wakeup_fd(-1)  # or the parent's event loop would take the child's signals for its own
            if f"{getattr(signal.getsignal(signal.SIGTERM), '__module__', '')}.".startswith(SERVERS):
                signal.signal(signal.SIGTERM, signal.SIG_DFL)
        for replica in _replicas:
            _disable(replica)
    finally:
        _release_sigterm()


def _disable(replica: object) -> None:
    """Its methods must raise when they are called: a coroutine would go to an event loop that does not run here."""
    for name, _ in inspect.getmembers(type(replica), inspect.isfunction):
        if not name.startswith("_"):
            setattr(replica, name, _refuse)


def _refuse(*args: object, **kwargs: object) -> NoReturn:
    raise ReplicaFailed(FORKED)
