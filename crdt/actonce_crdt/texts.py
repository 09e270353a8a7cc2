"""Collaboratively edited texts: a second pycrdt document with one root text for each name.

It is separate from the logs because it needs what they forbid: units of all clients in one sequence, deletions
anywhere, and permanent client ids and tombstones. Each process run that edits a text is one client, whose id must be as
fresh as in the logs.

The library merges sequences (YATA: Nicolaescu, Jahns, Derntl, Klamma: "Near real-time peer-to-peer shared editing on
extensible data types", 2016). Concurrent insertions at one position follow each other and are not interleaved.

Readers get a view of what is stored. It has an equal replacement once (`text_rivals`). And a rewrite stores a last line
with a line break, so that no concurrent line can run into it. The view lacks that break while the text's *flag*, a root
of its own, is not empty.

Not guaranteed: that concurrent edits make sense together. If one replica deletes characters while another writes beside
them, both edits apply. Nor is convergence guaranteed for blocks with origins that no library would write, which a
holder of the secret can forge: no replica is harmed, but texts and digests may diverge from then on.

Growth: deleted characters leave a tombstone of about 15 bytes per run. Each process run that wrote adds 10 bytes to the
state vector. Editing stops at `CLIENTS_MAX` clients or `PARTS_MAX` parts. The only way to shrink the document is to
rewrite the texts into an empty one.
"""

from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from hashlib import blake2b
from itertools import islice
from typing import Any, Final

from pycrdt import Doc, Subscription, Text, TextEvent, TransactionEvent

from .drafts import Change, Piece, Track, changes, difference
from .errors import DocumentPoisoned, UpdateInvalid
from .ranges import Ranges
from .text_forks import TextFork, apply_changes, utf8_size
from .text_merge import Splice, differences, ends_open, is_open, rebase, spliced, terminated
from .text_rivals import Clash, Rivals, by_sentences, write_marked, write_splices
from .text_updates import (
    BLOCKS_MAX,
    CLIENTS_MAX,
    ROOT_PREFIX,
    Block,
    Chains,
    TextDelta,
    TextUpdates,
    canonical_text_update,
    encode_text_update,
    iter_blocks,
    units,
)
from .updates import encode_state_vector
from .wire import CLIENT_MAX, CLOCK_MAX

DIGEST_BYTES: Final = 16
PARTS_MAX: Final = BLOCKS_MAX // 2
"""With so many parts a document is edited no more: what others write meanwhile must still fit into an update of all."""
COUNT_STEP: Final = 1_000
"""The parts that an edit counts beyond its own, while the document is being counted."""
VERSIONS_MAX: Final = 256
"""Versions of a text that a draft may be older than the text and still be put exactly where it was meant."""
_FLAG: Final = "\x02"
"""Begins the name of a flag."""


@dataclass(frozen=True, slots=True)
class Version:
    """A text at some moment. Immutable: any thread may read it."""

    text: str = ""
    number: int = 0
    """Grows by one with each change that this process saw."""


NOTHING: Final = Version()


@dataclass(frozen=True, slots=True)
class PlannedEdit:
    """An edit of a text as it is now, to be made in the document or in a fork."""

    name: str
    write: Callable[[Doc[Any]], None]
    added: int
    """Characters."""
    deleted: int
    """UTF-16 units."""


