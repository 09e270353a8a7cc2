"""Tells a task's history in its handler's terms: steps, waits, effects, failures, retries and failovers. Read-only.

The stored entries are too fine-grained to read. An intent and its receipt, for example, become the one line "posted to
'mail'". The entries are read twice: `_Evidence` first collects what only later entries reveal, and `_Narrator` then
writes the lines. A line that may recur often has a `Routine`, by which `story_lines.py` shortens a long story.

A `Step` entry holds either the result of a step, under its *label*, or a *note* of the runtime about some *subject*.

Compaction keeps every step, but may keep only the latest of a task's retries, suspensions and failed attempts. So waits
are read from their steps, and the story of an old task may lack some of its retries.

Here a *retry* is a `Reopen` entry, which opens an ended task again, and not the next attempt after a failure.
"""

from __future__ import annotations

from actonce.core.signal_names import ANSWER, CLOSURE, REFUSAL, describe
from actonce.core.sink import SINK_PREFIX
from actonce.core.times import moment
from actonce.engine.engine import Engine
from actonce.facade.status import quotas, waits
from actonce.facade.status.blobs import show_value
from actonce.facade.status.diagnostics import Diagnoses
from actonce.facade.status.results import StoryLine
from actonce.facade.status.states import outcome_state
from actonce.facade.status.steps import Steps, slices
from actonce.facade.status.story_lines import Line, Routine, as_json, cut, preview, shortened
from actonce.facade.status.timeline import RUNTIME_STEPS, classify
from actonce.features.effects.refusals import Refusals
from actonce.features.replay import records as operations
from actonce.features.replay.history import packed_record
from actonce.features.replay.matching import DRAWS
from actonce.features.replay.recorded import (
    BEGINNING,
    CANCELLED,
    FAILED_CALL,
    FIRST,
    GATHER,
    MESSAGES,
    NEXT_CALL,
    RELEASED,
    REPLY,
    SIGNALS,
    SUBSTEP,
    VOID_ANSWER,
    WAITS,
    describe_step,
    start_of_wait,
    summary,
)
from actonce.features.waits.beginnings import Beginning, beginning_of, call_of
from actonce.model.failures import has_missed_deadline
from actonce.model.outages import error_of
from actonce.tasks.claiming.sleepers import DEPLOY
from actonce_crdt import (
    Cancel,
    Claim,
    Done,
    Doubt,
    Intent,
    Note,
    Policy,
    Receipt,
    Record,
    Reopen,
    Signal,
    Step,
    Task,
    Try,
    Turn,
    Waiting,
    read_note,
    stamp_wall_s,
)

_STEP = Routine("step")
_WAIT = Routine("wait")
_ERROR = Routine("error")
_FAILED_ATTEMPT = Routine("failed attempt")

_UNTOLD_STEPS = (*DRAWS, *WAITS, REPLY, SUBSTEP, VOID_ANSWER)
"""Begin the labels of the runtime's own steps that tell an operator nothing, unless they begin or end a wait."""
_TOLD_NOTES = (
    Note.RESTARTED,
    Note.DIVERGED,
    Note.OVERRULED,
    Note.FAILED,
    Note.REPEATED,
    Note.ACCEPTED,
    Note.STOPPED,
    Note.RULED,
    Note.STANDS_IN,
    Note.VOIDED,
    Note.PATCHED,
    Note.DIFFERENCE,
    Note.ERASES,
)
"""The notes whose description fits into the story as it is."""
_DOUBTS = {
    "open": "{action} is in doubt: it may or may not have happened",
    "sending": "began to send {action} again",
    "resend": "an operator asked to send {action} again",
    "refused": "{action} was not carried out",
    "skipped": "{action} was given up, and may or may not have happened",
    "posted": "an operator confirmed that {action} has happened",
    "resent": "{action} was sent again",
    "found": "a lookup found that {action} has happened",
}
_ROUTINE_DOUBTS = {"refused": Routine("refusal"), "sending": Routine("resend")}
"""An outage of a service may bring hundreds of these."""


