"""Reads the turns of a chat as its user sees them: what was said, how far each turn is, and what it asks. Read-only.

A *turn* is a task of a conversation. It usually begins with a message of the user, but there are other cases:

- A *reminder* is a turn that a schedule has started. It may run while an earlier turn waits, and is then said to
  *pass* that turn. It is *foreign* if its task kind is not that of the chat.
- A message need not run as a turn of its own. An earlier turn, its *host*, may *take* it with `ctx.take_messages` or
  *consume* it with `ctx.next_message`.

A turn that waits for its user has a *question*. That is an *approval*, which a signal answers, or a request for the
next message. Questions and replies are stored as *notes*: `Step` entries that hold no step's result.

Everything here is derived from the stored entries of resident and archived tasks. A parameter named `view` is a `State`
that holds the entries of the task in question.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from functools import cached_property, partial
from typing import Literal

from actonce.core.signal_names import sender_key
from actonce.engine.engine import Engine
from actonce.facade.status.paging import Match, Page, Source, read_page, resident_among
from actonce.facade.status.selection import Cursor, Selection
from actonce.facade.status.steps import Steps
from actonce.features.chats.calls import Fate, held_signals, read_calls
from actonce.features.chats.operator_approvals import is_operator_approval
from actonce.features.chats.staff_jobs import has_text, is_staff_job
from actonce.features.conversations.messages import MESSAGE
from actonce.features.conversations.taking import taker_of
from actonce.features.replay.recorded import is_approval, moment_of
from actonce.features.waits.answers import standing_waits
from actonce.features.waits.questions import Question, Reply, notes_in, question_key, wait_subject
from actonce.features.waits.signals import SIGNAL
from actonce.features.waits.terms import Terms
from actonce.model.conversations import split_conversation
from actonce.model.outages import outage_of
from actonce.model.run import is_reminder
from actonce.storage.archive_rows import conversation_link
from actonce.storage.scopes import scope_of
from actonce.tasks.turns.passing import asked_at
from actonce.tasks.turns.queues import was_said
from actonce_crdt import (
    Condition,
    Done,
    EffectState,
    Note,
    Signal,
    State,
    Step,
    TaskState,
    is_erased,
    pack_value,
    read_note,
    unpack_value,
)

TurnState = Literal["queued", "running", "waiting", "done", "failed", "stopped"]
Outage = Literal["", "waiting", "retrying"]
Cause = Literal["", "step", "action", "doubt", "operator"]
"""What delays a turn: an outage for a step or an action, an action in doubt, or an approval that an operator gives."""
_STOPPED = ("cancelled", "interrupted", "erased", "skipped")
"""The values of `Done.how` for which a turn is shown as "stopped"."""
_APPROVES = pack_value(True)


@dataclass(frozen=True, kw_only=True)
class ChatTurn:
    """A turn as it is stored."""

    task: str
    stamp: int
    conversation: str
    state: TurnState
    payload: bytes | None
    """None for a reminder, which the user did not write."""
    done: Done | None
    merged_into: str | None
    """The turn that has taken this message, and answers it."""
    follows: int
    """The number of questions which the turn `merged_into` had asked before this message."""
    pending: list[Question]
    said: bytes | None = None
    """What a reminder has returned. It may still have to commit its writes, and then lacks `done`."""
    is_foreign: bool = False
    """It is a reminder of another kind, of which a user sees only `said`."""
    outage: Outage = ""
    """Whether the delayed turn waits or is being retried. A turn that is queued behind one is "waiting" too."""
    delayed_by: Cause = ""
    failed_attempts: int = 0
    steps: Sequence[Step] = field(default=(), repr=False)
    """These include the notes that only a reader of the whole chat needs."""
    signals: Sequence[Signal] = field(default=(), repr=False)
    effects: Sequence[EffectState] = field(default=(), repr=False)
    """Empty unless the turn has failed or was stopped."""

    @cached_property
    def fates(self) -> dict[str, Fate]:
        """Tell by id what has become of each tool call, if the turn has failed or was stopped."""
        if self.state not in ("failed", "stopped"):
            return {}
        fates: dict[str, Fate] = {}
        for call in read_calls(self.steps, self.effects):
            is_ambiguous = fates.get(call.noted.id, call.fate) is not call.fate  # some models repeat their ids
            fates[call.noted.id] = Fate.UNKNOWN if is_ambiguous else call.fate
        return fates

    @property
    def holds_approved_call(self) -> bool:
        """Whether the framework keeps an approved call back until the other questions of its batch are answered."""
        approved = {question.signal for question in self.asked if self.decisions.get(question.key)}
        if self.done is not None or not approved:
            return False
        return not approved.isdisjoint(held_signals(self.steps))

    @cached_property
    def asked(self) -> list[Question]:
        """All its questions, oldest first."""
        return [question for _, question in notes_in(self.steps, Question)]

    @cached_property
    def replies(self) -> dict[str, Reply]:
        """The typed replies to its approvals, by the key of the message."""
        return dict(notes_in(self.steps, Reply))

    @property
    def signal_keys(self) -> set[str]:
        """The keys that the senders of its signals have given."""
        return {sender_key(signal.id) for signal in self.signals if signal.keyed}

    @cached_property
    def decisions(self) -> dict[str, bool]:
        """Whether each answered approval was granted, by the key of its question.

        If two answers cross, the one that the handler's wait has received counts.
        """
        if not self.signals:
            return {}
        step_results = {step.result for step in self.steps}
        received = [signal for signal in self.signals if pack_value([signal.key]) in step_results]
        # An open turn may yet receive the other signals. They come last, since the first answer to a question counts.
        answers = received if self.done is not None else [*received, *self.signals]
        question_keys = {question.key for question in self.asked}
        decisions: dict[str, bool] = {}
        for signal in answers:
            key = sender_key(signal.id)
            if key not in question_keys:  # a program, unlike the chat's page, answers without the question's key
                key = self._latest_question_key(signal)
            if key:
                decisions.setdefault(key, signal.value == _APPROVES)
        return decisions

    def _latest_question_key(self, signal: Signal) -> str:
        """Return the key of the last question before this signal that waited for its name, or "" if there is none."""
        earlier_steps = (step for step in self.steps if step.stamp < signal.stamp)
        for _, question in reversed(notes_in(earlier_steps, Question)):
            if question.signal == signal.name:
                return question.key
        return ""

    @property
    def approvals(self) -> list[Question]:
        """The pending questions that a signal answers."""
        return [question for question in self.pending if question.signal]


def find_turn(engine: Engine, task: str) -> ChatTurn | None:
    """Return the turn with this id, or None if the task is unknown or no turn of a chat.

    Raises:
        ArchiveDamaged: its row is damaged.
    """
    state = engine.ledger.task_if_intact(task)
    if state.task is None or state.turn is None or state.task.kind not in engine.agent.chats:
        return None
    if is_reminder(state) and _is_foreign(state):
        return None  # its kind is served as another chat, whose events are not for this chat's user
    return _turn(engine, engine.ledger.view_of(task), task)


def has_answered(engine: Engine, conversation: str, task: str) -> bool:
    """Whether a turn of this chat has itself run, and has succeeded. It costs less than `find_turn`.

    Raises:
        ArchiveDamaged: its row is damaged.
    """
    state = engine.ledger.task_if_intact(task)
    is_in_chat = state.turn is not None and state.conversation == conversation
    if not is_in_chat or state.task is None or _is_foreign(state):
        return False
    return state.claim is not None and state.cancel is None and _state(state) == "done"


def find_reminder(engine: Engine, task: str) -> ChatTurn | None:
    """Return the reminder with this id, or None unless the transcript of a chat lists it."""
    state = engine.ledger.task(task)
    if not is_reminder(state) or state.turn is None or _chat_kind(state) not in engine.agent.chats:
        return None
    view = engine.ledger.view_of(task)
    return _turn(engine, view, task) if _is_listed(engine, view, state) else None


def current_turn(engine: Engine, conversation: str) -> ChatTurn | None:
    """Return the turn that runs, waits or runs next.

    While reminders pass a waiting turn, several turns have begun. The one that has asked last is then the current one.
    """
    engine.turns.load(conversation)
    begun = engine.turns.party(conversation)  # empty unless reminders can pass
    own_turns = (find_turn(engine, task) for task, state in begun.items() if not _is_foreign(state))
    candidates = [turn for turn in own_turns if turn is not None and turn.said is None]
    if candidates:
        return max(candidates, key=lambda turn: asked_at(begun[turn.task]) if turn.pending else 0)
    head = engine.turns.head(conversation)
    return find_turn(engine, head) if head is not None else None


def list_turns(
    engine: Engine, conversation: str, *, limit: int, cursor: Cursor | None, with_foreign: bool = False
) -> Steps[Page[ChatTurn]]:
    """Read a page of turns, newest first, without erased turns, failure hooks, and reminders that have not begun."""
    kind = None if with_foreign else split_conversation(conversation)[0]
    selection = Selection(limit=limit, cursor=cursor, kind=kind)
    eraser = engine.ledger.eraser
    scope = scope_of(conversation)

    def matches(view: State, task: str) -> Iterator[Match[ChatTurn]]:
        if scope in eraser.dirty and eraser.covers(task):
            return  # the turn is erased, but the eraser has not removed its entries yet
        state = view.tasks.get(task)
        if state is not None and state.conversation == conversation and _is_listed(engine, view, state):
            yield Match(partial(_turn, engine, view, task))

    source = Source(
        resident=lambda: resident_among(engine.ledger, engine.turns.resident_turns(conversation), selection),
        states=None,
        link=conversation_link(conversation),
    )
    return read_page(engine.ledger, selection, source, matches)


def _chat_kind(state: TaskState) -> str:
    return split_conversation(state.conversation)[0]


def _is_foreign(state: TaskState) -> bool:
    return state.task is not None and state.task.kind != _chat_kind(state)


def _is_listed(engine: Engine, view: State, state: TaskState) -> bool:
    """Whether the chat's transcript shows this task."""
    if state.task is None or state.turn is None or is_erased(state):
        return False
    if _is_foreign(state):
        return has_text(_said(view, state)) and not is_staff_job(engine.agent, view, state.task.kind, state.task.key)
    has_begun = state.claim is not None
    return was_said(state) or has_begun