class _Root:
    """One text."""

    def __init__(self, name: str, text: Text, chains: Chains) -> None:
        self.name = name
        self.flag = _FLAG + blake2b(name.encode(), digest_size=DIGEST_BYTES).hexdigest()
        self.text = text
        self.rivals = Rivals(text, chains)
        self.has_new_marks = False
        self.is_flagged = False
        self.stored = ""
        self.fixes: list[Splice] = []
        self.fixed = ""
        """`stored` with its `fixes`. Only the flag lies between this and `version`."""
        self.clashes: list[Clash] = []
        self.version = NOTHING
        self.deltas: deque[list[tuple[str, int]]] = deque(maxlen=VERSIONS_MAX)
        self.raw: list[list[Mapping[str, Any]]] = []
        self.watch = text.observe(self._changed)
        self._hash = (0, b"")

    def _changed(self, event: TextEvent) -> None:
        self.raw.append(event.delta)  # type: ignore[attr-defined]

    def refresh(self, *, is_flagged: bool) -> int:
        """Renew the view after a transaction. Returns by how many UTF-8 bytes it grew."""
        stored = str(self.text)
        raw = self.raw
        self.raw = []
        is_rewritten = self.has_new_marks or is_flagged != self.is_flagged
        if stored == self.stored and not raw and not is_rewritten:
            return 0
        before = self.version.text
        fixes, self.clashes = self.rivals.read(stored)
        self.fixed = spliced(stored, fixes)
        now = self.fixed.removesuffix("\n") if is_flagged else self.fixed
        if now != before:
            is_exact = not (is_rewritten or fixes or self.fixes) and (now == stored) == (before == self.stored)
            self.deltas.append(_read_delta(self.stored, stored, raw) if is_exact else _compared(before, now))
            self.version = Version(now, self.version.number + 1)
        self.stored = stored
        self.fixes = fixes
        self.is_flagged = is_flagged
        self.has_new_marks = False
        return utf8_size(now) - utf8_size(before)

    def prepare(self, doc: Doc[Any], *, is_flagged: bool) -> Text:
        """Begin an edit in the document or in a fork: set the flag, and make the stored text read as `fixed`."""
        if is_flagged and not self.is_flagged:
            doc.get(ROOT_PREFIX + self.flag, type=Text).insert(0, "1")
        elif self.is_flagged and not is_flagged:
            doc.get(ROOT_PREFIX + self.flag, type=Text).clear()
        text: Text = doc.get(ROOT_PREFIX + self.name, type=Text)
        apply_changes(text, self.stored, [Change(at, stop - at, new) for at, stop, (new,) in reversed(self.fixes)])
        return text

    def hash(self, name: str) -> bytes:
        """Of the text and its name."""
        if self._hash[0] != self.version.number:
            named = b"%b\0%b" % (name.encode(), self.version.text.encode())
            self._hash = self.version.number, blake2b(named, digest_size=DIGEST_BYTES).digest()
        return self._hash[1]

    def track(self, number: int, base: str) -> Track:
        """Where the parts of an earlier version are now."""
        track = Track(len(base))
        missing = self.version.number - number
        if 0 <= missing <= len(self.deltas):
            for delta in list(self.deltas)[len(self.deltas) - missing :]:
                track.follow(delta)
        else:
            track.follow(_coarse(base, self.version.text))
        return track


