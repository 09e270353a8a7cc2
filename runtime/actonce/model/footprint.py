"""What a turn has used of its conversation's memory, so that a reminder can run while it waits. Pure.

`runtime/docs/internals/reminders.md` has the argument.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import dataclass, field
from hashlib import blake2b
from itertools import islice

from actonce.model.writes import Put, Revision, Wipe, Write
from actonce_crdt import Note, Step, pack_value, read_note, unpack_value
from actonce_crdt.blobs import value_digest

Part = tuple[str, str]
"""A stored name and a field or member; "" for all of the name."""
EVERYTHING: Part = ("", "")
PARTS_MAX = 250
"""A turn that has used more counts as having used everything, so that its note fits into an entry."""
POSITION_CHARS = 16
"""A list member begins with its position, in hexadecimal."""


def part_of(write: Write) -> Part:
    return write.name, write.member if isinstance(write, Put) and write.shape != "l" else ""


def overlaps(part: Part, parts: Collection[Part]) -> bool:
    name, member = part
    if EVERYTHING in parts or part in parts or (name, "") in parts:
        return True
    return not member and any(name in ("", other) for other, _ in parts)


def is_append(write: Write) -> bool:
    return isinstance(write, Put) and write.shape == "l" and not write.member


def position_of(member: str) -> int:
    return int(member[:POSITION_CHARS], 16)


def last_member_at(position: int) -> str:
    """Sorts behind all members with this position, and before those of the next."""
    return f"{position:0{POSITION_CHARS}x}/"


@dataclass(slots=True, kw_only=True)
class Footprint:
    """That of all runs of a turn so far. The handler's threads add to its sets, so other threads copy them."""

    used: set[Part] = field(default_factory=set)
    """What it has read or replaced. Appending and counting use nothing."""
    inputs: set[Part] = field(default_factory=set)
    """Of a reminder: what it had read and not replaced when a step ended, and which that result may depend on."""
    ends: dict[str, int] = field(default_factory=dict)
    """List -> its last position when the turn was first unloaded after using it. The turn sees no later items."""
    written: set[bytes] = field(default_factory=set)
    """The `digests` of its writes when it was last unloaded."""
    was_stopped: bool = False
    """It last gave way before its handler had returned, and will read its lists anew."""
    epoch: int = 0
    """Of the note with the fields above."""

    removed: dict[str, dict[str, bytes]] = field(default_factory=dict)
    """List -> the items before its end that other turns have removed since, by member."""
    outdated: dict[Part, int] = field(default_factory=dict)
    """What other turns have changed of `inputs` -> this turn's epoch then."""

    lists: set[str] = field(default_factory=set)
    """Those that this run has used."""
    shortened: set[str] = field(default_factory=set)
    """The names from which this run has removed something, other than by a trim."""
    needs_note: bool = False
    """A step has used something new, which a replay would not use again."""

    @classmethod
    def read(cls, steps: Iterable[Step], *, reopened_epoch: int) -> Footprint:
        """From a turn's notes. An operator's retry starts afresh."""
        found = cls()
        notes = (step for step in steps if not step.epoch and step.base_epoch > reopened_epoch)
        for step in sorted(notes, key=lambda step: (step.base_epoch, step.stamp)):
            note, subject, _ = read_note(step)
            name, _, member = subject.partition("\0")
            if note is Note.USED:
                used, inputs, ends, written, found.was_stopped = unpack_value(step.result)
                found.used = set(map(tuple, used))
                found.inputs = set(map(tuple, inputs))
                found.ends = dict(ends)
                found.written = set(written)
                found.epoch = step.base_epoch
                found.removed = {name: items for name, items in found.removed.items() if name in found.ends}
            elif note is Note.REMOVED:
                found.removed.setdefault(name, {})[member] = step.result
            elif note is Note.OUTDATED:
                found.outdated[name, member] = step.base_epoch
        return found

    def pack(self) -> bytes:
        """The content of a `used` note."""
        ends = [list(end) for end in islice(self.ends.items(), PARTS_MAX)]
        return pack_value([_bounded(self.used), _bounded(self.inputs), ends, sorted(self.written), self.was_stopped])

    def use(self, name: str, member: str, *, in_step: bool) -> None:
        if (name, "") not in self.used and (name, member) not in self.used:
            self.used.add((name, member))
            self.needs_note |= in_step

    def is_disturbed_by(self, write: Write) -> bool:
        """Whether the turn could tell if another one committed this write to their conversation."""
        is_trim = isinstance(write, Wipe) and bool(write.upto)
        is_harmless = (write.name in self.ends or self.was_stopped) and (is_trim or is_append(write))
        return not is_harmless and overlaps(part_of(write), self.used)

    def rewritten(self, writes: Iterable[Write]) -> set[str]:
        """The lists in which this run replaces items."""
        return {write.name for write in writes if is_append(write) and write.name in self.shortened}

    def digests(self, writes: Collection[Write]) -> dict[Part, bytes]:
        """Of each value, text or list that this run replaces, with its new content."""
        rewritten = self.rewritten(writes)
        contents: dict[Part, list[bytes]] = {}
        for write in writes:
            if isinstance(write, Revision):
                contents[part_of(write)] = [write.text.encode()]
            elif isinstance(write, Put) and write.value and (write.shape in "rm" or write.name in rewritten):
                contents.setdefault(part_of(write), []).append(value_digest(write.value))
        return {part: blake2b(pack_value([*part, *one]), digest_size=8).digest() for part, one in contents.items()}


def _bounded(parts: set[Part]) -> list[list[str]]:
    return sorted(map(list, parts.copy())) if len(parts) <= PARTS_MAX else [list(EVERYTHING)]
