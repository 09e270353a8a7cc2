"""Decides which signals answer a wait. **An answer counts only for the question that its sender has seen.** Pure.

A task asks "Refund 5 euros?" and then "Refund 9,000 euros?", each with `ctx.wait_for("approval")`. A second click on
the first question must not answer the second. So every wait for a signal has an id, which listings show. An answer
names it, and is stored with that id as its key. Only a task's first question of a name takes an answer without an id.

The rule is applied twice:

1. The replica that receives an answer judges it (`Answers.refusal`), so that its sender learns of a mistake.
2. The wait takes only what counts for it (`Answers.counting_for`). The first check alone would not be safe, since that
   replica may not have heard of the second question yet, and an early answer precedes the terms of its wait.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import cached_property

from actonce.core.errors import ActonceError, PayloadInvalid, WrongState
from actonce.core.signal_names import sender_key
from actonce.features.replay.history import is_record_of_child
from actonce.features.replay.recorded import WAITS, is_approval
from actonce.features.waits.beginnings import Begun, races, waits_for_signal
from actonce.features.waits.mailbox import Mailbox, mailbox_of
from actonce.features.waits.questions import QUESTION_KEY, Question, notes_in, question_key, wait_subject
from actonce.features.waits.terms import Terms
from actonce.features.waits.void_answers import void_among
from actonce_crdt import NO_BASE, Condition, Note, Signal, State, Step, TaskState, lineage, pack_value, read_note

_YES_AND_NO = (pack_value(True), pack_value(False))
_HOW_TO_NAME = "Read the open question, and send its id as question=, or with --question"


@dataclass(frozen=True, slots=True)
class Refusal:
    """Why a signal is not accepted."""

    error: ActonceError
    is_final: bool = True
    """False if the wait has ended, and the handler may be about to wait again for the same question."""


def standing_waits(view: State, state: TaskState, now_ms: float) -> list[Condition]:
    """Return the waits of a task that have not ended and not timed out. Some may have their answer already."""
    waiting = state.waiting
    if waiting is None or state.done is not None or state.cancel is not None:
        return []
    if state.current_wait is None:
        # A new claim supersedes the entry, but the waits stay open while the new owner replays the task up to them.
        was_retried = state.reopen is not None and waiting.epoch <= state.reopen.epoch
        if was_retried:
            return []
        has_moved_on = mailbox_of(view, waiting.key).latest_epoch > waiting.epoch
        if has_moved_on:
            return []
    return [wait for wait in waiting.waits if not 0 < wait.until_ms <= now_ms]


class Answers:
    """The waits of one task for one name, and the signals of that name, as a replica knows them at one moment."""

    def __init__(self, view: State, task: str, name: str, signals: Sequence[Signal]) -> None:
        self._view = view
        self._task = task
        self._name = name
        self._signals = signals

    @cached_property
    def _mailbox(self) -> Mailbox:
        return mailbox_of(self._view, self._task)

    @cached_property
    def _steps(self) -> Sequence[Step]:
        """Without those of the other side of a partition, and those that an operator's retry has dropped."""
        return lineage(self._view.steps_of(self._task), NO_BASE)

    @cached_property
    def _begun(self) -> list[Begun]:
        """Oldest first. A question that is asked again has the label of the void one, and takes its place."""
        return list({wait.label: wait for wait in waits_for_signal(self._steps, self._name)}.values())

    # Ids

    @cached_property
    def _chat_questions(self) -> list[tuple[str, Question]]:
        return notes_in(self._mailbox.notes(Note.ASKED), Question)

    @cached_property
    def _ever_begun(self) -> list[Begun]:
        """Also void waits, and each `ctx.first`, which does not record the names of its signals."""
        steps = self._view.steps_of(self._task)
        return sorted([*waits_for_signal(steps, self._name), *races(steps)], key=lambda wait: wait.stamp)

    def _own_id(self, wait: Begun) -> str:
        return question_key(self._task, self._name, wait.since_ms, wait.stamp)

    def id_of(self, since_ms: int) -> str:
        """Return the id of the latest wait that began at this time. In a chat, that is the key of its question."""
        if (in_chat := dict(self._chat_questions).get(wait_subject(self._name, since_ms))) is not None:
            return in_chat.key
        unrecorded = Begun(label="", stamp=0, since_ms=since_ms, terms=Terms.NONE)
        begun = (wait for wait in reversed(self._ever_begun) if wait.since_ms == since_ms)
        return self._own_id(next(begun, unrecorded))

    @cached_property
    def _chat_ids(self) -> set[str]:
        return {question.key for _, question in self._chat_questions}

    def is_id(self, key: str | None) -> bool:
        """Whether this is the id of a wait that has begun, open or closed. The form spares most keys the search."""
        if key is None or QUESTION_KEY.fullmatch(key) is None:
            return False
        return key in self._chat_ids or key in self._mailbox.wait_ids(self._name)

    def _ids_of_question(self, since_ms: int, terms: Terms) -> set[str]:
        """Return the id of a wait, and those of the earlier waits for the same question."""
        ids = {self.id_of(since_ms)}
        for earlier in reversed(self._begun):
            if earlier.since_ms < since_ms and Terms.SAME_QUESTION in terms:
                ids.add(self._own_id(earlier))
                terms = earlier.terms
        return ids

    def terms_of(self, since_ms: int) -> Terms:
        """Return the terms of the wait that began at this time."""
        return next((wait.terms for wait in reversed(self._begun) if wait.since_ms == since_ms), Terms.NONE)

    # When a wait begins

    def place_of_question(self, label: str, *, is_new: bool) -> Terms:
        """Return `FIRST` and `SAME_QUESTION` as they apply to a wait that begins now.

        Args:
            is_new: the handler is known to have asked anew, as by an approval event.
        """
        earlier = [wait for wait in self._begun if wait.label != label]
        if not earlier:
            return Terms.FIRST
        previous = earlier[-1]
        if is_new or self._has_acted_since(previous) or self._has_gone_on_with_answer(previous):
            return Terms.NONE
        return Terms.SAME_QUESTION | (Terms.NONE if _needs_id(previous.terms) else Terms.FIRST)

    def _has_acted_since(self, wait: Begun) -> bool:
        """Whether the task has made a post or an effect, either of which may have asked something else."""
        intents = (self._view.effects[key].intent for key in self._view.effects_of(self._task))
        return any(intent is not None and intent.stamp > wait.stamp for intent in intents)

    def _has_gone_on_with_answer(self, wait: Begun) -> bool:
        """Whether a wait was answered, and a step or a child has followed, which may have asked the next question."""
        later = [step for step in self._view.steps_of(self._task) if step.stamp > wait.stamp]
        answers = {pack_value([signal.key]) for signal in self._signals}
        if not any(step.result in answers for step in later):
            return False
        has_made_step = any(read_note(step)[0] is None and not step.name.startswith(WAITS) for step in later)
        return has_made_step or any(map(is_record_of_child, later))

    # When a wait looks for its answer

    def counting_for(self, since_ms: int, terms: Terms) -> Callable[[Signal], bool]:
        """Return a test for the signals that a wait may take. Some of those may be consumed or void."""
        # A chat's question that release 0.9.0 has asked has no terms, but its page sends the key.
        if Terms.QUESTION not in terms and not self._chat_questions:
            return lambda _: True
        own_ids = self._ids_of_question(since_ms, terms)

        def counts(signal: Signal) -> bool:
            if Terms.YES_OR_NO in terms and signal.value not in _YES_AND_NO:
                return False
            key = sender_key(signal.id) if signal.keyed else None
            return key in own_ids or not (_needs_id(terms) or self.is_id(key))

        return counts

    def _valid_answers(self, since_ms: int) -> list[Signal]:
        void = void_among(self._view, self._signals)
        counts = self.counting_for(since_ms, self.terms_of(since_ms))
        return [signal for signal in self._signals if counts(signal) and signal.id not in void]

    def _count_untaken(self, since_ms: int) -> int:
        """Return how many answers a standing wait could take, which its handler has not taken yet."""
        results = {step.result for step in self._steps}
        answers = self._valid_answers(since_ms)
        consumed = {signal.id for signal in answers if pack_value([signal.key]) in results}
        return len({signal.id for signal in answers} - consumed)

    # After an answer is stored

    def for_same_question(self, answer: Signal) -> list[Signal]:
        """Return all answers that count for the question which this one answers, or none if it is void."""
        answers_by_wait = (self._valid_answers(wait.since_ms) for wait in reversed(self._begun))
        return next((answers for answers in answers_by_wait if answer in answers), [])

    def may_take(self, standing: Sequence[Condition], answer: Signal) -> bool:
        """Whether one of these `standing_waits` could still take this answer. An id takes only one value."""
        is_id_used = any(map(self._mailbox.was_taken, self._mailbox.with_id(self._name, answer.id)))
        return not is_id_used and any(answer in self._valid_answers(wait.since_ms) for wait in standing)

    # When a signal arrives

    @property
    def has_question(self) -> bool:
        """Whether the latest wait for this name is an approval."""
        has_ever_asked = any(waits_for_signal(self._mailbox.questions, self._name))
        if not has_ever_asked:  # this spares all other signals a search of the task's steps
            return False
        latest = next(waits_for_signal(reversed(self._steps), self._name), None)
        return latest is not None and Terms.QUESTION in latest.terms

    def is_answer(self, key: str | None) -> bool:
        """Whether a signal with this key answers a question, which the task may not have asked yet."""
        return is_approval(self._name) or self.has_question or self.is_id(key)

    @property
    def needs_ids(self) -> bool:
        """Whether the task has asked more than one question of this name."""
        return self.has_question and any(_needs_id(wait.terms) for wait in self._begun)

    @property
    def waits_again(self) -> bool:
        """Whether the latest wait has taken up the question of the one before it."""
        return bool(self._begun) and Terms.SAME_QUESTION in self._begun[-1].terms

    def refusal(self, standing: Sequence[Condition], question: str | None, value: bytes) -> Refusal | None:
        """Judge a new signal, and return None to accept it.

        Args:
            standing: the task's `standing_waits` for this name.
            question: the id that the signal names.
        """
        if question is None and not self.has_question:
            return None
        open_since = [wait.since_ms for wait in standing if not self._count_untaken(wait.since_ms)]

        if question is not None:
            for since_ms in open_since:
                terms = self.terms_of(since_ms)
                if question in self._ids_of_question(since_ms, terms):
                    return self._refusal_of_value(terms, value)
            return self._closed(f"question {question!r:.40}", open_since)

        if self.needs_ids:
            why = f"task {self._task!r} has asked more than one question named {self._name!r}"
            text = f"{why}. This answer does not say which one it is for, so it has changed nothing"
            return Refusal(WrongState(f"{text}. {self._advice(open_since)}"))
        latest = self._begun[-1]
        has_room = len(standing) > self._count_untaken(latest.since_ms)  # parallel waits may collect several answers
        # Between two waits for an unanswered question, as in a loop with a timeout, the answer is kept as an early one.
        if not has_room and (self._valid_answers(latest.since_ms) or self._has_acted_since(latest)):
            return self.closed_without_id()
        return self._refusal_of_value(latest.terms, value)

    def closed_without_id(self) -> Refusal:
        """Return the refusal of an answer that came after the task's only question had closed."""
        return self._closed(f"the question {self._name!r}", open_since=[])

    def _closed(self, question: str, open_since: Sequence[int]) -> Refusal:
        text = f"{question} of task {self._task!r} is not open, so this answer has changed nothing"
        return Refusal(WrongState(f"{text}. {self._advice(open_since)}"), is_final=bool(open_since))

    def _advice(self, open_since: Sequence[int]) -> str:
        if not open_since:
            return "`actonce explain` shows what has happened, and what the task waits for"
        return f"{_HOW_TO_NAME}. The id is {' or '.join(map(self.id_of, open_since))}"

    def _refusal_of_value(self, terms: Terms, value: bytes) -> Refusal | None:
        if Terms.YES_OR_NO not in terms or value in _YES_AND_NO:
            return None
        return Refusal(
            PayloadInvalid(
                f"signal {self._name!r} is an approval, so send true or false. This value has changed nothing. "
                "A handler that takes other values says so with ctx.wait_for(..., returns=TYPE)"
            )
        )


def _needs_id(terms: Terms) -> bool:
    return Terms.QUESTION in terms and Terms.FIRST not in terms
