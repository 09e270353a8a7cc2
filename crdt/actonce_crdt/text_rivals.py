"""Finds the sentences of a text that several replicas have replaced without seeing each other's edit.

A rewrite replaces whole sentences, and a line break ends a sentence too. The new one goes behind the first character of
the old one, its *anchor*, into a filling that is deleted at once. The two tombstones around it are its *mark*. The
replacements that descend from one sentence are a *family*. Each deletes its predecessor, so two that are alive are
*rivals*: readers get equal rivals once, and different ones are a clash. So is a replacement of a deleted sentence.

All this follows from the origins and deletions in the document. So synced replicas agree without writing anything, and
no second copy of a text exists.
"""

import re
from collections.abc import Iterator, Sequence
from itertools import combinations, pairwise

from pycrdt import StickyIndex, Text

from .ranges import Ranges
from .text_diff import counterparts, middle
from .text_merge import Splice, moved_lines, sentences, spliced, with_lf
from .text_updates import Block, Chains, UnitId

SPLICES_MAX = 512
"""More are joined with their nearest neighbours, since each costs the engine time, and the document permanent parts."""
LINES_MAX = 2_048
"""A line that only loses its CR needs no mark, and counts only against this limit."""

_REPLACED = 251
_DELETED = 252
"""The widths of the two kinds of mark. A tombstone's width costs nothing, and other edits hardly ever leave these."""
_MID_LINE = re.compile(r"(?<=[ \u3002])[^\n]")

Clash = tuple[str, ...]
"""Versions of a passage that are all in the text. "" is a deletion."""


def by_sentences(before: str, splices: Sequence[Splice]) -> list[Splice]:
    """Narrow splices of lines to the sentences that they change, or join them if there are too many."""
    unmarked = sum(versions == (with_lf(before[at:stop]),) for at, stop, versions in splices)
    if len(splices) > min(SPLICES_MAX + unmarked, LINES_MAX):
        return list(_joined(before, splices))
    moved = moved_lines(before, splices)
    narrow: list[Splice] = []
    for splice in splices:
        at, stop, versions = splice
        is_plain = at < stop and len(versions) == 1
        narrow += _narrowed(at, before[at:stop], versions[0], has_moved=at in moved) if is_plain else [splice]
    if len(narrow) <= SPLICES_MAX + unmarked:
        return narrow
    return list(_joined(before, splices) if len(splices) > SPLICES_MAX else splices)


def _narrowed(at: int, old: str, new: str, *, has_moved: bool) -> Iterator[Splice]:
    """Replace the changed sentences of a line. If it has moved, replace all, so that any concurrent edit clashes."""
    parts = sentences(old)
    size = len(new) if "\n" in old[:-1] else new.find("\n") + 1  # the lines added below are no part of this one
    *became, last = counterparts(parts, sentences(new[:size]), counts={})
    became.append(last + new[size:])
    changed = [index for index, part in enumerate(parts) if with_lf(part) != with_lf(became[index])]
    if changed:  # replace them as one, or an equal edit of one sentence, meant for another row, would count as ours
        start, stop = changed[0], changed[-1] + 1
        became[start:stop] = ["".join(became[start:stop]), *[""] * (stop - start - 1)]
    for part, other in zip(parts, became, strict=True):
        end = at + len(part)
        if has_moved or other not in (part, with_lf(part)):
            yield Splice(at, end, (other,))
        elif other != part:
            yield Splice(end - 2, end - 1, ())  # only the CR goes
        at = end


def _joined(before: str, splices: Sequence[Splice]) -> Iterator[Splice]:
    """Cut only at the widest gaps, and around the first clash, so that it is reported."""
    gaps = [(gap, at) for at in range(1, len(splices)) if (gap := splices[at].start - splices[at - 1].stop)]
    clash = next(((at, at + 1) for at, splice in enumerate(splices) if len(splice.versions) > 1), ())
    cuts = sorted({0, len(splices), *clash, *(at for _, at in sorted(gaps)[-SPLICES_MAX:])})
    for group in (splices[first:last] for first, last in pairwise(cuts)):
        start, stop = group[0].start, group[-1].stop
        yield Splice(start, stop, (spliced(before, group, start, stop),)) if len(group) > 1 else group[0]


def write_splices(text: Text, before: str, splices: Sequence[Splice]) -> None:
    """Change a text that reads `before`, and mark all but plain additions. The library counts UTF-8 bytes."""
    at = end = 0
    for start, stop, versions in splices:  # forwards, or a new tombstone would become the anchor of a blank line
        at += len(before[end:start].encode())
        if start == stop and len(versions) == 1:
            text.insert(at, versions[0])
        else:
            write_marked(text, at, before[start:stop], versions)
        at += len("".join(versions).encode())
        end = stop


