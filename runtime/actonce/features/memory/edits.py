"""Edits of memory that come from outside a handler, such as `actonce memory set`."""

from __future__ import annotations

from typing import Any, TypedDict

from actonce.core.errors import ConfigError, MemoryInvalid
from actonce.core.naming import parse_duration_s
from actonce.features.memory.service import COUNT_MAX, MEMBER_BYTES_MAX, Memory, check_text, pack_memory
from actonce.model.writes import Put, Revision
from actonce_crdt import CellState, place
from actonce_crdt.drafts import Draft, difference


class MemoryEdit(TypedDict, total=False):
    """Either `value` or `remove`. `field` addresses a map field or set member; `text` makes the name a shared text."""

    value: Any
    remove: bool
    field: str
    ttl: str | float
    text: bool


def plan_edit(memory: Memory, name: str, edit: MemoryEdit, *, wall: float) -> Put | Revision:
    """Return the write that applies `edit` to what this replica knows.

    Raises:
        MemoryInvalid: the edit is malformed, or there is nothing to remove.
    """
    current_shape = memory.shape(name)
    if edit.get("text") is True or current_shape == "t":
        return _plan_text_edit(memory, name, edit)
    field = edit.get("field", "")
    if field != "":
        check_text("the field", field, MEMBER_BYTES_MAX)
    shape = "s" if current_shape == "s" and "remove" in edit and field else "m" if field else "r"
    cell = memory.cells.get(place(shape, name, field), CellState())
    if "remove" in edit:
        if current_shape in (None, shape) and not cell.values(int(wall * 1000)):  # `Memory.check` reports other shapes
            raise MemoryInvalid(f"nothing is remembered under {name!r}" + (f", field {field!r}" if field else ""))
        return Put(shape, name, field, b"", cell.context())
    ttl = edit.get("ttl")
    try:
        expires_ms = 0 if ttl is None else min(COUNT_MAX, int((wall + parse_duration_s(ttl)) * 1000))
    except ConfigError as error:
        raise MemoryInvalid(f"ttl: {error}") from None
    return Put(shape, name, field, pack_memory(edit["value"]), cell.context(), expires_ms)


def _plan_text_edit(memory: Memory, name: str, edit: MemoryEdit) -> Revision:
    """Replace or delete a text, as a single splice of the version known here."""
    base = memory.texts.read(name)
    new = edit.get("value", "")
    if not isinstance(new, str) or "field" in edit or "ttl" in edit:
        raise MemoryInvalid(f"{name!r} is a text: its value is a string, and it has neither fields nor a ttl")
    if "remove" in edit and not base.text:
        raise MemoryInvalid(f"nothing is remembered under {name!r}")
    draft = Draft(base.text)
    draft.splice(*difference(base.text, new))
    return Revision(name, base, draft.pieces, new)
