"""The engine side of merges: one task for each memory conflict that the agent has a merge function for.

The task's id identifies the conflicting writes, so all replicas that know the same conflict mean the same task.
Ownership and claims decide who merges, and the outcome ends it, with the merged value in the same update. Only the
owner submits the task, half a second after the last write to the location or 5 s after the first. This debounce matters
after a partition heals, when both sides' writes arrive in parts that would each be a conflict. One merge runs per
location at a time. A write that arrives meanwhile conflicts with its result and becomes the next conflict.

Not guaranteed: that a conflict is one task when replicas know different parts of it. Two merged values then conflict
and are merged in turn; no value is lost.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from itertools import islice
from typing import Any

from actonce.core.errors import ArchiveDamaged, MemoryInvalid
from actonce.core.ownership import owner
from actonce.core.world import World
from actonce.features.memory.service import VALUES_MAX
from actonce.features.memory.store import MemoryStore
from actonce.mesh.membership import Membership
from actonce.model.agent import Agent
from actonce.model.merges import Merge
from actonce.model.writes import seen_before
from actonce.storage.ledger import Ledger
from actonce.tasks.control_state import ActiveControls
from actonce.tasks.intake.inbox import Inbox
from actonce.tasks.readiness import Terms
from actonce_crdt import MemoryWrite, PlaceState, ValueInvalid, pack_value, parse_place, unpack_value

SETTLE_S = 0.5
"""From the last write to a place to its merge."""
BUSY_S = 5.0
"""From the first write to a place to its merge, if more of them keep coming."""
SCAN_S = 0.1
"""Interval between scans of pending conflicts."""
WAITING_MAX = 5_000
"""While so many places wait, as during a join, another one is added only if it is in conflict."""
SCAN_PLACES = 500
"""Places that one scan reads at most."""

Write = tuple[str, int]
"""(author, stamp): names one write to a place."""


@dataclass(frozen=True, slots=True)
class Dispute:
    """A memory location and its conflicting writes, by author and stamp."""

    place: str
    writes: tuple[Write, ...]

    def task(self, merge: Merge) -> str:
        """The task that merges it: equal conflicts are one task, on whichever replica they are found."""
        parsed = parse_place(self.place)
        assert parsed is not None
        return f"{merge.kind}/{parsed[1]}/{hashlib.blake2b(self.pack(), digest_size=8).hexdigest()}"

    def pack(self) -> bytes:
        """As the payload of that task."""
        return pack_value({"place": self.place, "writes": [list(one) for one in self.writes]})


def unpack_dispute(payload: bytes) -> Dispute:
    """What `pack` made.

    Raises:
        MemoryInvalid: somebody else made it.
    """
    try:
        match unpack_value(payload):
            case {"place": str(place), "writes": [_, *_] as writes} if parse_place(place) is not None:
                return Dispute(place, tuple(_read_write(one) for one in writes))
    except ValueInvalid:
        pass
    raise MemoryInvalid("a merge is begun by a conflict in memory, it cannot be submitted")


def _read_write(row: Any) -> Write:
    match row:
        case [str(author), int(stamp)]:
            return author, stamp
    raise MemoryInvalid("a merge is begun by a conflict in memory, it cannot be submitted")


def find_dispute(place: str, state: PlaceState, now_ms: int) -> Dispute | None:
    """The conflicting writes at a location, deletions included; None if at most one value is readable.

    Of very many only the oldest are taken, to fit into the task. The rest become the next conflict.
    """
    oldest = PlaceState((), state.counted()[-VALUES_MAX:])
    if len(oldest.different(now_ms)) < 2:
        return None
    return Dispute(place, tuple(sorted((write.author, write.stamp) for write in oldest.live)))


def still_there(dispute: Dispute, state: PlaceState) -> tuple[list[MemoryWrite], bool]:
    """The writes in dispute that nobody has replaced, the newest first; and whether all of them are known here."""
    named = set(dispute.writes)
    seen = dict(state.seen)
    live = [write for write in state.counted() if (write.author, write.stamp) in named]
    present = {(write.author, write.stamp) for write in state.live}
    return live, all(one in present or one[1] <= seen.get(one[0], -1) for one in dispute.writes)


class Merges:
    """The conflicts that wait for their tasks, on one replica."""

    def __init__(
        self,
        world: World,
        agent: Agent,
        ledger: Ledger,
        store: MemoryStore,
        membership: Membership,
        inbox: Inbox,
        controls: ActiveControls,
    ) -> None:
        self._world = world
        self._agent = agent
        self._ledger = ledger
        self._store = store
        self._membership = membership
        self._inbox = inbox
        self._controls = controls
        self._waiting: dict[str, tuple[float, float]] = {}
        """Locations that may be in conflict -> when to scan them, and the latest such time if writes continue."""
        self._open: dict[str, set[str]] = {}
        """Place -> merges of it that have no outcome yet."""
        self._scan_at = -1.0
        self._archived: Iterator[str] | None = None
        """From the first scan on, the archived conflicts that are not looked at yet."""

    def changed(self, keys: Iterable[str]) -> None:
        """Entries of these keys came."""
        if self._agent.merges:
            now = self._world.now()
            for key in keys:
                if self._merge_of(key) is not None:
                    if len(self._waiting) >= WAITING_MAX and len(self._store.place_state(key, partial=True).live) < 2:
                        continue
                    _, latest = self._waiting.get(key, (now, now + BUSY_S))
                    self._waiting[key] = min(now + SETTLE_S, latest), latest
                elif key.startswith("merge:"):
                    self._follow(key)

    def _follow(self, task: str) -> None:
        """Track a merge task that started or ended, and rescan its location once it has ended."""
        state = self._ledger.task(task)
        if state.task is None or state.task.kind not in self._agent.tasks:  # a function that was renamed, and is gone
            return
        try:
            place = unpack_dispute(state.task.payload).place
        except MemoryInvalid:
            return
        if state.done is None:
            self._open.setdefault(place, set()).add(task)
        elif place in self._open:
            self._open[place].discard(task)
            at = self._world.now() + SETTLE_S
            self._waiting.setdefault(place, (at, at + BUSY_S))
            if not self._open[place]:
                del self._open[place]

    def scan(self) -> None:
        """Begin the merges that are ours to begin. The caller has checked that we may act at this moment."""
        if not self._agent.merges or (now := self._world.now()) < self._scan_at:
            return
        state = self._ledger.state
        self._scan_at = now + SCAN_S
        if self._archived is None:  # what the journal held; one recent value may conflict with an archived one
            self._archived = self._store.archived_conflicts()
            self.changed([*self._ledger.tasks.resident, *state.place_states])
        self.changed(list(islice(self._archived, SCAN_PLACES)))
        for place in sorted(islice((place for place, (at, _) in self._waiting.items() if at <= now), SCAN_PLACES)):
            times = self._waiting.pop(place)
            if not self._is_over(place):
                self._waiting[place] = times  # at the end, so that the others get their turn

    def _is_over(self, place: str) -> bool:
        """Whether this location needs no further scan: there is nothing to merge, or its merge task exists."""
        merge = self._merge_of(place)
        try:
            state = self._store.place_state(place)
        except ArchiveDamaged:
            return False
        dispute = find_dispute(place, state, int(self._world.wall() * 1000))
        if merge is None or dispute is None or self._open.get(place):
            return True
        if seen_before(dispute.writes, self._store.unpublished(place)) != dispute.writes:
            return False  # the result would also replace an earlier write that is only proposed so far
        task = dispute.task(merge)
        if task in self._ledger.tasks:
            return True
        able = self._membership.able(merge.kind)
        if owner(task, self._membership.in_play(), able) != self._membership.me:
            return False  # if its owner dies, it may be ours
        if not self._controls.accepts(merge.kind):
            return False
        self._inbox.add(task, merge.kind, dispute.pack(), Terms())
        return True

    def _merge_of(self, place: str) -> Merge | None:
        parsed = parse_place(place)
        if parsed is None or parsed[0] not in "rm":
            return None
        return next((merge for merge in self._agent.merges.values() if merge.takes(parsed[1])), None)


def seen_by(dispute: Dispute, state: PlaceState) -> tuple[Write, ...]:
    """The `seen` of a write that replaces the writes in dispute, and no other that is still there. What these have
    replaced is in it as well: once their entries are gone, nothing else says so, and it would come back."""
    seen = dict(state.seen)
    for author, stamp in dispute.writes:
        seen[author] = max(stamp, seen.get(author, 0))
    return tuple(sorted(seen.items()))
