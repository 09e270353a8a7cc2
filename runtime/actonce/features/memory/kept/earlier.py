"""Memory as it was before a failure kept its writes, for the retry that comes to those writes again.

The turn that lowered a balance from 100 to 0 and paid must read 100 once more. With 0 it would refuse the payment that
it has made. So a keep stores what its writes replace, and the retry reads that in place of the current values.
"""

from __future__ import annotations

import heapq
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import groupby, islice, takewhile

import msgspec

from actonce.core.errors import ArchiveDamaged
from actonce.features.memory.service import Memory
from actonce.features.memory.store import MemoryStore, without
from actonce.model.writes import Count, Put, Revision, Wipe, Write
from actonce_crdt import ClearState, PlaceState, TallyState, parse_ref, place

DELETED_MAX = 1_000
"""How many values of one deleted collection are stored. A retry that needs more stops, since its input differs."""


class Earlier(msgspec.Struct, omit_defaults=True):
    """What the writes of one keep have replaced."""

    place_states: dict[str, PlaceState] = {}
    """By place."""
    last_items: dict[str, str] = {}
    """By the name of a list, its last member. The items behind that are the kept ones, and those of later tasks."""
    tallies: dict[str, TallyState] = {}
    texts: dict[str, str] = {}

    def blobs(self) -> list[bytes]:
        """Return the references to blobs among its values."""
        return [write.value for state in self.place_states.values() for write in state.live if parse_ref(write.value)]


def replaced_by(writes: Sequence[Write], memory: Memory) -> Earlier:
    """Read what these writes are about to replace. Call it on the engine thread."""
    earlier = Earlier()
    store = memory.store
    for write in writes:
        with suppress(ArchiveDamaged):  # the write must count all the same
            name = write.name
            if isinstance(write, Revision):
                earlier.texts[name] = memory.texts.read(name).text
            if isinstance(write, Count) or (isinstance(write, Wipe) and write.tallies):
                earlier.tallies[name] = store.tally(name)
            if isinstance(write, Wipe) or (isinstance(write, Put) and write.shape == "l"):
                earlier.last_items[name] = next((member for member, _ in store.scan("l", name, reverse=True)), "")
            if isinstance(write, Wipe):
                earlier.place_states.update(islice(_deleted_by(write, store), DELETED_MAX))
            elif isinstance(write, Put) and (write.member or write.shape == "r"):
                key = place(write.shape, name, write.member)
                earlier.place_states[key] = store.place_state(key)
    return earlier


def _deleted_by(wipe: Wipe, store: MemoryStore) -> Iterator[tuple[str, PlaceState]]:
    for shape in "l" if wipe.upto else "lmrs":
        members = store.scan(shape, wipe.name) if shape != "r" else [("", store.place_state(place("r", wipe.name)))]
        for member, state in takewhile(lambda item: not wipe.upto or item[0] <= wipe.upto, members):
            if state.values(0):
                yield place(shape, wipe.name, member), state


class EarlierStore(MemoryStore):
    """A `MemoryStore` in which some names are as they were before a task's keeps."""

    def __init__(self, store: MemoryStore, earlier: Mapping[str, Sequence[Earlier]]) -> None:
        """
        Args:
            earlier: by name, what the keeps have replaced that the retry has yet to pass, oldest first. It may shrink.
        """
        vars(self).update(vars(store))
        self._earlier = earlier

    def place_state(self, key: str, *, partial: bool = False) -> PlaceState:
        shape, _, rest = key.partition(":")
        name, _, member = rest.partition("\0")
        state = self._earlier_state(shape, name, member)
        return super().place_state(key, partial=partial) if state is None else state

    def _earlier_state(self, shape: str, name: str, member: str) -> PlaceState | None:
        """Return what the oldest keep that has touched a place found there, or None if none has touched it."""
        for earlier in self._earlier.get(name, ()):
            if (state := earlier.place_states.get(place(shape, name, member))) is not None:
                return state
            if shape == "l" and member > earlier.last_items.get(name, member):
                return PlaceState()
        return None

    def tally(self, name: str, *, partial: bool = False) -> TallyState:
        tallies = (earlier.tallies[name] for earlier in self._earlier.get(name, ()) if name in earlier.tallies)
        return next(tallies, None) or super().tally(name, partial=partial)

    def text(self, name: str) -> str | None:
        """Return a text as it was, or None if it is to be read as it is."""
        return next((earlier.texts[name] for earlier in self._earlier.get(name, ()) if name in earlier.texts), None)

    def scan(
        self, shape: str, name: str, *, after: str = "", reverse: bool = False
    ) -> Iterator[tuple[str, PlaceState]]:
        current = super().scan(shape, name, after=after, reverse=reverse)
        if not self._earlier.get(name):
            yield from current
            return
        prefix = place(shape, name)
        keys = {key for earlier in self._earlier[name] for key in earlier.place_states if key.startswith(prefix)}
        members = (key.removeprefix(prefix) for key in sorted(keys, reverse=reverse))
        replaced = [(one, PlaceState()) for one in members if not after or (one < after if reverse else one > after)]
        merged = heapq.merge(current, replaced, key=lambda item: item[0], reverse=reverse)
        for member, found in groupby(merged, key=lambda item: item[0]):
            state = self._earlier_state(shape, name, member)
            if state is None:
                yield next(found)
            elif state.live:
                yield member, state

    def list_members(self, name: str, unwritten: ClearState) -> set[str]:
        if not self._earlier.get(name):
            return super().list_members(name, unwritten)
        return {member for member, state in self.scan("l", name) if without(state, unwritten).values(0)}
