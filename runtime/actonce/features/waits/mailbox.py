"""An index of one task's signals and waits, so that a signal costs the same however many came before it. Pure.

**Invariant: a mailbox says what a search of the task's entries would say.** The state hands it each new step and
signal, in any order, and drops it when one of those is replaced or removed. The next reader then builds it again.
"""

from __future__ import annotations

from bisect import insort
from collections.abc import Iterator, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, field
from operator import attrgetter

from actonce.core.signal_names import CALL, CLOSURE, REPLIES
from actonce.features.replay.recorded import FIRST_WITH_APPROVAL, SIGNALS, VOID_ANSWER, WAITS
from actonce.features.waits.beginnings import beginning_of, races, waits_for_signal
from actonce.features.waits.questions import question_key
from actonce.features.waits.terms import Terms
from actonce_crdt import Note, Signal, State, Step, pack_value, read_note

NAMES_WITH_IDS_MAX = 8
"""For how many names the ids of the waits are kept. Each `ctx.first` has another id for every name."""

_order = attrgetter("stamp", "author", "key")
_key = attrgetter("key")


@dataclass(slots=True)
class _Named:
    """The signals with one name."""

    signals: list[Signal] = field(default_factory=list)
    """Oldest first."""
    by_id: dict[str, list[Signal]] = field(default_factory=dict)
    """Two replicas may have accepted different values under one id."""
    untaken: list[Signal] = field(default_factory=list)
    """Those of `signals` that have not been found among `results` so far."""
    results: AbstractSet[bytes] | None = None


