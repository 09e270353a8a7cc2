"""Keeps a request in the cell that serves its slot. `runtime/docs/internals/cells.md` has the rules."""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable
from contextlib import ExitStack
from typing import Annotated, TypeVar

import anyio
from msgspec import Meta, Struct

from actonce.core.cells import slot_of, slot_of_submission
from actonce.core.errors import NoSuchTarget, NotSettled
from actonce.core.naming import key_text
from actonce.core.times import LATEST_S
from actonce.facade.queries import Queries

POLL_S = 0.05
_Result = TypeVar("_Result")


class Hop(Struct):
    """What a forwarded request brings along. Any caller may send it, so it must grant nothing."""

    epoch: int = -1
    """Of the layout by which it was sent here; 0 if it was sent by the cell's name."""
    id: Annotated[str, Meta(max_length=64)] = ""
    wall_s: Annotated[float, Meta(ge=0, le=LATEST_S)] = 0.0


class Elsewhere(Exception):
    """Another cell must answer the request. Without a slot, that cell was chosen by its name."""

    def __init__(self, cell: str, slot: int | None = None) -> None:
        super().__init__(cell)
        self.cell = cell
        self.slot = slot


class Visit:
    """One request at one replica. In a mesh that is no cell it does nothing. Use it on the engine thread."""

    def __init__(self, queries: Queries) -> None:
        self.queries = queries
        self.cell = queries.cell()
        self.slots = self.cell.slots
        self.is_repeatable = True
        self.advice = ""
        """How to repeat the request after an unknown result, if its sender cannot know that."""
        self.hop = Hop()
        self.slot: int | None = None
        self.wait_until = math.inf
        """When a long poll ends, however often it is routed."""
        self.outcome_wait_s: float | None = None
        """How long a submission waits for its outcome, once this or another cell has accepted it."""

    @property
    def has_moved(self) -> bool:
        return self.slot is not None and self.slot not in self.slots.owned

    def identity(self) -> Hop:
        """The request's id and time, which are the same wherever it is routed. As a key, a new id is served here."""
        while not self.hop.id:
            new = self.queries.new_id()
            if not self.slots.served or self.slots.serves(new):
                self.hop = Hop(self.hop.epoch, new, self.queries.wall())
        return self.hop

    async def run(self, attempt: Callable[[], Awaitable[_Result]]) -> _Result:
        """The outcome of an attempt whose slot was served from `enter` to its end.

        Raises:
            Elsewhere: the request has done nothing here, or may be repeated.
            NotSettled: the slot stays frozen, or froze under a request that must not be repeated.
        """
        if not self.slots.cell:
            return await attempt()
        while True:
            with anyio.CancelScope() as self._served, ExitStack() as self._watches:
                try:
                    result = await attempt()
                    if not self._served.cancel_called:
                        return result
                except _NotServed:
                    pass
                except Exception:
                    if not self._served.cancel_called:
                        raise
            if self._served.cancel_called and not self.is_repeatable:
                raise NotSettled("a split of the cell has interrupted this request: see whether it was carried out")
            assert self.slot is not None
            await self._until_served(self.slot)

    def enter(self, slot: int) -> None:
        """Call it before anything of the slot is read or written. Unless that is served, the attempt ends."""
        if self.slots.cell:
            self.slot = slot
            if slot not in self.slots.served:
                raise _NotServed
            self._watches.callback(self.cell.watch(slot, self._served.cancel))

    def enter_conversation(self, conversation: str) -> None:
        if self.slots.cell:
            self.enter(slot_of(conversation))

    def enter_submission(self, kind: str, key: str | None, conversation: str) -> str | None:
        """Returns the key to submit with. In a cell there always is one, so that a repeat makes no second task."""
        if self.slots.cell:
            key = self.identity().id if key is None else key_text(key)
            self.enter(slot_of_submission(f"{kind}/{key}", conversation))
        return key

    def enter_cell(self, cell: str) -> None:
        """End the attempt unless this is the named cell."""
        if cell == self.slots.cell:
            return
        if self.slots.layout is None or cell not in self.slots.layout.cells or self.hop.epoch >= 0:
            raise NoSuchTarget(f"no cell {cell[:80]!r} is known here")
        raise Elsewhere(cell)

    async def _until_served(self, slot: int) -> None:
        """A request goes on only by a later layout than the one that brought it, and so never in a circle."""
        if self.slots.layout is None and not self.slots.owned:
            raise NotSettled(f"cell {self.slots.cell!r} has no slots: ask another cell, or run `actonce cells split`")
        with anyio.move_on_after(self.queries.submit_timeout_s()):
            while slot not in self.slots.served:
                layout = self.slots.layout
                if layout is not None and slot not in self.slots.owned and layout.epoch > self.hop.epoch:
                    raise Elsewhere(layout.owners[slot], slot)
                await anyio.sleep(POLL_S)
            return
        raise NotSettled(f"hash slot {slot} is being moved to another cell: repeat the request with the same key")


class _NotServed(Exception):
    """No `ActonceError`, which a handler would turn into its answer."""
