"""Reports on `ctx.memory` as JSON-like values: its names, what a name holds, and its history. Read-only.

A name has a *shape*, which is stored as a letter (`SHAPES`): "r" for a register, "s" a set, "m" a map, "l" a list, "c"
a counter and "t" a text. A *place* is where one value is stored: a register, or one *member* of a collection. A
`MemoryWrite` is a write to a place, and a `Tally` holds one replica's totals for a counter. A place has a *conflict* if
concurrent writes have left different values in it. The first of those is the one that handlers read.

There may be very many names and members, so both are read a page at a time, in small steps.
"""

from __future__ import annotations

import heapq
from collections.abc import Iterable
from itertools import groupby, islice
from typing import Any

from actonce.core.errors import ArchiveDamaged
from actonce.facade.status.blobs import show_value
from actonce.facade.status.steps import Steps
from actonce.features.memory.service import Memory
from actonce.features.memory.store import MemoryStore
from actonce_crdt import SHAPES, MemoryWrite, PlaceState, Tally, parse_place, place, stamp_wall_s, value_size

COUNTED_MAX = 1_000
"""A listing of names counts at most this many values of one collection."""
PAGE_MEMBERS = 100_000
PAGE_BYTES = 8 * 1024 * 1024
"""With `PAGE_MEMBERS`, the most that one page of a collection holds."""
HISTORY_PLACES = 500
"""A history includes this many archived places of each shape: the last ones."""


def names(memory: Memory, prefix: str, now_ms: int, limit: int, after: str = "") -> Steps[list[dict[str, Any]]]:
    """The first `limit` names behind `after` that start with `prefix` and hold something, sorted.

    Each row has the name, its shape, and the numbers of values and of conflicts. `more` says that counting stopped at
    `COUNTED_MAX`, and `damaged` that the name waits for a repair.
    """
    # Both sources give sorted pairs of a name and a shape. The first `groupby` drops a pair that both have.
    texts = [(name, "t") for name in memory.texts.names if name.startswith(prefix) and name > after]
    merged = heapq.merge(texts, memory.store.names(prefix, after))
    distinct_pairs = (pair for pair, _ in groupby(merged))
    rows: list[dict[str, Any]] = []
    for name, pairs_of_name in groupby(distinct_pairs, key=lambda pair: pair[0]):
        if len(rows) >= limit:
            break
        for _, shape in pairs_of_name:
            yield
            row: dict[str, Any] = {"name": name, "shape": SHAPES[shape], "values": 0, "conflicts": 0}
            try:
                row |= yield from _count(memory, name, shape, now_ms)
            except ArchiveDamaged:
                row["damaged"] = True
            if row["values"] or "damaged" in row:
                rows.append(row)
    return rows


def _count(memory: Memory, name: str, shape: str, now_ms: int) -> Steps[dict[str, Any]]:
    """Count the values and the conflicts of a name in one shape. A text or a counter is one value, or none."""
    if shape == "t":
        return {"values": int(bool(memory.texts.read(name).text))}
    if shape == "c":
        return {"values": int(memory.store.holds(shape, name, now_ms))}
    counts = {"values": 0, "conflicts": 0}
    for _, state in _places(memory.store, shape, name):
        yield
        if values := state.different(now_ms):
            if counts["values"] == COUNTED_MAX:
                return {**counts, "more": True}
            counts["values"] += 1
            counts["conflicts"] += len(values) > 1
    return counts


def _places(store: MemoryStore, shape: str, name: str, after: str = "") -> Iterable[tuple[str, PlaceState]]:
    """Return the members behind `after`, each with its state. A register has one member, the empty string."""
    if shape == "r":
        return [("", store.place_state(place(shape, name)))]
    return store.scan(shape, name, after=after)


