"""Gives an adapter's calls the numbers that they had before, in whatever order they come. See `replay/debts.py`.

Frameworks number effects, subgraphs and tasks as they arrive. Here each number is recorded with digests of its call's
input, as a `Slot`, and a rerun's call takes the free slot that is closest to it. A call without an equal slot first
gives the other branches time to take theirs. All this lives in the handler's process, and any thread may use it.

If the input holds the current time, the slot also has a mark: see `replay/clock_readings.py`.
"""

from __future__ import annotations

import asyncio
import math
import threading
import time
from collections import defaultdict
from collections.abc import Awaitable, Callable, Collection, Iterable
from dataclasses import dataclass, field
from itertools import count
from typing import Any, Literal, NamedTuple
from weakref import WeakKeyDictionary

from actonce.features.replay import identity
from actonce.features.replay.clock_readings import TimedInput
from actonce.features.replay.debts import OWED_WAIT_S
from actonce.features.replay.exact import ACCEPT, INPUT_CURE
from actonce.features.replay.parallel.branches import GRACE_S, JITTER_S, SLOWDOWN_MAX, Branches, siblings_of
from actonce.features.replay.records import MAIN, WAIT, Debt, Record, Slot
from actonce.features.steps.calls import current_task
from actonce.features.steps.functions import may_differ
from actonce.model.agent import TaskSpec

EQUAL, SIMILAR, LATER, LATER_IN_OTHER_SURROUNDINGS, BY_ORDER, UNRELATED = range(6)
"""How close a call is to a slot. A later call differs only in its readings of the clock."""
_CLOSENESS_OF_DIGESTS = (EQUAL, SIMILAR, BY_ORDER)
_MARK = len(_CLOSENESS_OF_DIGESTS)
"""The position of the mark among a slot's digests. Release 0.8.0 compares only those before it."""
POLL_S = 0.02
UNSEEN_WAIT_S = 1.0
"""How long a call waits for a branch of which there is no sign. The program may have a timeout around it."""
ORDER_CURE = f"take what varies in their input from a step, or start them in a fixed order; {ACCEPT}"
_MAIN_RUNS = "runs"
_TIMED_RUNS = "timed runs"
_TIMED_BRANCHES = "timed branches"
_NAMELESS = ("task", identity.THREAD_BRANCH.digest)
"""The digests of branches that have no plain arguments."""

_attempts: WeakKeyDictionary[asyncio.Task[Any], Branches] = WeakKeyDictionary()
"""Tells the attempt of each asyncio task that has made a call. Those of a failed attempt may live on."""


host_time_s = time.time
"""The clock that a program reads. It is not the `World`'s, which is virtual in a test, and may be outvoted."""


class Past(NamedTuple):
    """What the task's records say. See `Debts`."""

    slots: list[tuple[Slot, bool]]
    unnumbered: set[str]
    is_rerun: bool
    is_cleared: bool
    abandoned: frozenset[Slot] = frozenset()
    """See `abandoned_runs`."""


def abandoned_runs(records: Collection[Record], *, attempt: int, reopened_epoch: int) -> frozenset[Slot]:
    """Return the slots of the runs known by their input, after which a failed attempt has neither acted nor waited.

    Nothing depends on such a run. If its prompt holds the time, a retry asks the model anew, and may need just that.
    """
    abandoned = set[Slot]()
    for run in records:
        slots = [slot for slot in run.debt.slots if slot.place == _TIMED_RUNS] if run.debt else []
        has_failed = run.attempt != attempt or run.ran[0] <= reopened_epoch
        if slots and has_failed:
            later = (record for record in records if record.attempt == run.attempt and record.began > run.began)
            if not any(record.has_acted or record.group.type == WAIT for record in later):
                abandoned.update(slots)
    return frozenset(abandoned)


class Caller(NamedTuple):
    """The branch that makes a call."""

    branch: str
    task: asyncio.Task[Any] | None


