"""The format of type notes. It is stored, so numbers and tags never change, and a struct gains fields only at its end.

A *type note* says how a part of a value differs from the same part of its plain form. None says that it does not. The
HTTP API and this package call them "notes" for short. Elsewhere, a note is an entry: see `actonce_crdt.step`.
"""

from __future__ import annotations

from collections import Counter, OrderedDict, defaultdict, deque
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from ipaddress import IPv4Address, IPv4Interface, IPv4Network, IPv6Address, IPv6Interface, IPv6Network
from pathlib import Path, PurePosixPath, PureWindowsPath
from typing import Any, TypeAlias
from uuid import UUID  # noqa: TID251 - names the type UUID, and makes none

import msgspec

from actonce_crdt.packing import pack_extended, unpack_extended

SCALARS: tuple[type, ...] = (
    *(datetime, date, time, timedelta, UUID, Decimal, bytearray, Path, PurePosixPath, PureWindowsPath),
    *(IPv4Interface, IPv6Interface, IPv4Address, IPv6Address, IPv4Network, IPv6Network, msgspec.UnsetType),
)
"""As a note, the index of one of these says that the plain text stands for it. A subclass comes before its base."""
SEQUENCES: tuple[type, ...] = (list, tuple, set, frozenset, deque)
MAPPINGS: tuple[type, ...] = (dict, OrderedDict, Counter, defaultdict)
FACTORIES: tuple[type | None, ...] = (None, list, dict, set, int, float, str)

ROOT = "\0"
"""The alias of the field of a pydantic `RootModel`, whose plain form is that of the field."""

_TRUSTED = b"\x00"
_UNTRUSTED = b"\x01"


class _TypeNote(msgspec.Struct, array_like=True, frozen=True):
    pass


class Own(_TypeNote, frozen=True, tag=0):
    """The plain form lacks this part, or a serializer changed it. `plain` takes its place."""

    plain: Any
    note: TypeNote = None


class Named(_TypeNote, frozen=True, tag=1):
    """An instance of the class of this name in the annotation, such as an enum or a URL."""

    name: str


class Items(_TypeNote, frozen=True, tag=2):
    """One of `SEQUENCES`, or the named tuple of this name."""

    kind: int | str
    items: list[TypeNote]
    maxlen: int | None = None
    """Of a deque."""


class Pairs(_TypeNote, frozen=True, tag=3):
    """One of `MAPPINGS`, in the order of the plain dict."""

    kind: int
    keys: list[TypeNote]
    items: list[TypeNote]
    factory: int = 0
    """Of a defaultdict: one of `FACTORIES`."""


class Model(_TypeNote, frozen=True, tag=4):
    """An instance of a model."""

    outline: int
    """The index of its class in `TypeNotes.outlines`."""
    number: int
    fields: list[TypeNote]
    """In the order of the outline."""
    unset: int
    """A bit for each field, and then each extra, that pydantic does not count as set."""
    extras: dict[str, TypeNote]
    attributes: dict[str, TypeNote]
    """Those that are no fields, such as private ones."""


class Same(_TypeNote, frozen=True, tag=5):
    """An attribute or an excluded field refers to the `Model` of this number, as to its parent."""

    number: int


class Absent(_TypeNote, frozen=True, tag=6):
    """The instance has no value for this field."""


class Derived(_TypeNote, frozen=True, tag=7):
    """It cannot be stored as it is. The class derives it from the plain form, as for input from outside."""


class Lost(_TypeNote, frozen=True, tag=8):
    """It cannot be stored at all. A field is left out, and any other value cannot be restored."""

    reason: str


class Zoned(_TypeNote, frozen=True, tag=9):
    """A datetime in the time zone of this name."""

    zone: str
    fold: int


TypeNote: TypeAlias = int | Own | Zoned | Named | Items | Pairs | Model | Same | Absent | Derived | Lost | None


class Field(_TypeNote, frozen=True):
    """A field of a model class."""

    name: str
    alias: str
    """Its key in the plain form, or "" if that is its name."""
    declaration: int
    """A digest of its annotation."""


class Outline(_TypeNote, frozen=True):
    """What a reader needs to recognise a class among those that it has annotated."""

    name: str
    lineage: list[int]
    """Digests of the module and name of the class, and of the models that it derives from."""
    checks: int
    """A digest of its validators and configuration."""
    fields: list[Field]