def recall(
    memory: Memory, name: str, now_ms: int, *, after: str = "", limit: int = PAGE_MEMBERS
) -> Steps[dict[str, Any] | None]:
    """What a name holds: its value, where it comes from, and what conflicts. None if there is nothing.

    If a collection does not fit into the page, `next` is the `after` of the following one. Of a name that was used in
    two shapes on two sides of a partition, the first by letter is shown.
    """
    store = memory.store
    for shape in memory.shapes(name, unsure=True):
        if shape == "c":
            return {"name": name, "shape": "counter", "value": store.tally(name).value, "conflicts": []}
        if shape == "t":
            newest = {member: _source(state.live[0]) for member, state in store.scan(shape, name) if state.live}
            text = memory.texts.read(name).text
            return {"name": name, "shape": "text", "value": text, "sources": newest, "conflicts": []}
        page = yield from _page(_places(store, shape, name, after), now_ms, limit)
        members = page["value"]
        if members or after:
            page["value"] = _in_shape(shape, members)
            if shape == "r":
                page["source"] = page.pop("sources").get("")
            return {"name": name, "shape": SHAPES[shape], **page}
    return None


def _in_shape(shape: str, members: dict[str, Any]) -> Any:
    """Turn the values by member into the value of a register, a set, a map or a list."""
    by_shape = {"r": members.get(""), "s": list(members), "m": members, "l": list(members.values())}
    return by_shape[shape]


def _page(places: Iterable[tuple[str, PlaceState]], now_ms: int, limit: int) -> Steps[dict[str, Any]]:
    """Read the values, sources and conflicts of the places that fit on one page. It holds at least one value."""
    members: dict[str, Any] = {}
    page: dict[str, Any] = {"value": members, "sources": {}, "conflicts": []}
    size = 0
    for member, state in places:
        yield
        values = state.different(now_ms)
        if not values:
            continue
        is_full = len(members) >= limit or size >= PAGE_BYTES
        if members and is_full:
            last_member = next(reversed(members))
            return {**page, "next": last_member}
        members[member] = show_value(values[0].value)
        page["sources"][member] = _source(values[0])
        if len(values) > 1:
            page["conflicts"].append(_conflict(member, values))
        size += sum(value_size(write.value) for write in values)
    return page


def history(memory: Memory, name: str) -> list[dict[str, Any]]:
    """Return the writes to a name, oldest first: those in the document, and the last ones in the archive.

    `counts` says of each write whether it is still in effect.
    """
    store = memory.store
    # This is an ordered set, since the sources below may give the same write.
    writes = dict.fromkeys(entry for entry in store.state.writes(name) if isinstance(entry, MemoryWrite | Tally))
    tallies = store.tally(name).words
    writes.update(dict.fromkeys(tallies))
    for shape in "lmrst":  # every shape but the counter
        for _, state in islice(store.scan(shape, name, reverse=True), HISTORY_PLACES):
            writes.update(dict.fromkeys(state.live))

    written_places = {write.key for write in writes if isinstance(write, MemoryWrite)}
    place_states = [store.place_state(key) for key in written_places]
    deletions = store.clears("c", name)
    in_effect: set[MemoryWrite | Tally] = {tally for tally in tallies if not deletions.covers(tally)}
    for state in place_states:
        in_effect.update(state.counted())

    oldest_first = sorted(writes, key=lambda write: (write.stamp, write.author, write.key))
    return [_write(write, counts=write in in_effect) for write in oldest_first]


def _write(record: MemoryWrite | Tally, *, counts: bool) -> dict[str, Any]:
    parsed = parse_place(record.key)
    shape, member = "?", ""
    if parsed is not None:
        letter, _, member = parsed
        shape = SHAPES[letter]
    row: dict[str, Any] = {"shape": shape, "member": member, **_source(record)}
    if isinstance(record, Tally):
        return {**row, "added": record.plus, "taken_off": record.minus, "counts": counts}
    value = {"value": show_value(record.value)} if record.value else {"taken_away": True}
    expires = {"expires": record.expires_ms / 1000} if record.expires_ms else {}
    return {**row, **value, **expires, "counts": counts}


def _source(record: MemoryWrite | Tally) -> dict[str, Any]:
    return {"replica": record.author, "task": record.task, "at": stamp_wall_s(record.stamp)}


def _conflict(member: str, values: list[MemoryWrite]) -> dict[str, Any]:
    return {"member": member, "values": [{"value": show_value(write.value), **_source(write)} for write in values]}