def _said(view: State, state: TaskState) -> bytes | None:
    """Return what a reminder has returned, or None. Its first result counts, since the user may have read it."""
    if state.task is None or not is_reminder(state):
        return None
    if notes := [step for step in view.steps_of(state.task.key) if read_note(step)[0] is Note.SAID]:
        return min(notes, key=lambda step: (step.base_epoch, step.stamp)).result
    if state.done is not None and _state(state) == "done":
        return state.done.result
    return None


def _turn(engine: Engine, view: State, task: str) -> ChatTurn:
    """Build the `ChatTurn` of a task from its entries."""
    state = view.tasks[task]
    assert state.task is not None
    steps = view.steps_of(task)

    waits = [wait for wait in _open_waits(engine, view, task, state) if not _is_for_others(engine, task, wait)]
    pending = list(_questions(engine, task, waits, dict(notes_in(steps, Question)))) if waits else []
    said = _said(view, state)
    if said is not None and _is_foreign(state):
        pending = []
    elif not engine.agent.chats[state.task.kind].approvals:  # this chat does not let its users approve
        pending = [question for question in pending if not question.signal]

    taker = taker_of(engine.ledger, task, state)
    host = taker or _asker_of(state)
    asked_by_host = _asked_before(engine.ledger.view_of(host), host, state) if host else []

    progress: TurnState
    if said is not None:
        progress = "done"
    elif taker is not None:  # a taken message gets the outcome of the turn that took it
        progress = _state(engine.ledger.task(taker))
    else:
        progress = _state(state)

    is_unfinished = said is None and state.done is None
    outage, cause = _delay(engine, task, state) if is_unfinished else ("", "")
    return ChatTurn(
        task=task,
        stamp=state.task.stamp,
        conversation=state.conversation,
        state="waiting" if pending else progress,
        payload=state.task.payload if was_said(state) else None,
        done=state.done,
        merged_into=host,
        follows=max((question.number for question in asked_by_host), default=0),
        pending=pending,
        said=said,
        is_foreign=_is_foreign(state),
        outage=outage,
        delayed_by=cause,
        failed_attempts=state.attempt,
        steps=steps,
        signals=view.signals_of(task),
        effects=[view.effects[key] for key in view.effects_of(task)] if progress in ("failed", "stopped") else (),
    )