@dataclass(eq=False, slots=True)
class Try:
    """One execution of a handler, a node or a tool. It takes each number once."""

    started_s: float
    outsiders: set[asyncio.Task[Any]] | None
    """The other asyncio tasks that existed as it began, if it may be a rerun."""
    taken: dict[str, dict[int, Claim]] = field(default_factory=lambda: defaultdict(dict))
    waiting: list[Claim] = field(default_factory=list)
    first_wait_s: float = math.inf
    released: dict[tuple[str, bytes], Slot] = field(default_factory=dict)
    """By place and digest, the failed work that a framework's retry of that call resumes."""
    branches: dict[Caller, str] = field(default_factory=dict)
    """The branch of each caller's first slot. Its own digest may change, as that of a node does with its config."""
    failed: list[Claim] = field(default_factory=list)
    """The effects that have raised, and that the next try of a tool makes anew."""
    started_host_s: float = field(default_factory=host_time_s)

    def fresh(self, failed: Iterable[Claim] = ()) -> Try:
        """Return a try with the same start, in which only the numbers of these calls are taken."""
        made = Try(self.started_s, self.outsiders, failed=list(failed), started_host_s=self.started_host_s)
        for claim in made.failed:
            made.taken[claim.place][claim.slot.number] = claim
        return made


