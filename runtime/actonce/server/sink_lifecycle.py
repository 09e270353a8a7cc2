"""The last replica that uses a sink closes it: replicas in one program may share an agent, and so its sinks."""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Mapping

import anyio

from actonce.core.sink import Sink

log = logging.getLogger("actonce")

CLOSE_S = 5.0
"""Time limit for closing all sinks. Whatever is still open then ends with the process."""

_users: Counter[int] = Counter()
"""Replicas using each sink, by its `id`. They hold a reference, so the id is not reused."""


def open_sinks(sinks: Mapping[str, Sink]) -> None:
    """Register a replica as a user of these sinks."""
    _users.update({id(sink) for sink in sinks.values()})


async def close_sinks(sinks: Mapping[str, Sink]) -> None:
    """Unregister a replica, and close the sinks without users. Call it on the handler loop, after the handlers.

    Never raises: the work is done by now, so an error is only logged.
    """
    left: dict[int, tuple[str, Sink]] = {}
    for name, sink in sinks.items():
        left.setdefault(id(sink), (name, sink))  # one sink may have two names
    for key in left:
        _users[key] -= 1
    with anyio.move_on_after(CLOSE_S):
        async with anyio.create_task_group() as group:
            for key, (name, sink) in left.items():
                if _users[key] <= 0:
                    del _users[key]
                    group.start_soon(_close, name, sink)


async def _close(name: str, sink: Sink) -> None:
    try:
        await sink.aclose()
    except anyio.get_cancelled_exc_class():
        log.warning("sink %r was not closed within %g s: what it holds open ends with this process", name, CLOSE_S)
        raise
    except Exception as error:
        log.warning("sink %r could not be closed: %s: %s", name, type(error).__name__, error)
