"""Runs a function in the cell that serves a hash slot. Handlers and sources reach other slots only this way."""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Coroutine, Iterable
from typing import Any, Generic, TypeVar, get_type_hints

import anyio
from msgspec import MsgspecError, msgpack

from actonce.client.session import RouteCall
from actonce.core import errors
from actonce.core.values.typed import Packed
from actonce.features.sources.services import SourceServices

log = logging.getLogger("actonce.cells")

PAUSE_S = 0.05
PAUSE_S_MAX = 1.0
WARN_EVERY_S = 30.0
TEMPORARY = (errors.NotSettled, errors.Overloaded, errors.ValueUnavailable, errors.ArchiveDamaged)

_Request = TypeVar("_Request")
_Answer = TypeVar("_Answer")
_BY_NAME: dict[str, Relayed[Any, Any]] = {}


class Relayed(Generic[_Request, _Answer]):
    """Decorates a function that is safe to repeat. Its name and its two types are the protocol between cells."""

    def __init__(self, function: Callable[[SourceServices, _Request], Awaitable[_Answer]]) -> None:
        self.function = function
        _, self.request_type, self.answer_type = get_type_hints(function).values()
        _BY_NAME[function.__name__] = self

    async def at(self, services: SourceServices, slot: int, request: _Request) -> _Answer:
        """On the handler loop. Waits as long as the slot is frozen, or its cell is down or overloaded."""
        if not services.ledger.slots.cell:
            return await self.function(services, request)
        pause_s = PAUSE_S
        warned_at = anyio.current_time()
        while True:
            try:
                return await self._attempt(services, slot, request)
            except TEMPORARY as error:
                if anyio.current_time() > warned_at + WARN_EVERY_S:
                    warned_at = anyio.current_time()
                    log.warning("a source or a handler waits for the cell of slot %d: %a", slot, str(error))
            await anyio.sleep(pause_s)
            pause_s = min(2 * pause_s, PAUSE_S_MAX)

    async def _attempt(self, services: SourceServices, slot: int, request: _Request) -> _Answer:
        slots = services.ledger.slots
        if slots.layout is None or slot in slots.owned:
            return await self.here(services, slot, request)
        data = Packed(msgpack.encode(msgpack.encode(request)))  # it may exceed the limit of the payload in it
        fields = {"name": self.function.__name__, "slot": slot, "data": data}
        call = RouteCall(method="POST", path="/cells/relay", fields=fields, expect=("data",))
        found = await services.calls.backend(slots.layout.owners[slot]).call(call)
        answer: _Answer = msgpack.decode(found["data"], type=self.answer_type)
        return answer

    async def here(self, services: SourceServices, slot: int, request: _Request) -> _Answer:
        """Neither an answer nor an error counts if the slot has frozen meanwhile, since the copy may lack the write."""
        _check_served(services, slot)
        try:
            answer = await self.function(services, request)
        except errors.ActonceError:
            _check_served(services, slot)
            raise
        _check_served(services, slot)
        return answer


def _check_served(services: SourceServices, slot: int) -> None:
    if slot not in services.ledger.slots.served:
        raise errors.NotSettled(str(errors.NotInCell(slot)))


async def concurrently(calls: Iterable[Callable[[], Coroutine[Any, Any, None]]]) -> None:
    """The first error cancels the others, and is raised as itself."""
    try:
        async with anyio.create_task_group() as group:
            for call in calls:
                group.start_soon(call)
    except ExceptionGroup as raised:
        raise raised.exceptions[0] from None


def serve(
    services: SourceServices, name: str, slot: int, data: bytes, reply: Callable[[bytes | errors.ActonceError], None]
) -> None:
    """On the engine thread: answer another cell."""
    if not services.ledger.slots.cell or name not in _BY_NAME:
        raise errors.NotSettled(f"replica {services.ledger.name} is in no cell, or its code lacks {name!r:.40}")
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