class TextDocument:
    """One replica's copy of the texts. Synchronous, single-threaded, no I/O; `read` and `has_room` are for any thread.

    As with `Document`: after the library panicked, every method that touches it raises DocumentPoisoned.
    """

    def __init__(self, client_id: int) -> None:
        if not 0 < client_id <= CLIENT_MAX:
            raise ValueError(f"a client id is between 1 and {CLIENT_MAX}")
        self.client_id = client_id
        self.bytes = 0
        """Of all texts together, as UTF-8."""
        self._doc: Doc[Any] = Doc(client_id=client_id)
        self._updates = TextUpdates()
        self._parts = 0
        self._count_at = PARTS_MAX * 3 // 4
        self._uncounted: Iterator[Block] | None = None
        """The rest of the document as it was when the current count began."""
        self._overestimate = 0
        """The estimate of `_parts` at that time, less the parts counted since."""
        self._is_full = False
        self._roots: dict[str, _Root] = {}
        self._poison = ""
        self._own_updates: list[bytes] = []
        self._watch: Subscription | None = None
        self._digest: bytes | None = None

    def _committed(self, event: TransactionEvent) -> None:
        self._own_updates.append(event.update)

    @property
    def names(self) -> list[str]:
        """Of all texts that were ever written to, sorted."""
        return sorted(name for name in self._roots if not name.startswith(_FLAG))

    def clashes(self, name: str) -> list[Clash]:
        """List the clashes in a text that nobody has edited away, in order."""
        root = self._roots.get(name)
        return root.clashes if root is not None else []

    def read(self, name: str) -> Version:
        """A text as it is now; empty if there is none."""
        root = self._roots.get(name)
        return root.version if root is not None else NOTHING

    @property
    def is_empty(self) -> bool:
        """Whether nothing was ever written."""
        return not self._updates.chains.known

    @property
    def has_room(self) -> bool:
        """Whether this process run may edit: client ids, clocks and parts are finite. For any thread."""
        known = self._updates.chains.known
        used = known.get(self.client_id, CLOCK_MAX // 2 * (len(known) >= CLIENTS_MAX))
        return used < CLOCK_MAX // 2 and not self._is_full

    @property
    def used(self) -> float:
        """The used fraction of the permanent editing limits: client ids or parts, whichever is higher."""
        return max(len(self._updates.chains.known) / CLIENTS_MAX, self._parts / PARTS_MAX)

    def state_vector(self) -> dict[int, int]:
        """Client -> next clock: a copy."""
        return dict(self._updates.chains.known)

    def encoded_state_vector(self) -> bytes:
        """The same as bytes; equal vectors give equal bytes. Says nothing of deletions: compare digests too."""
        return encode_state_vector(self._updates.chains.known)

    @property
    def digest(self) -> bytes:
        """Fingerprint of what is known, clients, clocks and deletions, and of the texts themselves."""
        if self._digest is None:
            chains = self._updates.chains
            hashed = blake2b(encode_state_vector(chains.known), digest_size=DIGEST_BYTES)
            hashed.update(encode_text_update((), chains.deleted))
            for name, root in sorted(self._roots.items()):
                if root.version.text:
                    hashed.update(root.hash(name))
            self._digest = hashed.digest()
        return self._digest

    def edit(self, name: str, base: str, number: int, pieces: Sequence[Piece]) -> TextDelta:
        """Make a draft of version `number`, whose text was `base`, part of the text as it is now."""
        return self.make(self.plan_edit(name, base, number, pieces))

    def plan_edit(self, name: str, base: str, number: int, pieces: Sequence[Piece]) -> PlannedEdit:
        """Plan what `edit` does."""
        self._check_sound()
        root = self._root(name)
        before = root.version.text
        made = changes(base, pieces, root.track(number, base))

        def write(doc: Doc[Any]) -> None:
            apply_changes(root.prepare(doc, is_flagged=root.fixed != before), before, made)

        deleted = "".join(before[change.at : change.at + change.delete] for change in made)
        return PlannedEdit(name, write, sum(len(change.insert) for change in made), units(deleted))

    def plan_rewrite(self, name: str, base: str, new: str) -> PlannedEdit:
        """Plan to merge a whole version, which was made from `base`, with the text as it is now."""
        self._check_sound()
        root = self._root(name)
        present = root.version.text
        before = terminated(present)
        splices = by_sentences(before, rebase(base, present, new))
        after = spliced(before, splices)
        is_flagged = bool(after) and ends_open(base, present, new)

        def write(doc: Doc[Any]) -> None:
            text = root.prepare(doc, is_flagged=is_flagged)
            if len(root.fixed) > len(before):  # an edit by position has left the hidden break on a line of its own
                del text[utf8_size(before) :]
            elif is_open(root.fixed) and (not is_flagged or any(splice.stop == len(before) for splice in splices)):
                write_marked(text, len(text), "", ["\n"])
            write_splices(text, before, splices)

        deleted = "".join(present[splice.start : splice.stop] for splice in splices)
        return PlannedEdit(name, write, max(0, len(after) - is_flagged - len(present) + len(deleted)), units(deleted))

    def make(self, edit: PlannedEdit) -> TextDelta:
        """Make an edit that was planned just now."""
        with self._doc.transaction():
            edit.write(self._doc)
        return self._own([edit.name])

    def make_in(self, fork: TextFork, edit: PlannedEdit) -> None:
        """As `make`, but change only the fork."""
        fork.edit(self._doc, edit.write)

    def _own(self, names: list[str]) -> TextDelta:
        """What the last transaction of our own did."""
        updates = self._own_updates
        self._own_updates = []
        deltas: list[TextDelta] = []
        for update in updates:
            deltas.append(self._updates.parse(update))
            self._add_blocks(deltas[-1])
        self._refresh(names)
        made = merge_text_updates(deltas)
        self._count(made)
        return made

    def parse(self, update: bytes) -> TextDelta:
        """What is new in an update of a peer or of the journal. Nothing is changed: see `take`.

        Raises UpdateInvalid, UpdateGap or DocumentPoisoned.
        """
        self._check_sound()
        delta = self._updates.parse(update)
        if any(block.client == self.client_id for block in delta.blocks):
            raise UpdateInvalid(f"units of our own client {self.client_id} that we did not write")
        return delta

    def take(self, delta: TextDelta) -> list[str]:
        """Take in what `parse` found, before anything else is parsed. Returns the texts that it inserts into.

        Raises DocumentPoisoned: the library failed inside.
        """
        if not delta:
            return []
        try:
            names = self._add_blocks(delta)
            self._doc.apply_update(delta.update)
        except BaseException as error:
            # As in `Document`: a panic is a BaseException, and may have left half of the update.
            self._poison = f"the CRDT library failed on a text update of {len(delta.update)} bytes: {error!r}"
            if isinstance(error, Exception) or type(error).__module__ == "pyo3_runtime":
                raise DocumentPoisoned(self._poison) from error
            raise
        self._own_updates = []
        flags = {name for name in names if name.startswith(_FLAG)}
        self._refresh(self.names if delta.deleted or flags else names)
        self._count(delta)
        return sorted(names - flags)

    def _add_blocks(self, delta: TextDelta) -> set[str]:
        """Record the blocks of a change, and return the names of their roots."""
        self._updates.take(delta)
        names = set()
        for block in delta.blocks:
            root = self._root(self._updates.root_of(block).removeprefix(ROOT_PREFIX))
            root.has_new_marks |= root.rivals.add(block)
            names.add(root.name)
        return names

    def _count(self, delta: TextDelta) -> None:
        """Estimate the parts, and count them now and then: the library joins what one client wrote in a row.

        A count is spread over many edits, since it takes seconds.
        """
        self._parts += delta.parts
        if self._uncounted is None:
            if self._parts < self._count_at:
                return
            self._uncounted = iter_blocks(self._doc.get_update())
            self._overestimate = self._parts
        step = COUNT_STEP + delta.parts
        counted = sum(1 for _ in islice(self._uncounted, step))
        self._overestimate -= counted
        if counted < step:
            self._uncounted = None
            self._parts -= self._overestimate
            self._is_full = self._parts >= PARTS_MAX
            self._count_at = max(PARTS_MAX * 3 // 4, self._parts + PARTS_MAX // 4)

    def diff(self, their: Mapping[int, int]) -> bytes:
        """Return `raw_diff` in one form. This parses every part of it, so it is too slow for an engine."""
        return canonical_text_update(self.raw_diff(their))

    def raw_diff(self, their: Mapping[int, int]) -> bytes:
        """Return the library's update with all that a document of this state vector lacks, and with all deletions."""
        self._check_sound()
        known = self._updates.chains.known
        vector = {client: min(clock, known[client]) for client, clock in their.items() if client in known}
        return self._doc.get_update(encode_state_vector(vector))

    def _root(self, name: str) -> _Root:
        root = self._roots.get(name)
        if self._watch is None:  # not before there is a text: a library's document and its observer are never freed
            self._watch = self._doc.observe(self._committed)
        if root is None:
            root = self._roots[name] = _Root(name, self._doc.get(ROOT_PREFIX + name, type=Text), self._updates.chains)
        return root

    def _refresh(self, names: Iterable[str]) -> None:
        self._digest = None
        for name in names:
            root = self._roots[name]
            if (flag := self._roots.get(root.flag)) is not None:
                flag.raw.clear()
            self.bytes += root.refresh(is_flagged=flag is not None and len(flag.text) > 0)

    def _check_sound(self) -> None:
        if self._poison:
            raise DocumentPoisoned(self._poison)


def merge_text_updates(deltas: Sequence[TextDelta]) -> TextDelta:
    """One change of several, in the order in which they were made."""
    deleted: dict[int, Ranges] = {}
    for delta in deltas:
        for client, ranges in delta.deleted.items():
            deleted[client] = deleted.get(client, Ranges()) | ranges
    blocks = tuple(block for delta in deltas for block in delta.blocks)
    return TextDelta(blocks, deleted, encode_text_update(blocks, deleted))


def _read_delta(before: str, after: str, raw: Sequence[Sequence[Mapping[str, Any]]]) -> list[tuple[str, int]]:
    """The library's account of one transaction, in characters; a coarser one of our own if that does not add up."""
    if len(raw) == 1:
        old = before.encode()
        at = 0
        made = list[tuple[str, int]]()
        built = list[str]()
        for step in raw[0]:
            if "insert" in step:
                made.append(("insert", len(step["insert"])))
                built.append(step["insert"])
                continue
            what = "keep" if "retain" in step else "delete"
            size = int(step["retain"] if what == "keep" else step["delete"])
            part = old[at : at + size].decode(errors="replace")
            at += size
            made.append((what, len(part)))
            if what == "keep":
                built.append(part)
        if "".join(built) + old[at:].decode(errors="replace") == after:
            return made
    return _coarse(before, after)


def _compared(before: str, after: str) -> list[tuple[str, int]]:
    """Describe a rewrite by the characters that differ, so that an edit by position finds its place within a line."""
    made = []
    at = 0
    for start, stop, new in differences(before, after):
        made += [("keep", start - at), *_coarse(before[start:stop], new)]
        at = stop
    return made


def _coarse(before: str, after: str) -> list[tuple[str, int]]:
    """One change in the middle, between what both have at their beginning and at their end."""
    start, stop, new = difference(before, after)
    return [("keep", start), ("delete", stop - start), ("insert", len(new)), ("keep", len(before) - stop)]
