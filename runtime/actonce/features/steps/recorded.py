"""What the records of a task's steps mean for a new attempt. Pure.

Beside results there are *notes* (see `actonce_crdt.step`): caught errors, bindings, and the errors of effects. An error
is *released* once its step must run again. The handler may then take another path, so the steps that were recorded
between that error and the step's next outcome are *provisional*: each is used where it still fits, and is no reason for
`StepsChanged` where not.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from hashlib import blake2b

from actonce.features.steps.errors import summary
from actonce.features.steps.labels import Binding
from actonce_crdt import Note, Record, Step, read_note, unpack_value

NOTHING_BEFORE = ""
BESIDE = "beside"
"""The predecessor fingerprint of unordered steps."""
RELEASED = b""
"""Stands for an error that is not replayed."""
CANCELLED = "cancelled"
"""In place of the fingerprint of a released error: the handler itself cancelled the step."""
MESSAGES = "ctx.next_message"
QUESTIONS = ("ctx.wait_for ", MESSAGES)
"""Begin the labels of the waits that somebody answers."""
WAITS = ("ctx.sleep", *QUESTIONS)
VOID_ANSWER = "ctx.void_answer "
"""Begins the label of a result that only keeps a signal consumed."""
SUBSTEP = "ctx.substep "
"""Begins the label of a result that a replay skips once the enclosing step has finished."""
MARK = "@"
"""From mesh version 3, the fingerprint of a result may be followed by this and a `CallMark`."""

Moment = tuple[float, int]
"""Orders the entries of a task: their writer's epoch, and their stamp."""
BEGINNING: Moment = (0, 0)
NOW: Moment = (math.inf, 0)
"""Later than all that is recorded."""


def substep_name(enclosing: str) -> str:
    """The name of all substeps of the step with this label."""
    return SUBSTEP + blake2b(enclosing.encode(), digest_size=8).hexdigest()


def moment_of(step: Step) -> Moment:
    """When a record was written."""
    return step.epoch or step.base_epoch, step.stamp


@dataclass(frozen=True, slots=True)
class Outcome:
    """How a step ended."""

    before: str
    packed: bytes
    raised: bool
    position: int
    """Among all records of the task."""
    moment: Moment
    is_kept: bool
    """It has outlasted a restart, and is matched by its label alone."""
    mark: str


class Recorded:
    """The outcomes of a task's steps, by label."""

    def __init__(self, steps: Sequence[Step], reopened_epoch: int) -> None:
        """
        Args:
            steps: the lineage of the attempt's claim.
            reopened_epoch: errors up to this epoch were released by an operator's retry, except those before a
                question. Its answer holds only for the path that led to it.
        """
        self.outcomes: dict[str, Outcome] = {}
        self.results: dict[str, Step] = {}
        """The records of the outcomes that are no errors, oldest first."""
        self.bindings: dict[str, Binding] = {}
        self.effect_errors: dict[str, bytes] = {}
        """By effect key."""
        self.released: set[str] = set()
        """Labels whose error was released at some time."""
        self.cancelled: dict[str, Step] = {}
        """The waits, and the steps before a question, that the handler cancelled before it went on."""
        self._error_spans: dict[str, tuple[int, float]] = {}
        """Label -> the positions of its first error, and of the result that has replaced it."""
        self._distrusted: set[str] = set()
        steps, kept = after_restarts(steps)
        asked = [position for position, step in enumerate(steps) if is_question(step)]
        retried_from = max((position for position in asked if steps[position].epoch <= reopened_epoch), default=-1)
        for position, step in enumerate(steps):
            note, label, before = read_note(step)
            before, _, mark = before.partition(MARK)
            if note is None or note is Note.RAISED:
                self.results.pop(label, None)
                self.cancelled.pop(label, None)
                self.outcomes[label] = Outcome(
                    before, step.result, note is not None, position, moment_of(step), is_kept=position < kept, mark=mark
                )
            if note is None:
                self.results[label] = step
                if label in self._error_spans:
                    self._error_spans[label] = (self._error_spans[label][0], position)
                    self._release(label)
            elif note is Note.RAISED:
                is_cancelled = before == CANCELLED
                if not is_cancelled:
                    self.distrust(label)  # if it has raised before, it ran again
                self._error_spans[label] = (self._error_spans.get(label, (position,))[0], math.inf)
                is_wait_given_up = is_cancelled and label.startswith(WAITS)
                is_retried = step.epoch <= reopened_epoch and position > retried_from and not is_wait_given_up
                if step.result == RELEASED or is_retried:
                    del self.outcomes[label]
                    self.released.add(label)
                    if is_retried or not is_cancelled:  # else it changes the path only once it has an outcome
                        self.distrust(label)
                if is_wait_given_up or (is_cancelled and not is_retried and asked and position < asked[-1]):
                    self.cancelled[label] = step
            elif note is Note.BOUND:
                self.bindings[label] = Binding.unpack(label, before, step.result)
            elif note is Note.EFFECT_RAISED:
                self.effect_errors[label] = step.result

    def _release(self, label: str) -> None:
        self.released.add(label)
        self.distrust(label)

    def distrust(self, label: str) -> None:
        """Make the steps after this step's error provisional."""
        if label in self._error_spans:
            self._distrusted.add(label)

    def is_provisional(self, outcome: Outcome) -> bool:
        """Whether it was recorded after an error that the handler may not see again."""
        spans = (self._error_spans[label] for label in self._distrusted)
        return any(start < outcome.position < end for start, end in spans)

    def has_other_step_after(self, name: str, before: str) -> bool:
        """Whether the ordered steps of this name that begin at this fingerprint are followed by one of another name."""
        labels = {outcome.before: label for label, outcome in self.outcomes.items() if not outcome.is_kept}
        while (label := labels.get(before := fingerprint(before, name))) is not None:
            if label.rpartition("#")[0] != name:
                return True
        return False

    def find_displaced(self, name: str, before: str, taken: Mapping[str, str]) -> str | None:
        """The label of another step that was recorded in this place and has not come yet."""
        for label, outcome in self.outcomes.items():
            is_firm = outcome.before == before and not outcome.is_kept and not self.is_provisional(outcome)
            if is_firm and label not in taken:
                binding = self.bindings.get(label)
                if binding is None or binding.name != name:  # else it is a parallel call, and may come later
                    return label
        return None