def story(engine: Engine, task: str) -> Steps[list[StoryLine]]:
    """What has happened to a task, oldest first. Long repetitions are counted instead of listed.

    This is a generator, as `Steps` says: at each `yield` the engine may do other work, and `return` gives the result.
    """
    view = engine.ledger.view_of(task)
    records = list(map(Refusals(view).entry, view.history(task)))
    evidence = _Evidence()
    for batch in slices(records):
        for record in batch:
            evidence.add(record)
        yield
    narrator = _Narrator(engine, evidence)
    for record, event_type, _ in classify(records):
        narrator.add(record, is_takeover=event_type == "takeover")
        yield
    quota_waits = [
        Line(at_unix_s=at, replica=engine.me.name, text=text, routine=Routine("wait", "for a quota"))
        for at, text in quotas.waits(engine, task)
    ]
    unread = [Line(at_unix_s=at, replica=engine.me.name, text=text) for at, text in waits.unread(engine, task)]
    lines = sorted([*narrator.lines, *quota_waits, *unread], key=lambda line: line.at_unix_s)
    told = []
    for line in shortened(line for line in lines if line.text):
        told.append(line.shown())
        yield
    return told


class _Evidence:
    """The facts on which the meaning of an entry depends, and which may stand in a later entry.

    The runtime gives some entries that belong together the same stamp. That is how the two sets of stamps link them.
    """

    def __init__(self) -> None:
        self.diagnoses = Diagnoses()
        self.waiting_epochs: set[int] = set()
        """The epochs of the claims whose `Waiting` entries are still stored."""
        self.overruling_epochs: set[str] = set()
        """The epochs, as text, of the retries that void a failure on the other side of a partition."""
        self.queuing_stamps: set[int] = set()
        """A retry with one of these only moves the task into a conversation or a concurrency group."""
        self.error_stamps: set[int] = set()
        """A doubt with one of these only closes an effect whose function has raised."""

    def add(self, record: Record) -> None:
        self.diagnoses.add(record)
        match record:
            case Waiting():
                self.waiting_epochs.add(record.epoch)
            case Turn() | Policy():
                self.queuing_stamps.add(record.stamp)
            case Step():
                note, subject, _ = read_note(record)
                if note is Note.OVERRULED:
                    self.overruling_epochs.add(subject)
                elif note is Note.EFFECT_RAISED:
                    self.error_stamps.add(record.stamp)

    def may_lack_suspension(self, claim: Claim) -> bool:
        """Whether compaction may have removed this claim's waits, and so the entry that gave the claim up.

        Compaction keeps the latest `Waiting` entry. So it may have if this claim has none, and a later claim has one.
        """
        return claim.epoch not in self.waiting_epochs and any(epoch > claim.epoch for epoch in self.waiting_epochs)