class Mailbox:
    """The signals, calls and replies of a task, and what its steps say about them. Implements `Summary`."""

    def __init__(self, task: str, submitted: int) -> None:
        self.task = task
        self.submitted = submitted
        """The stamp of the submission. Older signals were for an expired task with the same id, and are left out."""
        self.latest_stamp = submitted
        self.latest_epoch = 0
        """The highest epoch of a step."""
        self.received = 0
        """How many different signals and calls have come. Replies do not count."""
        self.value_bytes = 0
        """What the values of all signals, calls and replies take in their entries."""
        self.questions: list[Step] = []
        """The first step of each wait for an approval, in any lineage."""
        self.voiding: list[Step] = []
        """The notes that make signals void."""
        self._named: dict[str, _Named] = {}
        self._unread: set[tuple[str, str]] = set()
        """The name and id of each signal and call that no wait has taken in any lineage, unless it is closed."""
        self._by_outcome: dict[bytes, Signal] = {}
        """Each signal and call, by the result that a wait records when it takes that."""
        self._wait_steps: list[Step] = []
        self._wait_results: set[bytes] = set()
        self._notes: dict[Note, list[Step]] = {}
        self._wait_ids: dict[str, tuple[set[str], int]] = {}
        """A name -> the ids of its waits, and how many of `_wait_steps` were searched for those."""

    def add(self, record: Step | Signal) -> None:
        """Take in a step or signal that is new."""
        if isinstance(record, Step):
            self._add_step(record)
        elif record.stamp > self.submitted:
            self._add_signal(record)

    def _add_step(self, step: Step) -> None:
        self.latest_epoch = max(self.latest_epoch, step.epoch)
        note = read_note(step)[0]
        if note is Note.VOIDED or step.name.startswith(VOID_ANSWER):
            self.voiding.append(step)
        if note is not None:
            self._notes.setdefault(note, []).append(step)
        elif step.name.startswith((*WAITS, VOID_ANSWER)):
            self._wait_steps.append(step)
            self._wait_results.add(step.result)
            if (taken := self._by_outcome.get(step.result)) is not None:
                self._unread.discard((taken.name, taken.id))
            elif _asks_question(step):
                self.questions.append(step)

    def _add_signal(self, signal: Signal) -> None:
        self.latest_stamp = max(self.latest_stamp, signal.stamp)
        self.value_bytes += len(signal.value)
        named = self._named.setdefault(signal.name, _Named())
        is_new_id = signal.id not in named.by_id
        insort(named.signals, signal, key=_order)
        insort(named.by_id.setdefault(signal.id, []), signal, key=_order)
        if signal.name.startswith(CLOSURE):
            self._unread.discard((CALL + signal.name.removeprefix(CLOSURE), signal.id))
        if signal.name.startswith(REPLIES):
            return

        insort(named.untaken, signal, key=_order)
        self._by_outcome[_outcome(signal)] = signal
        self.received += is_new_id
        if self.was_taken(signal) or self._is_closed(signal):
            self._unread.discard((signal.name, signal.id))
        elif is_new_id:
            self._unread.add((signal.name, signal.id))

    # Signals

    @property
    def unread(self) -> int:
        """How many different signals and calls no wait has taken yet."""
        return len(self._unread)

    def named(self, name: str) -> Sequence[Signal]:
        """Return the signals with this stored name, oldest first. The list is live."""
        return self._named[name].signals if name in self._named else ()

    def count(self, name: str) -> int:
        """Return how many different signals have this stored name."""
        return len(self._named[name].by_id) if name in self._named else 0

    def with_id(self, name: str, signal_id: str) -> Sequence[Signal]:
        """Return the signals that count as this one, oldest first."""
        return self._named[name].by_id.get(signal_id, ()) if name in self._named else ()

    def was_taken(self, signal: Signal) -> bool:
        """Whether a wait has taken it, in any lineage."""
        return _outcome(signal) in self._wait_results

    def untaken(self, name: str, results: AbstractSet[bytes]) -> Iterator[Signal]:
        """Yield the signals of this name that are not closed, and that none of a run's results names, oldest first.

        What is passed over once is not looked at again for the same set. So that set may only grow.
        """
        named = self._named.get(name)
        if named is None:
            return
        if named.results is not results:
            named.results = results
            named.untaken = list(named.signals)
        position = 0
        while position < len(named.untaken):
            signal = named.untaken[position]
            if self._is_closed(signal) or any(_outcome(one) in results for one in named.by_id[signal.id]):
                del named.untaken[position]
            else:
                yield signal
                position += 1

    def _is_closed(self, signal: Signal) -> bool:
        return signal.name.startswith(CALL) and bool(self.with_id(CLOSURE + signal.name.removeprefix(CALL), signal.id))

    # Steps

    def notes(self, note: Note) -> list[Step]:
        """Return the notes of one kind, in the order of `State.steps_of`."""
        return sorted(self._notes.get(note, ()), key=_key)

    def wait_ids(self, name: str) -> AbstractSet[str]:
        """Return the id of each wait that has begun for this signal, and the id that each `ctx.first` has for it."""
        if name not in self._wait_ids and len(self._wait_ids) >= NAMES_WITH_IDS_MAX:
            self._wait_ids.clear()
        ids, searched = self._wait_ids.get(name, (set(), 0))
        new_steps = self._wait_steps[searched:]
        for wait in (*waits_for_signal(new_steps, name), *races(new_steps)):
            ids.add(question_key(self.task, name, wait.since_ms, wait.stamp))
        self._wait_ids[name] = (ids, len(self._wait_steps))
        return ids


def mailbox_of(view: State, task: str) -> Mailbox:
    """Return the mailbox of a task. Do not keep it, since the state may drop it at its next change."""
    state = view.tasks.get(task)
    submitted = state.task.stamp if state is not None and state.task is not None else 0
    mailbox = view.summaries.get(task)
    if not isinstance(mailbox, Mailbox) or mailbox.submitted != submitted:
        mailbox = Mailbox(task, submitted)
        view.summarize(task, mailbox)
    return mailbox


def _outcome(signal: Signal) -> bytes:
    """The result of the step that records that a wait has taken this signal."""
    return pack_value([signal.key])


def _asks_question(step: Step) -> bool:
    beginning = beginning_of(step) if step.name.startswith((SIGNALS, FIRST_WITH_APPROVAL)) else None
    return beginning is not None and Terms.QUESTION in Terms(beginning.start)
