"""The notes that hold a task's reads of `ctx.memory`: their subjects, and what they add up to. Pure.

A note is a list of `[[name, what], value]`. A text has a note to itself, so all tasks that read it share one blob.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from enum import StrEnum
from functools import cached_property
from hashlib import blake2b
from typing import Any

import msgpack

from actonce_crdt import Step, read_note
from actonce_crdt.step import READS

TEXT = "t"
TOTAL = "total"
TAKEN = "taken"
"""The items that the handler has popped, and the single values that it has deleted."""

Key = tuple[str, str]
"""A name in memory, and what is read of it."""
Noted = dict[Key, Any]


class Place(StrEnum):
    """Which reads a note holds, relative to its operation."""

    WAIT = "wait"
    """The values that were read since the previous wait."""
    BEFORE = "before"
    """The versions that were read since the previous operation, each as pairs of a read's number and its version."""
    INSIDE = "inside"
    """The versions that the function of this step has read."""
    RENEWED = "renewed"
    """The newer versions with which a rerun has come here. They replace those in all earlier notes."""


def tag(text: str) -> str:
    """A short stand-in for a name, an operation's id or a text."""
    return blake2b(text.encode(errors="surrogatepass"), digest_size=8).hexdigest()


class ReadNotes:
    """The notes that a run has inherited, and the packing of its own."""

    def __init__(self, notes: Sequence[Step], load: Callable[[bytes], bytes]) -> None:
        self._notes = [(*_place_of(note), note) for note in notes]
        self._load = load
        self._texts: dict[bytes, str] = {}
        """By their tags. A task stores each text once, however often it polls it."""

    def has(self, place: Place) -> set[str]:
        """The tags of the operations with such a note."""
        return {operation for its_place, operation, _ in self._notes if its_place == place}

    def values(self, *, after_epoch: int) -> dict[str, Noted]:
        """The `Place.WAIT` notes of later claims, by the tags of their waits."""
        notes = (one for one in self._notes if one[0] == Place.WAIT and one[2].base_epoch > after_epoch)
        return {wait: _unpack(note.result) for _, wait, note in notes}

    @cached_property
    def versions(self) -> dict[tuple[str, str], Noted]:
        """The other notes, by place and tag. Raises `BlobNotHere`."""
        notes = (one for one in self._notes if one[0] != Place.WAIT)
        loaded = [(place, operation, _unpack(self._load(note.result))) for place, operation, note in notes]
        texts = (text for *_, noted in loaded for key, runs in noted.items() if key[1] == TEXT for _, text in runs)
        self._texts |= {tag(text).encode(): text for text in texts if isinstance(text, str)}
        found: dict[tuple[str, str], Noted] = {}
        for place, operation, noted in loaded:
            for key in [key for key in noted if key[1] == TEXT]:
                runs = ((number, self._texts.get(text, text)) for number, text in noted[key])
                noted[key] = tuple(run for run in runs if isinstance(run[1], str))
            if place != Place.RENEWED:
                found.setdefault((place, operation), {}).update(noted)
                continue
            for earlier in (one for (its_place, _), one in found.items() if its_place == Place.BEFORE):
                earlier.update({key: noted[key] for key in noted.keys() & earlier.keys()})
        return found

    def pack(self, place: Place, operation: str, noted: Noted) -> Iterator[tuple[str, bytes]]:
        """Yield the subjects and contents of the notes for these reads."""
        subject = f"{READS}{place} {tag(operation)}"
        if others := [(key, value) for key, value in noted.items() if key[1] not in (TEXT, TAKEN)]:
            yield subject, msgpack.packb(others)
        if taken := [(key, value) for key, value in noted.items() if key[1] == TAKEN]:  # which may be too large
            yield subject, msgpack.packb(taken)
        for key in [key for key in noted if key[1] == TEXT]:
            yield subject, msgpack.packb([(key, [(number, self._once(text)) for number, text in noted[key]])])

    def _once(self, text: str) -> str | bytes:
        short = tag(text).encode()
        is_stored = short in self._texts
        self._texts[short] = text
        return short if is_stored else text


def _place_of(note: Step) -> tuple[str, str]:
    """Below mesh version 6, a note's subject is the id of its wait."""
    subject = read_note(note)[1]
    place, _, operation = subject.removeprefix(READS).partition(" ")
    return (place, operation) if subject.startswith(READS) else (Place.WAIT, tag(subject))


def _unpack(packed: bytes) -> Noted:
    return dict(msgpack.unpackb(packed, use_list=False))
