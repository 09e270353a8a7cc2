"""Reports on memory, as JSON-like values. Names and collections are read a page at a time, in small steps."""

from __future__ import annotations

import heapq
from collections.abc import Iterable
from itertools import groupby, islice
from typing import Any

from actonce.core.errors import ArchiveDamaged
from actonce.engine.status.blobs import show_value
from actonce.engine.status.steps import Steps
from actonce.features.memory.service import Memory
from actonce.features.memory.store import MemoryStore
from actonce_crdt import SHAPES, Cell, CellState, Tally, parse_place, place, stamp_wall_s, value_size

COUNTED_MAX = 1_000
"""Values of one collection that a listing of names counts."""
PAGE_MEMBERS = 100_000
PAGE_BYTES = 8 * 1024 * 1024
"""With `PAGE_MEMBERS`, the most that one page of a collection holds."""
HISTORY_PLACES = 500
"""Archived places of one shape that a history includes: the last ones."""


def names(memory: Memory, prefix: str, now_ms: int, limit: int, after: str = "") -> Steps[list[dict[str, Any]]]:
    """The first `limit` names behind `after` that start with `prefix` and hold something, sorted.

    Each row has the name, its shape, and the numbers of values and of conflicts. `more` says that counting stopped at
    `COUNTED_MAX`, and `damaged` that the name waits for a repair.
    """
    texts = [(name, "t") for name in memory.texts.names if name.startswith(prefix) and name > after]
    pairs = (pair for pair, _ in groupby(heapq.merge(texts, memory.store.names(prefix, after))))
    rows: list[dict[str, Any]] = []
    for name, shapes in groupby(pairs, key=lambda pair: pair[0]):
        if len(rows) >= limit:
            break
        for _, shape in shapes:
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


def _places(store: MemoryStore, shape: str, name: str, after: str = "") -> Iterable[tuple[str, CellState]]:
    return [("", store.cell(place(shape, name)))] if shape == "r" else store.scan(shape, name, after=after)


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
        read = page["value"]
        if read or after:
            page["value"] = {"r": read.get(""), "s": list(read), "m": read, "l": list(read.values())}[shape]
            if shape == "r":
                page["source"] = page.pop("sources").get("")
            return {"name": name, "shape": SHAPES[shape], **page}
    return None


def _page(places: Iterable[tuple[str, CellState]], now_ms: int, limit: int) -> Steps[dict[str, Any]]:
    read: dict[str, Any] = {}
    page: dict[str, Any] = {"value": read, "sources": {}, "conflicts": []}
    size = 0
    for member, state in places:
        yield
        values = state.different(now_ms)
        if not values:
            continue
        if read and (len(read) >= limit or size >= PAGE_BYTES):
            return {**page, "next": next(reversed(read))}
        read[member] = show_value(values[0].value)
        page["sources"][member] = _source(values[0])
        if len(values) > 1:
            page["conflicts"].append(_conflict(member, values))
        size += sum(value_size(cell.value) for cell in values)
    return page


def history(memory: Memory, name: str) -> list[dict[str, Any]]:
    """The writes to a name in the document and the last ones in the archive, oldest first, and whether each counts."""
    store = memory.store
    writes = dict.fromkeys(one for one in store.state.writes(name) if isinstance(one, Cell | Tally))
    tallies = store.tally(name).words
    writes.update(dict.fromkeys(tallies))
    for shape in "lmrst":
        for _, state in islice(store.scan(shape, name, reverse=True), HISTORY_PLACES):
            writes.update(dict.fromkeys(state.live))
    states = {key: store.cell(key) for key in {one.key for one in writes if isinstance(one, Cell)}}
    deleted = store.clears("c", name)
    counting = {one for one in tallies if not deleted.covers(one)}.union(*map(CellState.counted, states.values()))
    ordered = sorted(writes, key=lambda one: (one.stamp, one.author, one.key))
    return [_write(one, counts=one in counting) for one in ordered]


def _write(record: Cell | Tally, *, counts: bool) -> dict[str, Any]:
    parsed = parse_place(record.key)
    shape, member = (SHAPES[parsed[0]], parsed[2]) if parsed is not None else ("?", "")
    row: dict[str, Any] = {"shape": shape, "member": member, **_source(record)}
    if isinstance(record, Tally):
        return {**row, "added": record.plus, "taken_off": record.minus, "counts": counts}
    value = {"value": show_value(record.value)} if record.value else {"taken_away": True}
    expires = {"expires": record.expires_ms / 1000} if record.expires_ms else {}
    return {**row, **value, **expires, "counts": counts}


def _source(record: Cell | Tally) -> dict[str, Any]:
    return {"replica": record.author, "task": record.task, "at": stamp_wall_s(record.stamp)}


def _conflict(member: str, values: list[Cell]) -> dict[str, Any]:
    return {"member": member, "values": [{"value": show_value(one.value), **_source(one)} for one in values]}
