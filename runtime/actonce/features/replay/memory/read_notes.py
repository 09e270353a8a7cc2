"""Packs a run's reads of `ctx.memory` into notes, and unpacks the notes of earlier runs. Pure.

`reads.py` decides what a replay does with them. This module knows only their format.

A *note* is a stored entry with a subject and a content, and belongs to an operation. Its subject names its `Place` and
the *tag*, or short digest, of that operation's id. Its content is a list of `[[name, what], value]`, where `name` is
that of a structure in memory, and `what` is the aspect that was read, such as `TOTAL`.

In the note of a wait, each value is what the handler has read. In any other, it is a list of *versions*, each with the
number of the first read that got it: `[(0, old), (3, new)]` means that the fourth read was the first to get `new`. A
version is enough to read a structure as it was, such as the latest stamp of each writer.

A text has a note to itself, so all tasks that read it share one blob. A task stores each text only once, and its later
notes hold the tag of that text, as bytes.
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
"""In a `Key`: the content of a text."""
TOTAL = "total"
"""In a `Key`: the value of a counter, with the totals of its writers."""
TAKEN = "taken"
"""In a `Key`: the items that the handler has popped, and the single values that it has deleted."""

Key = tuple[str, str]
"""A name in memory, and what is read of it."""
Noted = dict[Key, Any]
"""The content of a note."""


class Place(StrEnum):
    """Which reads a note holds, relative to its operation."""

    WAIT = "wait"
    """The values that were read since the previous wait."""
    BEFORE = "before"
    """The versions that were read since the previous operation, each as pairs of a read's number and its version."""
    INSIDE = "inside"
    """The versions that the function of this step has read."""
    RENEWED = "renewed"
    """The newer versions with which a replay has come here. They replace those in all earlier `BEFORE` notes."""


def tag(text: str) -> str:
    """Return a short digest of a name, an operation's id or a text."""
    return blake2b(text.encode(errors="surrogatepass"), digest_size=8).hexdigest()


class ReadNotes:
    """The notes that a run has inherited, and the packing of its own."""

    def __init__(self, notes: Sequence[Step], load: Callable[[bytes], bytes]) -> None:
        self._notes = [(*_place_of(note), note) for note in notes]
        """Each note in its order, after its place and the tag of its operation."""
        self._load = load
        self._texts: dict[bytes, str] = {}
        """The texts that the task has stored, by their tags. It stores each once, however often it polls it."""

    def has(self, place: Place) -> set[str]:
        """The tags of the operations with such a note."""
        return {operation for its_place, operation, _ in self._notes if its_place == place}

    def values(self, *, after_epoch: int) -> dict[str, Noted]:
        """Return the `Place.WAIT` notes that claims after this epoch have written, by the tags of their waits."""
        return {
            wait: _unpack(note.result)
            for place, wait, note in self._notes
            if place == Place.WAIT and note.base_epoch > after_epoch
        }

    @cached_property
    def versions(self) -> dict[tuple[str, str], Noted]:
        """The `BEFORE` and `INSIDE` notes by place and operation's tag, as the `RENEWED` notes have updated them.

        Raises:
            BlobNotHere: a note is in a blob that this replica lacks.
        """
        loaded = [
            (place, operation, _unpack(self._load(note.result)))
            for place, operation, note in self._notes
            if place != Place.WAIT
        ]
        for _, _, noted in loaded:
            self._learn_texts(noted)
        merged: dict[tuple[str, str], Noted] = {}
        for place, operation, noted in loaded:
            self._restore_texts(noted)
            if place == Place.RENEWED:
                _renew(merged, noted)
            else:
                merged.setdefault((place, operation), {}).update(noted)
        return merged

    def _learn_texts(self, noted: Noted) -> None:
        """Remember the texts that a note holds in full."""
        for (_, what), versions in noted.items():
            if what == TEXT:
                self._texts |= {tag(text).encode(): text for _, text in versions if isinstance(text, str)}

    def _restore_texts(self, noted: Noted) -> None:
        """Replace each tag in a note by its text. Drop a version whose text no note holds."""
        for key in [key for key in noted if key[1] == TEXT]:
            versions = ((number, self._texts.get(text, text)) for number, text in noted[key])
            noted[key] = tuple((number, text) for number, text in versions if isinstance(text, str))

    def pack(self, place: Place, operation: str, noted: Noted) -> Iterator[tuple[str, bytes]]:
        """Yield the subjects and contents of the notes for these reads."""
        subject = f"{READS}{place} {tag(operation)}"
        if others := [(key, value) for key, value in noted.items() if key[1] not in (TEXT, TAKEN)]:
            yield subject, msgpack.packb(others)
        # Popped items have a note of their own, since they may be too large.
        if taken := [(key, value) for key, value in noted.items() if key[1] == TAKEN]:
            yield subject, msgpack.packb(taken)
        for key in [key for key in noted if key[1] == TEXT]:
            versions = [(number, self._once(text)) for number, text in noted[key]]
            yield subject, msgpack.packb([(key, versions)])

    def _once(self, text: str) -> str | bytes:
        """Return what a note holds for a text: the text itself the first time, and afterwards its tag."""
        short = tag(text).encode()
        is_stored = short in self._texts
        self._texts[short] = text
        return short if is_stored else text


def _renew(notes: dict[tuple[str, str], Noted], renewed: Noted) -> None:
    """Put the versions of a `RENEWED` note in place of those in these `BEFORE` notes."""
    for (place, _), noted in notes.items():
        if place == Place.BEFORE:
            noted.update({key: renewed[key] for key in renewed.keys() & noted.keys()})


def _place_of(note: Step) -> tuple[str, str]:
    """Return the place of a note, and the tag of its operation."""
    subject = read_note(note)[1]
    if not subject.startswith(READS):  # a note without this prefix has the id of a wait as its subject
        return Place.WAIT, tag(subject)
    place, _, operation = subject.removeprefix(READS).partition(" ")
    return place, operation


def _unpack(packed: bytes) -> Noted:
    return dict(msgpack.unpackb(packed, use_list=False))