class Numbering:
    """The slots of one attempt. Adapters use them only if `is_active`, in an exact agent that pauses."""

    digests_of = staticmethod(identity.of_input)

    def __init__(
        self,
        past: Past,
        spec: TaskSpec,
        *,
        is_main_flow: Callable[[], bool],
        now: Callable[[], float],
        pause: Callable[[float], Awaitable[None]],
        stop: Callable[[str], None],
        started_host_s: float,
    ) -> None:
        self.past = past
        self.is_active = spec.is_exact and spec.pauses
        self._is_main_flow = is_main_flow
        self.now = now
        self.pause = pause
        self.stop = stop
        self.lock = threading.RLock()
        self.slots: dict[str, dict[int, Slot]] = defaultdict(dict)
        self.excused = {slot for slot, is_binding in past.slots if not is_binding}
        self._branches = Branches(is_rerun=False, now_s=0)
        self._ordered: dict[int, Slot] = {}
        self.handler = Try(now(), None, started_host_s=started_host_s)
        self.new_marks: set[bytes] = set()
        """Those that this attempt has made. Their rerun begins with a node or a tool, and not with the handler."""
        self._closures: dict[Callable[..., Any], bytes] = {}
        for slot, _ in past.slots:
            self.slots[slot.place][slot.number] = slot._replace(digests=()) if slot in past.abandoned else slot

    def restore(self, place: str, number: int, *fields: Any) -> None:
        """Add a slot that an adapter has stored itself."""
        slot = Slot(place, number, *fields)
        if self.slots[place].setdefault(number, slot) is slot and self.past.is_cleared:
            self.excused.add(slot)

    def begin(self, *, is_retry: bool = False, runs_here: bool = False) -> Try:
        """Return the try of the node or tool that begins here. Without `runs_here`, it gets a new asyncio task."""
        may_wait = self.is_active and (is_retry or self.past.is_rerun) and current_task() is not None
        own = {current_task()} if runs_here else set()
        return Try(self.now(), asyncio.all_tasks() - own if may_wait else None)

    def caller(self) -> Caller:
        """Return the branch that runs here."""
        if self._is_main_flow():
            return Caller(MAIN, None)
        if (task := current_task()) is None:
            return Caller(identity.THREAD_BRANCH.digest, None)
        _attempts[task] = self._branches
        return Caller(self._branches.of_task(task).digest, task)

    def siblings(self, caller: Caller, *, without: Iterable[object] = ()) -> list[str]:
        """Return the other branches that run the same function as this one."""
        branches = self._branches
        tasks = siblings_of(caller.task).difference(without)
        return [branches.of_task(one).digest for one in tasks if _attempts.get(one, branches) is branches]

    def debt(self, run: str = "", caller: Caller | None = None) -> Debt:
        """Return the mark for the calls of the agent run whose first step has this label."""
        if caller is None:
            return Debt(run)
        return Debt(run, caller.branch, siblings=tuple(self.siblings(caller)) if self.past.is_rerun else ())

    def claim(self, what: str, place: str, digests: tuple[bytes, ...], **options: Any) -> Claim:
        """Begin to number a call. See `Claim`."""
        caller = options.pop("caller", None) or self.caller()
        return Claim(self, what, place, digests, caller, self.now(), may_differ.get(), **options)

    async def name_run(self, place: str, name: str, input: object) -> Slot:
        """Return the slot of a run in a tool. Its first digest is the hexadecimal name under which the run goes on."""
        digests = (bytes.fromhex(name), identity.of_input(input)[1], b"")
        return await self.claim("agent run", place, digests, kind="work", within=self.handler).wait()

    async def name_timed_run(
        self, name: str, input: object, caller: Caller, *, is_found_by_branch: bool = False
    ) -> tuple[str, Debt | None]:
        """Return the name under which a parallel run goes on, and the mark for its first step.

        Args:
            name: a hexadecimal digest of its input. If only the time in that has changed, the run keeps its old name.
            is_found_by_branch: the adapter finds the run under any name, as long as its branch is the same.
        """
        timed = TimedInput(identity.text_of(input), called_s=host_time_s())
        digests = self._with_mark((bytes.fromhex(name),) * _MARK, timed)  # no run takes another's slot by order
        options = {"caller": caller, "kind": "work", "within": self.handler, "timed": timed}
        place = _TIMED_BRANCHES if is_found_by_branch else _TIMED_RUNS
        claim = self.claim("agent run", place, digests, **options)
        if not claim.take_equal():
            own = (slot for slot, _ in self.past.slots if (slot.place, slot.branch) == (place, caller.branch))
            has_reading = len(digests) > _MARK
            if not has_reading or (is_found_by_branch and any(map(claim.repeats, own))):
                return name, None
        slot = await claim.wait()
        return slot.digests[EQUAL].hex(), Debt(slots=(slot,))

    def _with_mark(self, digests: tuple[bytes, ...], timed: TimedInput) -> tuple[bytes, ...]:
        mark = timed.mark(since_s=self.handler.started_host_s)
        return (*digests, mark) if mark else digests

    def ordered(self, number: int, input: object) -> Debt:
        """Return the mark of an agent run that is matched by order. Stops if another run was given its records."""
        slot = self._ordered[number] = Slot(_MAIN_RUNS, number, (identity.of_value(input),), MAIN, 0)
        recorded = self.slots[_MAIN_RUNS]
        for its in recorded.values() if recorded.get(number) != slot else ():
            if its.digests == slot.digests and self._ordered.get(its.number, its) != its and its not in self.excused:
                self.stop(f"another agent run was taken for one that comes only now: {ORDER_CURE}")
        return Debt(slots=(slot,))

    def claim_effect(self, name: str, function: Callable[..., Any], given: object, place: str, **options: Any) -> Claim:
        """As `claim`. Only its arguments must be equal, but its closure and their attributes tell equal calls apart."""
        call = identity.of_call(function, (given,), {}, packs=True)
        digests = (identity.of_value((call.digest, call.surrounding_words)), identity.of_value(given), b"")
        timed = TimedInput(identity.text_of(given, function), called_s=host_time_s())
        if timed.has_stamps:
            # As of its first call: a function that fills a list of its closure must not reorder its own calls.
            closure = identity.of_call(function, (), {}).surrounding_words
            timed.surroundings = self._closures.setdefault(function, closure)
        digests_and_mark = self._with_mark(digests, timed)
        return self.claim(f"effect {name!r}", place, digests_and_mark, kind="effect", timed=timed, **options)