def write_marked(text: Text, at: int, old: str, versions: Sequence[str]) -> None:
    """Replace `old`, which begins at this byte. Deletions come last, because an insertion skips tombstones."""
    anchor = len(old[:1].encode())
    for version in reversed(versions):
        text.insert(at + anchor, "-" * (_REPLACED if version else _DELETED))
        text.insert(at + anchor + 1, version or "-")
    unwanted = anchor
    for version in versions:
        del text[at : at + unwanted + 1]
        at += len(version.encode())
        unwanted = _REPLACED - 1 if version else _DELETED
    del text[at : at + unwanted + len(old.encode()) - anchor]


class Rivals:
    """The marks in one text. A replacement is known by its first unit."""

    def __init__(self, text: Text, chains: Chains) -> None:
        self._text = text
        self._chains = chains
        self._origins: dict[UnitId, UnitId | None] = {}
        """The left origins of the blocks that are short enough to begin a mark."""
        self._family_of: dict[UnitId | None, UnitId | None] = {}
        self._families: dict[UnitId | None, dict[UnitId, UnitId | None]] = {}
        """The replacements that may be alive, with their anchors."""
        self._deleted_anchors: set[UnitId | None] = set()
        self._contested: set[UnitId | None] = set()
        """The families that may have rivals."""

    def add(self, block: Block) -> bool:
        """Take note of a block, after those that it builds on. Returns whether it completes a mark."""
        client = block.client
        if block.length == 1:
            self._origins[client, block.clock] = block.left
        if block.left is None or block.left[0] != client or block.right != (client, block.left[1] + 1):
            return False
        width = block.clock - block.left[1]
        if width not in (_REPLACED, _DELETED):
            return False
        anchor = self._origins.pop(block.left, (client, block.left[1] - 1))
        family = self._family_of.get(anchor, anchor)
        members = self._families.setdefault(family, {})
        if width == _DELETED:
            self._deleted_anchors.add(anchor)
        else:
            self._family_of[client, block.clock] = family
            members[client, block.clock] = anchor
        self._contested.add(family)
        return True

    def read(self, stored: str) -> tuple[list[Splice], list[Clash]]:
        """Return the splices that make the stored text fit for readers, and its clashes."""
        repeated: list[tuple[int, int]] = []
        breaks = set()
        clashes = []
        for rivals in self._locate(stored):
            versions = {start: stored[start:stop] for start, stop, _ in rivals}
            for (start, stop, _), (later, end, _) in combinations(rivals, 2):
                lines = stored[later:end].splitlines(keepends=True)
                own = middle(lines, stored[start:stop].splitlines(keepends=True))
                repeated.append((later, later + len("".join(lines[: own.start]))))
                if not (own.new and own.stop):  # they differ only by added lines
                    repeated.append((end - len("".join(lines[own.stop :])), end))
                if own.start or not own.stop:
                    versions.pop(later, None)
            orphans = [stop for _, stop, was_deleted in rivals if was_deleted]
            breaks |= {stop for stop in orphans[-1:] if _MID_LINE.match(stored, stop)}
            if orphans or len(versions) > 1:
                clashes.append((rivals[0][0], (*versions.values(), *([""] if orphans else []))))
        hidden = Ranges.of(repeated)
        fixes = [Splice(start, stop, ("",)) for start, stop in hidden]
        fixes += [Splice(at, at, ("\n",)) for at in breaks if not hidden.covers(at - 1, at + 1)]
        return sorted(fixes), [versions for _, versions in sorted(clashes)]

    def _locate(self, stored: str) -> Iterator[list[tuple[int, int, bool]]]:
        """For each family with rivals: where each starts and stops, and whether another edit deleted its anchor."""
        found = []
        for family in list(self._contested):
            alive = {unit: anchor for unit, anchor in self._families[family].items() if not self._is_deleted(*unit)}
            self._families[family] = alive
            if len(alive) < 2 and self._deleted_anchors.isdisjoint(alive.values()):
                self._contested.remove(family)
                continue
            rivals = []
            for (client, clock), anchor in alive.items():
                mark = clock - _REPLACED
                if self._is_deleted(client, mark) and self._is_deleted(client, mark + 1):
                    was_deleted = anchor in self._deleted_anchors
                    rivals.append((self._byte_of(client, mark), self._byte_of(client, mark + 1), was_deleted))
            found.append(sorted(rivals))
        data = stored.encode() if found else b""
        position = {0: 0}
        for start, stop in pairwise(sorted({0, *(at for rivals in found for rival in rivals for at in rival[:2])})):
            position[stop] = position[start] + len(data[start:stop].decode())
        for rivals in found:
            yield [(position[start], position[stop], was_deleted) for start, stop, was_deleted in rivals]

    def _is_deleted(self, client: int, clock: int) -> bool:
        return self._chains.deleted.get(client, Ranges()).covers(clock, clock + 1)

    def _byte_of(self, client: int, clock: int) -> int:
        return StickyIndex.from_json({"item": {"client": client, "clock": clock}, "assoc": 0}, self._text).get_index()
