"""Listeners: user functions that receive external messages on every running replica and submit them as tasks.

Every replica receives every message. The key makes them one task, so it must be the same on every replica, such as the
message's external id. A listener that raises or returns is restarted with exponential backoff and jitter, and `status`
reports it meanwhile. It is cancelled when its replica leaves.

Not promised: that a message is received at all. While every replica is down or disconnected it is missed, unless the
sender redelivers it.
"""

from __future__ import annotations

import logging
import traceback
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any

import anyio

from actonce.core.errors import ActonceError, Overloaded, ValueUnavailable, printable, raise_if_error, told
from actonce.core.payloads import pack_payload
from actonce.core.thread_bridge import ThreadBridge
from actonce.core.world import Cancel
from actonce.features.sources.backoff import pause_s
from actonce.features.sources.polls import Polls
from actonce.model.agent import Agent
from actonce.model.run import Gate
from actonce.model.sources import Source
from actonce.tasks.admission import RETRY_AFTER_S, Limit
from actonce.tasks.inbox import Submitted
from actonce.tasks.intake import Intake
from actonce.tasks.readiness import make_terms
from actonce.tasks.values import Values

log = logging.getLogger("actonce.sources")

HEALTHY_S = 30.0
"""A listener that has run this long is healthy, and its failure count resets."""
ERROR_CHARS_MAX = 300


@dataclass(frozen=True, slots=True, kw_only=True)
class SourceServices(ThreadBridge):
    """The parts of a replica that listeners and polled sources use."""

    agent: Agent
    gate: Gate
    intake: Intake
    values: Values
    polls: Polls


class SourceContext:
    """The context passed to a listener or a poll function as its first argument."""

    def __init__(self, services: SourceServices, replica: str, name: str) -> None:
        self._services = services
        self.replica = replica
        """Name of the replica that this listener runs on."""
        self.name = name
        """Name of the source."""

    @property
    def payload_bytes_max(self) -> int:
        """The size limit of a payload, as msgpack. It is lower until all replicas are upgraded."""
        return self._services.values.bytes_max

    async def submit(
        self,
        kind: str,
        payload: object,
        *,
        key: str,
        priority: int = 0,
        delay: str | float | None = None,
        after: Sequence[str] = (),
    ) -> Submitted:
        """Submit a task. Return once it is on disk here and one live peer, if there is any, has read it.

        The call waits as long as that takes, so a listener that acknowledges its message afterwards loses none. It
        also waits while the mesh is overloaded, which slows the listener down.

        Args:
            key: the same on every replica, such as the message's external id. Equal kind and key are one task.
                If replicas submit different payloads under one key, the first submission wins.
            priority, delay, after: as in `Replica.submit`.

        Raises:
            UnknownKind, PayloadInvalid, PayloadTooLarge: refused; nothing was stored. Catch it to keep listening.
            Draining: refused in the same way by a drain command, until an operator resumes.
        """
        services = self._services
        packed = pack_payload("the payload", payload)
        terms = make_terms(services.world.wall(), priority=priority, delay=delay, after=after)
        submit = partial(services.intake.submit, kind, packed, key, terms=terms, first_counts=True, source=True)
        while True:
            try:
                answer: Submitted | ActonceError = await services.ask(lambda reply: submit(reply=reply))
                return raise_if_error(answer)
            except Overloaded as overloaded:
                await anyio.sleep(overloaded.retry_after_s)
            except ValueUnavailable:  # the disk is full
                await anyio.sleep(RETRY_AFTER_S[Limit.DISK])


async def run_listener(services: SourceServices, replica: str, source: Source, ended: Callable[[str], None]) -> None:
    """Run a listener once on the handler loop, and tell the engine how it ended."""
    how = "it was cancelled, and not by its replica"
    try:
        await source.listen(SourceContext(services, replica, source.name))
        how = "it returned; a listener that has nothing to do waits for ever"
    except (Exception, SystemExit) as error:  # every replica hears what made it call sys.exit()
        log.warning("source %s on %s: %s", source.name, replica, printable(traceback.format_exc()))
        how = told(error)[:ERROR_CHARS_MAX]
    finally:
        services.tell(lambda: ended(how))


@dataclass(slots=True)
class _Listener:
    source: Source
    failures: int = 0
    """In a row."""
    error: str = ""
    began_at: float = 0.0
    again_at: float | None = None
    """On our clock: when it starts again, if it does not run."""
    handle: Cancel | None = None
    """Of its job while it runs, of the timer while it waits."""


class Listeners:
    """The engine-side supervisor of one replica's listeners."""

    def __init__(
        self, services: SourceServices, replica: str, sources: Mapping[str, Source], note: Callable[[str], None]
    ) -> None:
        self._services = services
        self._replica = replica
        self._note = note
        self._listeners = [_Listener(source) for _, source in sorted(sources.items())]
        self._began = self._stopped = False

    def begin(self) -> None:
        """Start the listeners once the replica has caught up. Idempotent."""
        if not self._began and not self._stopped:
            self._began = True
            for listener in self._listeners:
                self._start(listener)

    def stop(self) -> None:
        """Cancel them all, for good."""
        self._stopped = True
        for listener in self._listeners:
            if listener.handle is not None:
                listener.handle.cancel()
                listener.handle = None

    def warnings(self) -> Iterator[str]:
        """A health warning for each listener that failed and is not yet healthy."""
        now = self._services.world.now()
        for one in self._listeners:
            if one.failures and not self._is_well(one):
                again = f"it starts again in {max(0.0, one.again_at - now):.0f} s" if one.again_at else "it runs again"
                times = f"{one.failures} times in a row" if one.failures > 1 else "once"
                yield (
                    f"source {one.source.name!r} failed {times}: {one.error}; {again}. This replica may miss "
                    "its events meanwhile. Fix the error if it persists."
                )

    def facts(self) -> dict[str, Any]:
        """For `status`: by name, whether it runs, and its failures in a row."""
        return {
            one.source.name: {
                "running": one.again_at is None and self._began and not self._stopped,
                "failures": one.failures,
            }
            for one in self._listeners
        }

    def _start(self, listener: _Listener) -> None:
        world = self._services.world
        listener.began_at = world.now()
        listener.again_at = None
        run = partial(run_listener, self._services, self._replica, listener.source, partial(self._ended, listener))
        listener.handle = world.runner.start(run)

    def _is_well(self, listener: _Listener) -> bool:
        return listener.again_at is None and self._services.world.now() - listener.began_at >= HEALTHY_S

    def _ended(self, listener: _Listener, how: str) -> None:
        if self._stopped:
            return
        if self._is_well(listener):
            listener.failures = 0
        listener.failures = listener.failures + 1
        listener.error = how
        if listener.failures == 1:
            self._note(f"source {listener.source.name} failed: {how}")
        world = self._services.world
        wait_s = pause_s(listener.failures, world.rng.random())
        listener.again_at = world.now() + wait_s
        listener.handle = world.call_later(wait_s, partial(self._start, listener))
