"""Knows which other cells do not answer, so that nobody has to find that out again. Used on the handler loop."""

from __future__ import annotations

import logging
import math
from collections import defaultdict
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial

import anyio
from msgspec import msgpack

from actonce.client.session import RouteCall
from actonce.core.errors import ActonceError, NeedsUpgrade, NotSettled, UnknownKind, Unreachable
from actonce.core.values.typed import Packed
from actonce.core.world import HandlerWorld
from actonce.features.cells.calls import CellCalls
from actonce.storage.hash_slots import HeldSlots

log = logging.getLogger("actonce.cells")

SILENT_S = 3.0
"""A cell that answers no call for this long is down. That leaves the router time to pass one silent replica."""
PROBE_S = 0.5
PATIENT_CALLS_MAX = 32
"""To one cell at a time. After an outage, thousands would otherwise queue before the call of a source."""
LACKS = "or its code lacks"
"""In the refusal of a function that a cell does not have. Cells of other releases look for these words."""


@dataclass(slots=True)
class _Peer:
    impatient_calls: set[anyio.CancelScope] = field(default_factory=set)
    extended_at: float = -math.inf
    returned: anyio.Event | None = None
    """Only while the cell is down."""
    patient_calls: anyio.Semaphore = field(default_factory=lambda: anyio.Semaphore(PATIENT_CALLS_MAX))

    def answered(self) -> None:
        """A cell that answers some calls is merely busy, so the others get more time."""
        now = anyio.current_time()
        if now > self.extended_at + PROBE_S:
            self.extended_at = now
            for call in self.impatient_calls:
                call.deadline = now + SILENT_S


class Contact:
    """Carries relayed calls. A cell that is down gets only one probe at a time, until that succeeds."""

    def __init__(self, *, world: HandlerWorld, calls: CellCalls, slots: HeldSlots) -> None:
        self._world = world
        self._calls = calls
        self._slots = slots
        self._peers: defaultdict[str, _Peer] = defaultdict(_Peer)

    async def call(self, cell: str, name: str, slot: int, request: object, *, is_patient: bool) -> bytes:
        """The answer of a relayed function. A patient call first waits for a cell that is down.

        Raises:
            Unreachable: the cell is down.
            NeedsUpgrade: it runs a release without this function.
        """
        peer = self._peers[cell]
        if is_patient:
            async with peer.patient_calls:
                if peer.returned is not None:
                    await peer.returned.wait()
                return await self._send(cell, name, slot, request)
        if peer.returned is None:
            with anyio.move_on_after(SILENT_S) as scope:
                peer.impatient_calls.add(scope)
                try:
                    return await self._send(cell, name, slot, request)
                finally:
                    peer.impatient_calls.remove(scope)
            self._lose(cell, f"no answer within {SILENT_S:g} s")
        raise Unreachable(f"cell {cell} is down")

    async def _send(self, cell: str, name: str, slot: int, request: object) -> bytes:
        data = Packed(msgpack.encode(msgpack.encode(request)))  # it may exceed the limit of the payload in it
        fields = {"name": name, "slot": slot, "data": data}
        call = RouteCall(method="POST", path="/cells/relay", fields=fields, expect=("data",))
        try:
            answer: bytes = (await self._calls.backend(cell).call(call))["data"]
        except Unreachable as error:
            self._lose(cell, str(error))
            raise
        except UnknownKind as error:
            raise NotSettled(f"cell {cell} runs other code: {error}") from None
        except NotSettled as error:
            if f"{LACKS} {name!r}" in str(error):
                raise NeedsUpgrade(f"cell {cell} runs an earlier release: {error}", ()) from None
            raise
        self._peers[cell].answered()
        return answer

    def _lose(self, cell: str, why: str) -> None:
        peer = self._peers[cell]
        if peer.returned is None:
            log.warning("cell %s is down, and what is for it waits: %a", cell, why)
            peer.returned = anyio.Event()
            self._world.runner.engine(partial(self._start_probe, cell))

    def _start_probe(self, cell: str) -> None:
        self._world.runner.start(partial(self._probe, cell))

    async def _probe(self, cell: str) -> None:
        """It is a relayed function, since a replica may answer `/healthz` while it can do nothing else."""
        while (layout := self._slots.layout) is not None and cell in layout.owners:
            with suppress(ActonceError):
                await self._send(cell, "read_outcome", layout.owners.index(cell), "")
                break
            await anyio.sleep(PROBE_S)
        log.info("cell %s answers again", cell)
        peer = self._peers[cell]
        assert peer.returned is not None
        peer.returned.set()
        peer.returned = None
