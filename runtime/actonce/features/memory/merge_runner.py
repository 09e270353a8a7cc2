"""Runs a merge on the handler loop: passes the conflicting values to the function and writes its result over them."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass

import anyio

from actonce.core.errors import MemoryInvalid
from actonce.core.world import HandlerWorld
from actonce.features.memory.merges import Dispute, seen_by, still_there, unpack_dispute
from actonce.features.memory.service import Memory, Value, pack_memory
from actonce.model.run import Run
from actonce.model.writes import Put
from actonce_crdt import ClearState, Json, Lost, MemoryWrite, PlaceState, parse_place, place, same_value, type_notes_of

POLL_S = 0.2
UNKNOWN_S = 10.0
"""How long one attempt waits for a write that the replica which began the merge has read, and this one has not."""


@dataclass(frozen=True, slots=True)
class Conflict:
    """Concurrent values of one register or map field: their writers had not seen each other's writes."""

    name: str
    field: str
    """The map field, or "" for a register."""
    values: tuple[Value, ...]
    """Two or more distinct values, newest first, each with the replica, time and task that wrote it.

    Concurrent deletions are not included: a value always wins over a deletion.
    """


async def resolve(
    run: Run, *, world: HandlerWorld, memory: Memory, merge: Callable[[Conflict], Awaitable[object]]
) -> Json:
    """The attempt of a task that merges. Returns what became of the conflict.

    Args:
        merge: calls the user's merge function.

    Raises:
        MemoryInvalid: the payload is no conflict; or a part of it did not come; or the result cannot be remembered.
        MemoryFull: a limit would be passed.
    """
    dispute = unpack_dispute(run.payload)
    live = PlaceState((), tuple(await _read(world, memory, dispute)))
    now_ms = int(world.wall() * 1000)
    values = live.different(now_ms)
    parsed = parse_place(dispute.place)
    if parsed is None or len(values) < 2:
        return "resolved meanwhile"
    shape, name, field = parsed
    conflict = Conflict(name, field, tuple(memory.to_value(write, run) for write in values))
    packed = pack_memory(await merge(conflict))
    chosen = next((write for write in values if same_value(write.value, packed)), None)
    if chosen is not None and type_notes_of(packed) == type_notes_of(pack_memory(memory.to_value(chosen, run).value)):
        packed = memory.load(chosen.value, run)  # the function sees a model as a dict, and its choice stays a model
    ends = [write.expires_ms for write in live.values(now_ms)]
    seen = seen_by(dispute, memory.store.place_state(dispute.place))
    put = Put(shape, name, field, packed, seen, 0 if 0 in ends else max(ends))
    rest = [one for one in run.writes if not (isinstance(one, Put) and _place(one) == dispute.place)]
    memory.check([*rest, put])
    run.writes[:] = [*rest, put]
    return "merged"


async def _read(world: HandlerWorld, memory: Memory, dispute: Dispute) -> list[MemoryWrite]:
    """The writes in dispute that nobody has replaced, once all of them are known here."""
    ends = world.now() + UNKNOWN_S
    while True:
        live, known = still_there(dispute, memory.store.place_state(dispute.place))
        if known or _was_deleted(memory, dispute):
            return live
        if world.now() >= ends:
            raise MemoryInvalid(f"a part of the conflict did not reach this replica within {UNKNOWN_S:g} s")
        await anyio.sleep(POLL_S)


def _was_deleted(memory: Memory, dispute: Dispute) -> bool:
    """Whether a deletion of the name covers one of the writes. The sweep leaves no trace of it, so it never comes."""
    parsed = parse_place(dispute.place)
    clears = memory.store.clears(parsed[0], parsed[1]) if parsed is not None else ClearState()
    return any(clears.covers(Lost(key=dispute.place, stamp=stamp, author=author)) for author, stamp in dispute.writes)


def _place(put: Put) -> str:
    return place(put.shape, put.name, put.member)