def _delay(engine: Engine, task: str, state: TaskState) -> tuple[Outage, Cause]:
    """Return `ChatTurn.outage` and `ChatTurn.delayed_by`. A queued turn inherits the cause of a turn ahead of it."""
    if cause := _cause(engine, state):
        needs_person = cause in ("doubt", "operator")
        if needs_person or state.suspended is not None:
            return "waiting", cause
        return "retrying", cause
    head = engine.turns.blocker(task) if state.claim is None else None
    if head is None:
        return "", ""
    turns_ahead = engine.turns.party(state.conversation) or {head: engine.ledger.task(head)}
    for earlier in turns_ahead.values():
        if cause := _cause(engine, earlier):
            return "waiting", cause
    return "", ""


def _cause(engine: Engine, state: TaskState) -> Cause:
    """Return what delays this turn itself, or "" if nothing does."""
    if state.task is None or state.cancel is not None:
        return ""
    if engine.doubts.of(state.task.key):
        return "doubt"
    if state.waiting is not None and _asks_operator(engine, state.task.key, state):
        return "operator"
    if (outage := outage_of(state)) is None:
        return ""
    return "action" if outage.is_action else "step"


def _asks_operator(engine: Engine, task: str, state: TaskState) -> bool:
    """Whether only an operator can let the turn go on. A question for its user comes first."""
    waits = _open_waits(engine, engine.ledger.view_of(task), task, state)
    return bool(waits) and all(_is_for_others(engine, task, wait) for wait in waits)