def after_restarts(steps: Sequence[Step]) -> tuple[list[Step], int]:
    """A lineage without the outcomes that restarts have voided, and how many of its records the last one kept."""
    found: list[Step] = []
    kept = 0
    for step in steps:
        if read_note(step)[0] is Note.RESTARTED:
            kept = max((position + 1 for position, one in enumerate(found) if is_question(one)), default=0)
            found[kept:] = filter(outlasts_outcomes, found[kept:])
        else:
            found.append(step)
    return found, kept


def outlasts_outcomes(step: Step) -> bool:
    """Whether a record stays when the steps run again. Labels do, since the keys of effects contain them."""
    return read_note(step)[0] in (Note.BOUND, Note.EFFECT_RAISED) or step.name.startswith(VOID_ANSWER)


def is_question(step: Step) -> bool:
    """Whether this is the beginning or the end of a wait that somebody answers."""
    return step.name.startswith(QUESTIONS) and read_note(step)[0] is None


def start_of_wait(label: str) -> str:
    """For a step that records what ended a wait, the label of the one that began it; else ""."""
    return label[: -len(" ended")] if label.startswith(WAITS) and label.endswith((" ended", ":ended")) else ""


def fingerprint(before: str, name: object) -> str:
    """Of a sequence of names, from that of all but the last."""
    return blake2b(f"{before}\0{name!a}".encode(), digest_size=8).hexdigest()


def is_bookkeeping(record: Record) -> bool:
    """Whether an entry only helps a rerun to find its way, and so is left out of a task's story."""
    return isinstance(record, Step) and read_note(record)[0] in (Note.MADE, Note.ENDED, Note.AHEAD)


def describe_step(step: Step) -> str:
    """What the author of this record did, for `actonce explain`."""
    note, label, _ = read_note(step)
    match note:
        case None:
            return f"finished step {label!r}"
        case Note.BOUND:
            return f"began step {label!r}"
        case Note.RAISED if step.result == RELEASED:
            return f"left step {label!r} to run again"
        case Note.RAISED:
            return f"went on after step {label!r} raised {summary(step.result)!r}"
        case Note.EFFECT_RAISED if step.result:
            return f"called the function of {label}, which raised {summary(step.result)!r}"
        case Note.EFFECT_RAISED:
            return f"calls the function of {label} again"
        case Note.RESTARTED:
            return "ran its steps again, from the start or from its last question on"
        case Note.REWOUND:
            return f"was told to run it again from step {label!r}"
        case Note.MADE | Note.ENDED | Note.AHEAD:
            return f"noted the place of {label}"
        case Note.SCHEDULED:
            return "changed a schedule"
        case Note.PINNED:
            return f"found that {label} was mistaken for another operation"
        case Note.REPEATED:
            return f"was told to repeat {label}"
        case Note.PATCHED:
            return f"chose the {'new' if unpack_value(step.result) else 'old'} code at patch {label!r}"
        case Note.THREAD_WROTE:
            return f"saw a thread write {unpack_value(step.result)!r} to memory during step {label!r}"
        case Note.DIFFERENCE:
            return f"reports: {label}"
        case Note.TOOK:
            return f"took the messages {', '.join(unpack_value(step.result))}"
        case Note.TAKEN:
            return f"merged it into {label}"
        case Note.ERASES:
            return "asked to erase the conversation"
        case Note.ASKED:
            return "asked the user"
        case Note.REPLIED:
            return "took a chat message as the answer to an approval"
        case Note.CALL_BEGAN:
            return f"called {label!r}"
        case Note.CALL_ENDED:
            return f"ended the call of {label!r}"
        case Note.TRACEBACK:
            return f"failed attempt {label}"
        case Note.UNKNOWN:
            return f"wrote a note on step {label!r} that this version does not know"
