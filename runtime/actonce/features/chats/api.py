"""The handler side of a chat: works out from a turn's events what each of its waits asks."""

from __future__ import annotations

import threading  # noqa: TID251 - a lock, for the threads of a plain handler
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial

import msgspec

from actonce.core.errors import ConfigError, PayloadInvalid
from actonce.features.chats.events import ChatEvent, read_event, wait_marker
from actonce.features.chats.passages import Passage, Recording, pack_passage, passage_notes
from actonce.features.replay.approvals.questions import Questions
from actonce.features.replay.history import History
from actonce.features.replay.operations import Divergence
from actonce.features.replay.recorded import is_approval
from actonce.features.waits.questions import CUT, DEFAULT_QUESTION, Question, bounded, notes_in, wait_subject
from actonce.features.waits.service import OpenWait
from actonce.features.waits.signals import SIGNAL
from actonce.features.waits.specs import WaitSpec
from actonce.features.waits.terms import Terms
from actonce.model.chats import ChatSpec
from actonce_crdt import Step, unpack_value


class Asking:
    """The questions of one attempt of a chat's turn. Any thread may use it."""

    def __init__(
        self,
        chat: ChatSpec,
        steps: Sequence[Step],
        *,
        emit: Callable[[object], object],
        record: Callable[[Question, bool, OpenWait], None],
        record_passage: Callable[[int, bytes], None],
        has_answer: Callable[[OpenWait], bool],
        questions: Questions,
        history: History,
    ) -> None:
        """`has_answer` and `record` run on the engine thread. `record` is told whether an event states the question."""
        self._voided: dict[int, Question] = {}
        """By number, the questions of this run's side of a partition, if one of them is asked again."""
        if history.asked_again:
            claims = {(step.epoch, step.author) for step in history.lineage}
            own = (step for step in steps if (step.base_epoch, step.author) in claims)
            self._voided = {question.number: question for _, question in notes_in(own, Question)}
        self._chat = chat
        self._emit = emit
        self._record = record
        self._record_passage = record_passage
        self._has_answer = has_answer
        self._questions = questions
        self._deployed: set[OpenWait] = set()
        """The approvals whose question is compared with the recorded one."""
        self._earlier = dict(notes_in(steps, Question))
        """By subject, what earlier runs have asked and this one has not asked again."""
        self._asked_before = max((question.number for question in self._earlier.values()), default=0)
        self._noted_passages = passage_notes(steps)
        self._lock = threading.Lock()
        self._passage = Recording()
        self._writing_step = ""
        self._announced: list[tuple[str, ChatEvent]] = []
        """The approvals that no wait has taken yet, each after the step that emitted it."""
        self._count = 0
        self.numbers: dict[str, int] = {}
        """Of the latest question for each signal."""

    def emitted(self, emitted: object, packed: bytes, step: str) -> ChatEvent | None:
        """Read an event as the readers of the stream will, and return that."""
        try:
            value = emitted if type(emitted) is str else unpack_value(packed)
            event = read_event(self._chat, value, with_withheld=True)
        except PayloadInvalid:
            return None  # the readers report it
        if event is not None:
            with self._lock:
                self._passage.add(event, step)
                self._writing_step = step
                if event["type"] == "approval":
                    self._announced.append((step, event))
        return event

    def withdraw(self, step: str) -> None:
        """A step starts over."""
        with self._lock:
            self._announced = [(source, event) for source, event in self._announced if source != step]
            self._passage.withdraw(step)
            if step == self._writing_step:
                self._passage.draft.drop_paragraph()

    def end(self, result: object) -> None:
        """The handler has returned this, or has ended otherwise."""
        with self._lock:
            self._keep(self._passage.at_end(result))

    def _keep(self, passage: Passage) -> None:
        """What led up to a question stays as the user saw it: a replay lacks the events of finished steps."""
        if self._count >= self._asked_before and (passage != Passage() or self._count in self._noted_passages):
            packed = pack_passage(passage)
            if packed != self._noted_passages.get(self._count):
                self._record_passage(self._count, packed)

    def with_question(self, spec: WaitSpec) -> WaitSpec:
        """A wait for a signal or a message, which records its question if it is one for the user."""
        with self._lock:
            announced = self._take_announced(spec.name) if self._chat.approvals else {}
            is_for_user = self._chat.approvals and Terms.ELSEWHERE not in spec.terms
            if spec.source == SIGNAL and not (is_for_user and (announced or is_approval(spec.name))):
                return spec
            if "name" in announced and "id" not in announced:
                announced["id"] = self._passage.call_of(announced)
            if announced.get("id") and "arguments" not in announced:
                self._passage.disclose_arguments(announced["id"])
            self._keep(self._passage.before_question())
            self._count += 1
            signal = spec.name if spec.source == SIGNAL else ""
            self.numbers[signal] = self._count
            question = msgspec.structs.replace(
                _question(announced, self._passage.draft.text), number=self._count, signal=signal
            )
            self._passage = Recording()
            self._emit(wait_marker(self._count))
        is_announced = "question" in announced or "name" in announced
        earlier = self._voided.get(question.number)
        if earlier and question.said in earlier.said and (earlier.asks_the_same(question) or not is_announced):
            question = earlier  # a replay lacks what finished steps have said
        return replace(
            spec,
            asks_anew=spec.asks_anew or bool(question.said),
            on_entry=partial(self._enter, question, is_announced),
            before_begin=partial(self._ask, question, is_announced),
            check_answer=partial(self._check_answer, question) if is_announced else None,
        )

    def skip(self, signal: str) -> None:
        """Count a question of a finished block, which this run does not ask."""
        with self._lock:
            self._count += 1
            self.numbers[signal] = self._count
            self._passage = Recording()
            self._emit(wait_marker(self._count))

    def _enter(self, question: Question, is_announced: bool, label: str, wait: OpenWait) -> None:
        if self._questions.compare_event_by(label, partial(self._describe_change, label, question, is_announced, wait)):
            self._deployed.add(wait)

    def _ask(self, question: Question, is_announced: bool, wait: OpenWait) -> None:
        """After a deploy, the old question stays until its answer is judged, unless an event can replace it now."""
        if wait.source == SIGNAL and Terms.ELSEWHERE in Terms(wait.start):
            return  # this replay has skipped the finished block that posted the question
        subject = wait_subject(wait.name, wait.since_ms)
        if wait in self._deployed and subject in self._earlier:
            is_other_event = is_announced and not self._earlier[subject].asks_the_same(question)
            if not is_other_event or self._has_answer(wait):
                return
        self._earlier.pop(subject, None)
        self._record(question, is_announced, wait)

    def _check_answer(self, question: Question, wait: OpenWait) -> None:
        """The handler may have acted on a replayed answer, so it is too late to ask again."""
        asked = self._earlier.get(wait_subject(wait.name, wait.since_ms))
        if asked is not None and not asked.asks_the_same(question):
            raise Divergence(_has_changed(asked))

    def _describe_change(self, label: str, question: Question, is_announced: bool, wait: OpenWait) -> str:
        """The text before the wait is a part of the question."""
        asked = self._earlier.get(wait_subject(wait.name, wait.since_ms))
        if asked is None:
            return ""
        says_more = CUT not in asked.said and self._questions.says_more(label, asked.said, question.said)
        return _has_changed(asked) if says_more or (is_announced and not asked.asks_the_same(question)) else ""

    def _take_announced(self, signal: str) -> ChatEvent:
        """
        Raises:
            ConfigError: the events contradict each other, so the user could be shown another wait's question.
        """
        events = [event for _, event in self._announced if event["signal"] == signal]
        merged = {name: value for event in events for name, value in event.items()}
        if any(merged | event != merged for event in events):
            raise ConfigError(
                f"different approvals were emitted before one wait for {signal!r}: "
                "give each its own signal, or emit each just before its wait"
            )
        self._announced = [(step, event) for step, event in self._announced if event["signal"] != signal]
        return merged


def _has_changed(asked: Question) -> str:
    return (
        f"the question {asked.question!r:.100} was answered, and its text or arguments have changed: "
        "keep the old one for open tasks with ctx.patched, and make a text that varies in a step"
    )


def _question(announced: ChatEvent, said: str) -> Question:
    tool = announced.get("name", "")
    arguments = announced.get("arguments", "")
    last_line = said.rstrip().rpartition("\n")[2]
    if tool:
        implied = f"Run {tool} with {arguments}?" if arguments else f"Run {tool}?"
    else:
        implied = last_line if last_line.endswith("?") else DEFAULT_QUESTION
    return Question(
        question=bounded(announced.get("question") or implied),
        tool=bounded(tool),
        arguments=bounded(arguments),
        call_id=bounded(announced.get("id", "")),
        said=bounded(said),
    )