def _asked_before(view: State, host: str, message: TaskState) -> list[Question]:
    """Return the questions that the turn `host` had asked before a message that it has taken or consumed.

    The sender's clock may be wrong, so wherever possible the host's step that returned the message decides.
    """
    assert message.turn is not None
    steps = view.steps_of(host)
    took_notes = (step for step in steps if read_note(step)[0] is Note.TOOK)
    taken_at = [note.stamp for note in took_notes if message.turn.key in unpack_value(note.result)]
    if taken_at or message.done is None:
        arrived_at = min([message.turn.stamp, *taken_at])
        earlier = [step for step in steps if step.stamp < arrived_at]
    else:
        # The message was consumed. Its outcome was written right after the step that returned it, by the same replica.
        done = message.done
        before_outcome = (step for step in steps if step.author == done.author and step.stamp < done.stamp)
        consumed_at = max(map(moment_of, before_outcome), default=(0, 0))
        earlier = [step for step in steps if moment_of(step) <= consumed_at]
    return [question for _, question in notes_in(earlier, Question)]


def _state(state: TaskState) -> TurnState:
    if state.done is None:
        return "queued" if state.claim is None else "running"
    if state.done.how in _STOPPED:
        return "stopped"
    return "done" if state.done.ok else "failed"


def _asker_of(state: TaskState) -> str | None:
    """Return the turn whose `ctx.next_message` has consumed this message, or None.

    A consumed message is recognized by having succeeded although no replica has claimed it.
    """
    has_succeeded = state.done is not None and state.done.ok
    if state.turn is None or not has_succeeded or state.claim is not None:
        return None
    return state.turn.during or None


def _open_waits(engine: Engine, view: State, task: str, state: TaskState) -> list[Condition]:
    """Return the turn's waits for a signal or a message that have neither timed out nor been answered."""
    return [
        wait
        for wait in standing_waits(view, state, engine.world.wall() * 1000)
        if wait.source in (SIGNAL, MESSAGE) and not engine.waits.is_ready(task, wait)
    ]


def _is_for_others(engine: Engine, task: str, wait: Condition) -> bool:
    """Whether this is a question that the chat's user cannot answer."""
    if wait.source != SIGNAL:
        return False
    terms = engine.signals.answers(task, wait.name).terms_of(wait.since_ms)
    return is_operator_approval(wait.name) or Terms.ELSEWHERE in terms


def _questions(engine: Engine, task: str, waits: list[Condition], asked: dict[str, Question]) -> Iterator[Question]:
    """Yield the question of each wait. `asked` has the stored questions, by `wait_subject`.

    A signal goes to the first wait of its name, so further waits of that name ask nothing.
    """
    names = set()
    for wait in waits:
        if wait.name in names:
            continue
        names.add(wait.name)
        if (question := asked.get(wait_subject(wait.name, wait.since_ms))) is not None:
            yield question
        elif wait.source == MESSAGE:  # it has no note if the wait began before the kind was a chat
            yield Question(key=question_key(task, *wait))
        elif is_approval(wait.name):
            yield Question(key=engine.signals.answers(task, wait.name).id_of(wait.since_ms), signal=wait.name)