class _Narrator:
    """Turns the entries of one task into lines. Add them oldest first. A line without text is to be left out."""

    def __init__(self, engine: Engine, evidence: _Evidence) -> None:
        self.lines: list[Line] = []
        self._engine = engine
        self._evidence = evidence
        self._diagnosed = evidence.diagnoses.by_record()
        self._claim: Claim | None = None
        self._outcome: Done | None = None
        self._intents: dict[str, Intent] = {}
        self._resolutions: dict[str, str] = {}
        """The latest state of each effect that was in doubt or refused."""
        self._call_errors: dict[str, bytes] = {}
        """The error of the latest failed call of each effect's function."""
        self._effect_labels: set[str] = set()
        """An effect is also recorded as a step, which would tell it twice."""
        self._waits: dict[str, str] = {}
        """What each wait is for, by its label. Sleeps are not among them."""
        self._open_waits: set[str] = set()
        self._under_way: dict[str, Line] = {}
        """By label or key, the lines that say that something began. If it ends undisturbed, one line tells both."""
        self._rewinds: set[tuple[int, str]] = set()
        """The claims under which an operator's retry from a step has copied earlier notes."""

    def add(self, record: Record, *, is_takeover: bool) -> None:
        if isinstance(record, Claim | Try | Done):
            self._under_way.clear()  # the run is over, so the lines that say what it began must stay
        match record:
            case Task(parent=""):
                self._say(record, "the task was submitted")
            case Task():
                self._say(record, f"the task was submitted by {record.parent}")
            case Turn():
                self._say(record, f"it joined the conversation {record.conversation}")
            case Claim():
                self._add_claim(record, is_takeover=is_takeover)
            case Step():
                self._add_step(record)
            case Intent():
                self._add_intent(record)
            case Receipt():
                self._add_receipt(record)
            case Doubt():
                self._add_doubt(record)
            case Signal():
                self._add_signal(record)
            case Waiting():
                for hold in (wait for wait in record.waits if wait.source == DEPLOY):
                    self._say(record, f"the task was held for other code, because {hold.name}")
            case Try():
                self._say(record, f"attempt {record.attempt} failed: {error_of(record)}", _FAILED_ATTEMPT)
            case Cancel():
                self._say(record, "its cancellation was requested")
            case Done():
                self._add_outcome(record)
            case Reopen():
                self._add_retry(record)

    def _say(self, record: Record, text: str, routine: Routine | None = None, value: bytes = b"") -> Line:
        """Add a line at the time of this entry. The caller may keep the line, to reword it when more is known."""
        line = Line(
            at_unix_s=stamp_wall_s(record.stamp), replica=record.author, text=text, value=value, routine=routine
        )
        self.lines.append(line)
        return line

    # The course of the task

    def _add_claim(self, claim: Claim, *, is_takeover: bool) -> None:
        previous = self._claim
        if previous is None or claim.epoch >= previous.epoch:
            self._claim = claim
        if previous is not None and previous.claimant == claim.claimant:
            return
        name = claim.claimant[0]
        if previous is None or not is_takeover or self._may_have_been_suspended(previous):
            self._say(claim, f"the task went to replica {name}", Routine("move", "to another replica"))
        elif previous.claimant[0] == name:
            self._say(claim, f"failover: replica {name} took the task up again after its restart")
        else:
            self._say(claim, f"failover: replica {name} took over from replica {previous.claimant[0]}")

    def _may_have_been_suspended(self, claim: Claim) -> bool:
        """Whether the task may have given up this claim to wait, so that the next only looks like a failover."""
        return bool(self._open_waits) and self._evidence.may_lack_suspension(claim)

    def _add_outcome(self, done: Done) -> None:
        self._outcome = done
        state = outcome_state(done)
        if state == "done":
            self._say(done, "the task returned", value=done.result)
        elif state == "failed":
            first_line = _error_text(done.result).partition("\n")[0]  # the page shows the whole error above
            self._say(done, f"the task failed: {first_line}")
        elif has_missed_deadline(done):
            self._say(done, "the task ended as cancelled, because its deadline had passed")
        else:
            self._say(done, f"the task ended as {state}")

    def _add_retry(self, retry: Reopen) -> None:
        """Tell of a retry. The runtime writes `Reopen` entries too, and those must not be put down to an operator."""
        was_merged = self._outcome is not None and self._outcome.how == "merged"
        if was_merged or retry.stamp in self._evidence.queuing_stamps:
            self._say(retry, "the task was queued again")
        elif str(retry.epoch) not in self._evidence.overruling_epochs:
            self._say(retry, "an operator retried the task")

    # Steps and waits

    def _add_step(self, step: Step) -> None:
        """Tell of a `Step` entry: a note, the beginning or end of a wait, or a result.

        The entry may also carry the record that an operation began, which is told first.
        """
        note, label, _ = read_note(step)
        if (step.epoch, step.author) in self._rewinds:  # a copy of a note that has been told already
            return
        if packed := packed_record(step):
            self._add_operation(step, operations.Record.unpack(label, packed, BEGINNING))
        if note is not None:
            self._add_note(step, note, label)
        elif label in self._effect_labels:
            return
        elif not label:
            self._say(step, "the task started over, without its saved steps")
        elif (beginning := beginning_of(step)) is not None:
            self._add_wait(step, beginning)
        elif wait := start_of_wait(label):
            self._end_wait(step, wait)
        elif not label.startswith(_UNTOLD_STEPS):
            self._add_result(step, label)

    def _forget_beginning(self, label: str) -> None:
        """Drop the line that says that this step began, because the caller adds a line that replaces it."""
        if (began := self._under_way.pop(label, None)) is not None:
            began.text = ""

    def _add_result(self, step: Step, label: str) -> None:
        self._forget_beginning(label)
        if label.startswith(RUNTIME_STEPS):  # their results are in the runtime's own format
            self._say(step, f"called {label}", Routine("call", "of ctx"))
        else:
            self._say(step, f"step {label!r} returned", _STEP, step.result)

    def _add_signal(self, signal: Signal) -> None:
        mark, call = signal.name[0], signal.name[1:]
        if mark == ANSWER:
            self._say(signal, f"the handler answered call {call!r} with", Routine("reply"), signal.value)
        elif mark == REFUSAL:
            self._say(signal, f"the handler refused call {call!r}:", Routine("reply"), signal.value)
        elif mark == CLOSURE:
            self._say(signal, f"the sender of call {call!r} was told that the task had ended", Routine("reply"))
        else:
            self._say(signal, f"{describe(signal.name)} arrived:", Routine("signal"), signal.value)

    def _add_wait(self, step: Step, beginning: Beginning) -> None:
        self._open_waits.add(step.name)
        until = ""
        if beginning.until_ms:
            until = f" until {moment(beginning.until_ms / 1000)}"
        call = call_of(step.name)
        if call.startswith(SIGNALS):
            self._waits[step.name] = f"signal {call.removeprefix(SIGNALS)!r}"
        elif call.startswith(MESSAGES):
            self._waits[step.name] = "the next message"
        elif call.startswith(NEXT_CALL):
            self._waits[step.name] = f"call {call.removeprefix(NEXT_CALL)!r}"
        elif call.startswith(FIRST):
            self._waits[step.name] = "the first of several events"
        else:
            self._say(step, f"began to sleep{until}", Routine("sleep"))
            return
        self._say(step, f"began to wait for {self._waits[step.name]}{until}", _WAIT)

    def _end_wait(self, step: Step, wait: str) -> None:
        self._open_waits.discard(wait)
        awaited = self._waits.get(wait)
        if awaited is None:  # a sleep has said already when it ends
            return
        if show_value(step.result) is None:
            self._say(step, f"the wait for {awaited} timed out", Routine("timeout"))
        else:
            self._say(step, f"the handler received {awaited}", Routine("answer"))

    def _add_note(self, step: Step, note: Note, subject: str) -> None:
        match note:
            case Note.RAISED if subject not in self._effect_labels:
                _, _, fingerprint = read_note(step)
                has_stored_error = step.result != RELEASED
                if has_stored_error or fingerprint == CANCELLED:
                    self._forget_beginning(subject)
                    self._say(step, f"the handler {describe_step(step)}", _ERROR)
            case Note.EFFECT_RAISED if step.result:
                self._say(step, f"{self._action(subject)} raised {summary(step.result)}", _ERROR)
            case Note.DOUBTED if subject.startswith(FAILED_CALL):
                key = subject.removeprefix(FAILED_CALL)
                self._call_errors[key] = step.result
                self._say(step, f"a call of {self._action(key)} failed: {_error_text(step.result)}", _ERROR)
            # The error that leaves an effect in doubt is told only if the case above has not told it already.
            case Note.DOUBTED if subject in self._intents and step.result != self._call_errors.get(subject):
                self._say(step, f"{self._action(subject)} has no outcome: {_error_text(step.result)}", _ERROR)
            case Note.SUPPLIED:
                _, _, key = subject.partition(" ")  # the subject is "ROUND KEY"
                self._say(step, f"{self._action(key)} was given the result", value=step.result)
            case Note.TRACEBACK if step in self._diagnosed:  # compaction has removed the attempt's own entry
                self._under_way.clear()
                last_line = self._diagnosed[step].traceback.rstrip().rpartition("\n")[2]
                self._say(step, f"attempt {subject} failed: {last_line}", _FAILED_ATTEMPT)
            case Note.REWOUND:
                self._rewinds.add((step.epoch, step.author))
                self._say(step, f"an operator chose to run it again from step {subject!r}")
            case _ if note in _TOLD_NOTES:
                self._say(step, f"the handler {describe_step(step)}")

    def _add_operation(self, step: Step, operation: operations.Record) -> None:
        """Tell that the handler began an operation, from the record that is stored for its replay."""
        group = operation.group
        if group.type == operations.CHILD:
            self._add_child(step, operation.id, group.target)
        elif group.type == operations.EFFECT:
            self._effect_labels.add(operation.id)
        elif group.target == GATHER:
            self._say(step, "began to wait for the results of other tasks", _WAIT)
        elif group.type == operations.STEP and not operation.id.startswith(RUNTIME_STEPS):
            self._forget_beginning(operation.id)
            self._under_way[operation.id] = self._say(step, f"step {operation.id!r} began", _STEP)

    # Children and effects

    def _add_child(self, step: Step, child: str, kind: str) -> None:
        """Tell of a `ctx.spawn`. Its note is written before the child, so it does not prove that there is one."""
        routine = Routine("child task", f"of kind {kind!r}")
        state = self._engine.ledger.task(child)
        if state.task is None:
            self._say(step, f"began to spawn child {child}, which is not known here", routine)
        elif state.done is None:
            self._say(step, f"spawned child {child} (unfinished)", routine)
        else:
            self._say(step, f"spawned child {child} (now {outcome_state(state.done)})", routine)

    def _action(self, key: str) -> str:
        """How the story names a post or an effect. Commands that act on one need its key."""
        intent = self._intents.get(key)
        if intent is None:
            return f"effect {key}"
        if _is_function(intent):
            return f"effect {intent.sink.removeprefix(SINK_PREFIX)!r} ({key})"
        return f"the post to {intent.sink!r} ({key})"

    def _routine(self, key: str) -> Routine:
        intent = self._intents.get(key)
        if intent is None:
            return Routine("effect")
        if _is_function(intent):
            return Routine("call", f"of effect {intent.sink.removeprefix(SINK_PREFIX)!r}")
        return Routine("post", f"to {intent.sink!r}")

    def _add_intent(self, intent: Intent) -> None:
        self._intents[intent.key] = intent
        action = self._action(intent.key)
        routine = self._routine(intent.key)
        if _is_function(intent):
            line = self._say(intent, f"began {action}{_arguments(intent.body)}", routine)
        else:
            line = self._say(intent, f"began {action}:", routine, intent.body)
        self._under_way[intent.key] = line

    def _add_receipt(self, receipt: Receipt) -> None:
        """Tell that an effect has ended. If nothing came between, reword the line of its beginning to tell both."""
        key = receipt.key
        intent = self._intents.get(key)
        began = self._under_way.pop(key, None)
        if intent is None or began is None or began.replica != receipt.author:
            self._say(receipt, f"{self._action(key)} returned", self._routine(key), receipt.receipt)
        elif _is_function(intent):
            began.text = f"{self._action(key)}{_arguments(intent.body)} returned"
            began.value = receipt.receipt
        else:
            began.text = f"posted to {intent.sink!r} ({key}):"

    def _add_doubt(self, doubt: Doubt) -> None:
        self._under_way.pop(doubt.key, None)
        is_repeated = self._resolutions.get(doubt.key) == doubt.settled  # a successor writes an answer again
        self._resolutions[doubt.key] = doubt.settled
        if not is_repeated and doubt.stamp not in self._evidence.error_stamps:
            text = _DOUBTS[doubt.settled].format(action=self._action(doubt.key))
            self._say(doubt, text, _ROUTINE_DOUBTS.get(doubt.settled))


def _is_function(intent: Intent) -> bool:
    """Whether the effect is a call of a function with `ctx.effect`, rather than a post to a sink."""
    return intent.sink.startswith(SINK_PREFIX)


def _arguments(body: bytes) -> str:
    """The arguments of an effect's function, as " with 40, currency=..."; empty if it has none."""
    match show_value(body):
        case {"args": list(positional), "kwargs": dict(named)}:
            texts = [*map(as_json, positional), *(f"{name}={as_json(value)}" for name, value in named.items())]
            if not texts:
                return ""
            return f" with {cut(', '.join(texts))}"
    return f" with {preview(body)}"


def _error_text(stored: bytes) -> str:
    error = show_value(stored)
    if isinstance(error, str):
        return error
    return preview(stored)