@dataclass(eq=False, slots=True)
class Claim:
    """One call on its way to a number. Await `wait`, unless `decide` returns True."""

    numbering: Numbering
    what: str
    place: str
    digests: tuple[bytes, ...]
    caller: Caller
    came_s: float
    may_differ: bool
    kind: Literal["effect", "work"]
    """A new effect waits for all slots. Work falls back to the order."""
    within: Try
    is_unnumbered: Callable[[int], bool] = lambda number: False
    """Whether a call without a slot has this number. It is matched by order."""
    cure: str = INPUT_CURE
    is_retry: bool = False
    timed: TimedInput | None = None
    closeness: int = EQUAL
    is_decided: bool = False
    is_new: bool = False
    slot: Slot = field(init=False)

    async def wait(self) -> Slot:
        """Return its slot, once that is decided. Raises `StepsChanged`."""
        self.within.waiting.append(self)
        try:
            while not self.decide():
                await self.numbering.pause(POLL_S + (self.numbering.now() - self.came_s) / 20)
        finally:
            self.within.waiting.remove(self)
        return self.slot

    def decide(self) -> bool:
        """Take a slot, unless the call must wait for other branches. Raises `StepsChanged`."""
        with self.numbering.lock:
            if self.is_decided or self.take_equal():
                return True
            free = self._free()
            fitting = sorted(filter(self._fits, free), key=self._rank)
            siblings = self._siblings() if free else set()
            for slot in fitting:
                if slot.branch not in siblings:
                    return self._is_due(slot) and self._take(slot)
                if self._resembles(slot) and self._has_time(GRACE_S):  # workers may have swapped their items
                    return False
            self._check_not_mistaken(BY_ORDER)
            return (self.kind != "effect" or self._may_act(free, siblings)) and self._take(self._new_slot())

    def take_equal(self) -> bool:
        """Take the slot of an equal call. Returns whether there is one."""
        with self.numbering.lock:
            if self.is_retry and (released := self.within.released.pop((self.place, self.digests[EQUAL]), None)):
                return self._take(released)
            equal = [slot for slot in self._free() if slot.digests[EQUAL] == self.digests[EQUAL]]
            return bool(equal) and self._take(min(equal, key=self._rank))

    def give_up(self) -> Slot:
        """Empty its slot, so that no later call takes that number. Returns the empty slot."""
        empty = self.numbering.slots[self.place][self.slot.number] = self.slot._replace(digests=())
        self.closeness = EQUAL
        self.is_decided = False
        return empty

    def start_anew(self) -> None:
        """Take a new number."""
        with self.numbering.lock:
            self._take(self._new_slot())

    def is_certain(self) -> bool:
        """Return whether its input or, among several branches, its own branch has chosen its slot."""
        branches = {slot.branch for slot in self.numbering.slots[self.place].values()}
        return self.closeness == EQUAL or (self.slot.branch == self.caller.branch and len(branches) > 1)

    def repeats(self, slot: Slot) -> bool:
        """Return whether it is the slot's call, with the time of this rerun."""
        if self.timed is None or len(slot.digests) <= _MARK:
            return False
        mark = slot.digests[_MARK]
        rerun = self.within if mark in self.numbering.new_marks else self.numbering.handler
        return self.timed.repeats(mark, since_s=rerun.started_host_s)

    def has_later_time(self) -> bool:
        """Return whether its input differs from that of its slot, but only in readings of the clock."""
        return self.closeness != EQUAL and self.repeats(self.slot)

    @property
    def _branch(self) -> str:
        return self.within.branches.get(self.caller, self.caller.branch)

    def _free(self) -> list[Slot]:
        slots = self.numbering.slots[self.place]
        return [slots[number] for number in slots.keys() - self.within.taken[self.place] if slots[number].digests]

    def _compare(self, slot: Slot) -> int:
        pairs = zip(_CLOSENESS_OF_DIGESTS, self.digests, slot.digests, strict=False)
        closeness = next((closeness for closeness, mine, theirs in pairs if mine == theirs), UNRELATED)
        if closeness <= SIMILAR or self.timed is None or not self.repeats(slot):
            return closeness
        return LATER if self.timed.has_surroundings_of(slot.digests[_MARK]) else LATER_IN_OTHER_SURROUNDINGS

    def _resembles(self, slot: Slot) -> bool:
        return EQUAL < self._compare(slot) < BY_ORDER

    def _fits(self, slot: Slot) -> bool:
        is_exempt = self.may_differ or slot in self.numbering.excused
        takes_order = self.kind == "work" or is_exempt
        closeness = self._compare(slot)
        return closeness < BY_ORDER or (closeness == BY_ORDER and takes_order)

    def _rank(self, slot: Slot) -> tuple[int, bool, int]:
        return self._compare(slot), slot.branch != self._branch, slot.number

    def _has_branch_of(self, slot: Slot) -> bool:
        return slot.branch == self._branch and slot.branch not in _NAMELESS

    def _siblings(self) -> set[str]:
        """Return the branches of its try that may still come for their slots."""
        absent = [*(self.within.outsiders or ()), *(one.caller.task for one in self.within.waiting)]
        return set(self.numbering.siblings(self.caller, without=absent)) - {self.caller.branch}

    def _is_due(self, slot: Slot) -> bool:
        """Return whether no call with a better claim to this slot can be expected."""
        if self not in self.within.waiting:
            return False
        rivals = (one for one in self.within.waiting if one.place == self.place and one._fits(slot))
        if any(one._rank(slot) < self._rank(slot) for one in rivals):
            return False
        if self.repeats(slot) and any(rival._rank(slot) == self._rank(slot) for rival in self._earlier_calls()):
            return False  # calls that differ only in the time take their slots in the order in which they have come
        if self._has_branch_of(slot) and (self.kind == "effect" or self._resembles(slot)):
            return True
        now_s = self.numbering.now()
        self.within.first_wait_s = min(self.within.first_wait_s, now_s)
        has_twin = slot.branch in self.numbering.siblings(self.caller, without=self.within.outsiders or ())
        allowed_s = min(GRACE_S if has_twin else UNSEEN_WAIT_S, JITTER_S + SLOWDOWN_MAX * slot.delay_ms / 1000)
        return now_s >= self.within.first_wait_s + allowed_s or not self._has_time(GRACE_S)

    def _earlier_calls(self) -> list[Claim]:
        """Return the calls at its place that have been waiting for longer."""
        waiting = self.within.waiting
        return [claim for claim in waiting[: waiting.index(self)] if claim.place == self.place]

    def _has_time(self, limit_s: float) -> bool:
        """Return whether it may wait on. That is of no use once all asyncio tasks of its try are waiting here."""
        waited_s = self.numbering.now() - self.came_s
        task, outsiders = self.caller.task, self.within.outsiders
        if outsiders is None or task is None or task in outsiders or waited_s < POLL_S:
            return waited_s < limit_s
        others = asyncio.all_tasks(task.get_loop()) - outsiders
        return waited_s < limit_s and bool(others.difference(one.caller.task for one in self.within.waiting))

    def _may_act(self, free: list[Slot], siblings: set[str]) -> bool:
        """Return whether a new effect replaces none of these. A sibling may be waiting for it, as at a semaphore."""
        owed = [slot for slot in free if slot not in self.numbering.excused]
        if not owed or self.is_unnumbered(self._new_slot().number):
            return True
        if all(slot.branch in siblings for slot in owed):
            return not self._has_time(GRACE_S)
        if not self._has_time(OWED_WAIT_S):
            self.numbering.stop(f"the {self.what} was made with other input than this run gives it: {self.cure}")
        return False

    def _check_not_mistaken(self, closeness: int) -> None:
        """Stop if another call has taken a slot that is closer to this one than any which is left."""
        for other in self.within.taken[self.place].values():
            is_guessed = other.closeness != EQUAL and other.slot not in self.numbering.excused
            if is_guessed and self._compare(other.slot) < min(closeness, other.closeness):
                self.numbering.stop(f"another {self.what} was taken for one that comes only now: {ORDER_CURE}")

    def _new_slot(self) -> Slot:
        slots = self.numbering.slots[self.place]
        number = next(number for number in count(1) if number not in slots)
        delay_ms = int((self.came_s - self.within.started_s) * 1000)
        return Slot(self.place, number, self.digests, self._branch, delay_ms)

    def _take(self, slot: Slot) -> bool:
        self.closeness = self._compare(slot)
        self._check_not_mistaken(self.closeness)
        self.is_decided = True
        if self.caller.task is not None:
            self.within.branches.setdefault(self.caller, slot.branch)
        self.is_new = slot.number not in self.numbering.slots[self.place]
        if self.is_new:
            self.numbering.new_marks.update(slot.digests[_MARK:])
        self.slot = self.numbering.slots[self.place][slot.number] = slot
        self.within.taken[self.place][slot.number] = self
        return True