class Additions(_TypeNote, frozen=True):
    """What release 1.0 has added to the notes. Release 0.9.0 skips it, and so does a task that began under that."""

    leaves: TypeNote = None
    """See `leaves.py`."""
    has_subclass: bool = False
    """A model derives from another one, and stays what it is even if the reader annotates only its base."""
    with_defaults: bytes = b""
    """The packed notes of the instance that was made of a payload which has left out some fields."""


class TypeNotes(_TypeNote, frozen=True):
    """The notes of one value."""

    outlines: list[Outline]
    root: TypeNote
    mistyped: tuple[tuple[int, str], ...] = ()
    """The `Model.number` and name of each pydantic field that lacks its annotated type, as after `model_copy`."""
    additions: Additions = Additions()


NO_TYPE_NOTES = TypeNotes([], None)


def pack_type_notes(notes: TypeNotes) -> bytes:
    """The bytes that go in front of the plain form. Signals are compared by them, so an unused addition is omitted."""
    if notes == NO_TYPE_NOTES:
        return b""
    parts: tuple[object, ...] = (notes.outlines, notes.root, notes.mistyped, notes.additions)
    if notes.additions == NO_TYPE_NOTES.additions:
        parts = parts[:3] if notes.mistyped else parts[:2]
    return _TRUSTED + pack_extended(msgspec.to_builtins(parts, builtin_types=(bytes,)))


def unpack_type_notes(packed: bytes) -> TypeNotes:
    """Raises ValueError if they are malformed."""
    return msgspec.convert(unpack_extended(packed[1:]), TypeNotes, builtin_types=(bytes,))


def distrust(packed: bytes) -> bytes:
    """Mark notes whose sender may not skip the checks of a class."""
    return _UNTRUSTED + packed[1:]


def is_trusted(packed: bytes) -> bool:
    """Whether the instance was made by the agent's own code, or by a caller with all rights."""
    return packed.startswith(_TRUSTED)


def without_hidden(packed: bytes) -> bytes:
    """Notes that tell no more than the plain form does. The reader's class derives the fields that they would give."""
    found = unpack_type_notes(packed)
    additions = msgspec.structs.replace(found.additions, with_defaults=b"")
    return repack(packed, TypeNotes(found.outlines, _public(found.root), found.mistyped, additions))


def only_leaves(packed: bytes) -> bytes:
    """The part of these notes that a reader without a model uses. Nothing if they are malformed."""
    try:
        leaves = unpack_type_notes(packed).additions.leaves if packed else None
    except ValueError:
        return b""
    return repack(packed, TypeNotes([], None, additions=Additions(leaves)))


def without_additions(packed: bytes) -> bytes:
    """These notes as release 0.9.0 has written them."""
    return packed and repack(packed, msgspec.structs.replace(unpack_type_notes(packed), additions=Additions()))


def repack(earlier: bytes, changed: TypeNotes) -> bytes:
    """Pack notes that were made of the `earlier` ones, and so deserve no more trust."""
    packed = pack_type_notes(changed)
    return packed and (earlier[:1] or _TRUSTED) + packed[1:]


def _public(note: TypeNote) -> TypeNote:
    """`Derived` if it holds an `Own` that no model encloses."""
    match note:
        case Own():
            return Derived()
        case Items() | Pairs():
            items = [_public(one) for one in note.items]
            keys = [_public(one) for one in note.keys] if isinstance(note, Pairs) else []
            return Derived() if Derived() in (*items, *keys) else msgspec.structs.replace(note, items=items)
        case Model():
            return msgspec.structs.replace(
                note,
                fields=[_public(one) for one in note.fields],
                extras={key: _public(one) for key, one in note.extras.items()},
                attributes={name: _public(one) for name, one in note.attributes.items()},
            )
        case _:
            return note


def part_of(plain: Any, field: Field) -> Any:
    """The part of a model's plain form that the note of this field refers to."""
    if field.alias == ROOT:
        return plain
    if type(plain) is not dict:
        return None
    return plain.get(field.alias if field.alias and field.alias in plain else field.name)


def parts_of(plain: Any, count: int) -> list[Any]:
    """The parts of a plain list that the notes of `count` items refer to."""
    return plain if type(plain) is list and len(plain) == count else [None] * count


def pairs_of(plain: Any, count: int) -> list[tuple[Any, Any]]:
    """The same for a plain dict."""
    return list(plain.items()) if type(plain) is dict and len(plain) == count else [(None, None)] * count
