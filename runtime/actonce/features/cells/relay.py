"""Runs a function in the cell that serves a hash slot. Handlers and sources reach other slots only this way."""

from __future__ import annotations

import logging
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterable, Iterator
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from functools import partial
from itertools import count
from typing import Any, get_type_hints

import anyio
from msgspec import MsgspecError, msgpack

from actonce.core import errors
from actonce.core.world import nothing
from actonce.features.cells.contact import LACKS
from actonce.features.cells.services import CellServices
from actonce.model.run import Run
from actonce.tasks.cancel_answers import EndingUnknown
from actonce_transports.backoff import exponential_s

log = logging.getLogger("actonce.cells")

PAUSE_S = 0.05
QUICK_PAUSES = 5
SLOW_PAUSE_S = 1.0
PAUSE_S_MAX = 15.0
WARN_EVERY_S = 30.0
TEMPORARY = (errors.NotSettled, errors.Overloaded, errors.ValueUnavailable, errors.ArchiveDamaged)

_BY_NAME: dict[str, Relayed[Any, Any]] = {}


class Relayed[Request, Answer]:
    """Decorates a function that is safe to repeat. Its name and its two types are the protocol between cells."""

    def __init__(self, function: Callable[[CellServices, Request], Awaitable[Answer]]) -> None:
        self.function = function
        _, self.request_type, self.answer_type = get_type_hints(function).values()
        _BY_NAME[function.__name__] = self

    async def at(self, services: CellServices, slot: int, request: Request) -> Answer:
        """On the handler loop. Waits as long as the slot is frozen, or its cell is down, overloaded or runs other code.

        For another cell's slot, it raises the errors in `services.gives_up_on` instead.
        """
        slots = services.ledger.slots
        if not slots.cell:
            return await self.function(services, request)
        waits = pauses()
        warned_at = anyio.current_time()
        while True:
            layout = None if slot in slots.owned else slots.layout
            try:
                if layout is None:
                    return await self.here(services, slot, request)
                call = partial(services.contact.call, layout.owners[slot], self.function.__name__, slot, request)
                answer: Answer = msgpack.decode(await call(is_patient=not services.gives_up_on), type=self.answer_type)
                return answer
            except TEMPORARY as error:
                # The caller's worker slot may be needed to end the task, even in our own cell.
                is_long_wait = layout is not None or isinstance(error, EndingUnknown)
                if is_long_wait and isinstance(error, services.gives_up_on):
                    raise
                if anyio.current_time() > warned_at + WARN_EVERY_S:
                    warned_at = anyio.current_time()
                    log.warning("a source or a handler waits for the cell of slot %d: %a", slot, str(error))
            await anyio.sleep(next(waits))

    async def here(self, services: CellServices, slot: int, request: Request) -> Answer:
        """Neither an answer nor an error counts if the slot has frozen meanwhile, since the copy may lack the write."""
        _check_served(services, slot)
        try:
            answer = await self.function(services, request)
        except errors.ActonceError:
            _check_served(services, slot)
            raise
        _check_served(services, slot)
        return answer


def _check_served(services: CellServices, slot: int) -> None:
    if slot not in services.ledger.slots.served:
        raise errors.NotSettled(str(errors.NotInCell(slot)))


def check_caught_up(services: CellServices) -> None:
    """On the engine thread: only such a replica may deny that its cell has something."""
    if services.world.now() >= services.gate.until:
        raise errors.NotSettled(f"replica {services.ledger.name} has not caught up")


def pauses() -> Iterator[float]:
    """Endless. They double up to a second, and then grow slowly, since thousands of callers may wait for a deploy."""
    for growths in range(QUICK_PAUSES):
        yield exponential_s(PAUSE_S, SLOW_PAUSE_S, growths)
    for growths in count():
        yield exponential_s(SLOW_PAUSE_S, PAUSE_S_MAX, growths, factor=1.05)


@asynccontextmanager
async def parked(services: CellServices, run: Run) -> AsyncIterator[None]:
    """Wait without a worker slot."""
    services.tell(partial(services.executor.waits.park, run))
    try:
        yield
    except BaseException:
        services.tell(partial(services.executor.waits.unpark, run, nothing))
        raise
    await services.wait(partial(services.executor.waits.unpark, run))


async def for_handler[Answer](
    services: CellServices, run: Run, call: Callable[[CellServices], Awaitable[Answer]]
) -> Answer:
    """Make a repeatable call. If that has to wait for another cell, the worker slot is free meanwhile."""
    with suppress(*TEMPORARY):
        return await call(replace(services, gives_up_on=TEMPORARY))
    async with parked(services, run):
        return await call(services)


async def concurrently(calls: Iterable[Callable[[], Coroutine[Any, Any, None]]]) -> None:
    """The first error cancels the others, and is raised as itself."""
    try:
        async with anyio.create_task_group() as group:
            for call in calls:
                group.start_soon(call)
    except ExceptionGroup as raised:
        raise raised.exceptions[0] from None


def serve(
    services: CellServices, name: str, slot: int, data: bytes, reply: Callable[[bytes | errors.ActonceError], None]
) -> None:
    """On the engine thread: answer another cell."""
    if not services.ledger.slots.cell or name not in _BY_NAME:
        raise errors.NotSettled(f"replica {services.ledger.name} is in no cell, {LACKS} {name!r:.40}")
    relayed = _BY_NAME[name]

    async def run() -> None:
        answer: bytes | errors.ActonceError
        try:
            answer = msgpack.encode(await relayed.here(services, slot, msgpack.decode(data, type=relayed.request_type)))
        except errors.ActonceError as error:
            answer = error
        except (MsgspecError, ValueError, RecursionError) as error:
            answer = errors.PayloadInvalid(f"the request of another cell is malformed: {error}")
        services.tell(lambda: reply(answer))

    services.world.runner.start(run)
