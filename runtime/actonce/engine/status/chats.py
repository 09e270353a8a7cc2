"""The turns of a chat, resident or archived, with the questions that they wait for. Read-only."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from functools import cached_property, partial
from typing import Literal

from actonce.engine.engine import Engine
from actonce.engine.status.paging import Match, Page, Source, read_page, resident_among
from actonce.engine.status.selection import Cursor, Selection
from actonce.engine.status.steps import Steps
from actonce.features.chats.calls import Fate, held_signals, read_calls
from actonce.features.chats.operator_approvals import is_operator_approval
from actonce.features.conversations.messages import MESSAGE
from actonce.features.conversations.taking import taker_of
from actonce.features.replay.recorded import is_approval, moment_of
from actonce.features.waits.questions import Question, Reply, notes_in, question_key, wait_subject
from actonce.features.waits.signals import SIGNAL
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
    parse_ref,
    read_note,
    unpack_value,
)

TurnState = Literal["queued", "running", "waiting", "done", "failed", "stopped"]
Outage = Literal["", "waiting", "retrying"]
Cause = Literal["", "step", "action", "doubt", "operator"]
"""What delays a turn: an outage for a step or an action, an action in doubt, or an approval that an operator gives."""
_STOPPED = ("cancelled", "interrupted", "erased", "skipped")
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
    """The number of questions which that turn had asked before this message."""
    pending: list[Question]
    said: bytes | None = None
    """What a reminder has returned. It may still have to commit its writes, and then lacks `done`."""
    is_foreign: bool = False
    """It is a reminder of another kind, of which a user sees only `said`."""
    outage: Outage = ""
    """How far an outage or a paused action holds it up. A turn that is queued behind such a turn is "waiting" too."""
    delayed_by: Cause = ""
    failed_attempts: int = 0
    steps: Sequence[Step] = field(default=(), repr=False)
    """With the notes that only a reader of the whole chat needs."""
    signals: Sequence[Signal] = field(default=(), repr=False)
    effects: Sequence[EffectState] = field(default=(), repr=False)
    """Only of a turn that has failed or was stopped."""

    @cached_property
    def fates(self) -> dict[str, Fate]:
        """Tell by id what has become of each tool call, if the turn has failed or was stopped."""
        found: dict[str, Fate] = {}
        for call in read_calls(self.steps, self.effects) if self.state in ("failed", "stopped") else ():
            is_ambiguous = found.get(call.noted.id, call.fate) is not call.fate  # some models repeat their ids
            found[call.noted.id] = Fate.UNKNOWN if is_ambiguous else call.fate
        return found

    @property
    def holds_approved_call(self) -> bool:
        """Whether its framework keeps an approved call back until the other questions of that batch are answered."""
        approved = {question.signal for question in self.asked if self.decisions.get(question.key)}
        return self.done is None and bool(approved) and not approved.isdisjoint(held_signals(self.steps))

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
        return {signal.id[1:] for signal in self.signals if signal.keyed}

    @cached_property
    def decisions(self) -> dict[str, bool]:
        """Whether each answered approval was granted, by its key.

        A program answers without that key. Of two answers that cross, the one that the wait has taken counts.
        """
        if not self.signals:
            return {}
        results = {step.result for step in self.steps}
        taken = [signal for signal in self.signals if pack_value([signal.key]) in results]
        keys = {question.key for question in self.asked}
        found: dict[str, bool] = {}
        for signal in taken if self.done is not None else [*taken, *self.signals]:
            key = signal.id[1:]
            if key not in keys:
                earlier = notes_in((step for step in self.steps if step.stamp < signal.stamp), Question)
                key = next((one.key for _, one in reversed(earlier) if one.signal == signal.name), "")
            if key:
                found.setdefault(key, signal.value == _APPROVES)
        return found

    @property
    def approvals(self) -> list[Question]:
        """The pending questions that a signal answers."""
        return [question for question in self.pending if question.signal]


def find_turn(engine: Engine, task: str) -> ChatTurn | None:
    """None if the task is unknown, or no turn of a chat.

    Raises:
        ArchiveDamaged: its row is damaged.
    """
    state = engine.ledger.task_if_intact(task)
    if state.task is None or state.turn is None or state.task.kind not in engine.agent.chats:
        return None
    return _turn(engine, engine.ledger.view_of(task), task)


def has_answered(engine: Engine, conversation: str, task: str) -> bool:
    """Whether a turn of this chat has itself run, and has succeeded. It costs less than `find_turn`.

    Raises:
        ArchiveDamaged: its row is damaged.
    """
    state = engine.ledger.task_if_intact(task)
    if state.turn is None or state.conversation != conversation or state.task is None or _is_foreign(state):
        return False
    return state.claim is not None and state.cancel is None and _state(state) == "done"


def find_reminder(engine: Engine, task: str) -> ChatTurn | None:
    """None unless the task is a reminder that the transcript of a chat lists."""
    state = engine.ledger.task(task)
    if not is_reminder(state) or state.turn is None or _chat_kind(state) not in engine.agent.chats:
        return None
    view = engine.ledger.view_of(task)
    return _turn(engine, view, task) if _is_listed(engine, view, state) else None


def current_turn(engine: Engine, conversation: str) -> ChatTurn | None:
    """The turn that runs, waits or runs next. While reminders pass it, the one that has asked last."""
    engine.turns.load(conversation)
    party = engine.turns.party(conversation)
    begun = (find_turn(engine, task) for task, state in party.items() if not _is_foreign(state))
    if turns := [turn for turn in begun if turn is not None and turn.said is None]:
        return max(turns, key=lambda turn: asked_at(party[turn.task]) if turn.pending else 0)
    head = engine.turns.head(conversation)
    return find_turn(engine, head) if head is not None else None


def list_turns(
    engine: Engine, conversation: str, *, limit: int, cursor: Cursor | None, with_foreign: bool = False
) -> Steps[Page[ChatTurn]]:
    """Newest first, without erased turns, hooks, and reminders that have not begun."""
    selection = Selection(
        limit=limit, cursor=cursor, kind=None if with_foreign else split_conversation(conversation)[0]
    )

    eraser, scope = engine.ledger.eraser, scope_of(conversation)

    def matches(view: State, task: str) -> Iterator[Match[ChatTurn]]:
        if scope in eraser.dirty and eraser.covers(task):
            return  # the sweep has not reached it yet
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
    if state.task is None or state.turn is None or is_erased(state):
        return False
    spec = engine.agent.tasks.get(state.task.kind)
    if spec is not None and spec.send_result == "never":
        return False
    return _has_text(_said(view, state)) if _is_foreign(state) else was_said(state) or state.claim is not None


def _said(view: State, state: TaskState) -> bytes | None:
    """The first result counts, since the user may have read it."""
    if state.task is None or not is_reminder(state):
        return None
    if notes := [step for step in view.steps_of(state.task.key) if read_note(step)[0] is Note.SAID]:
        return min(notes, key=lambda step: (step.base_epoch, step.stamp)).result
    return state.done.result if state.done is not None and _state(state) == "done" else None


def _has_text(stored: bytes | None) -> bool:
    """A blob cannot be read here, and counts as text."""
    if stored is None or parse_ref(stored) is not None:
        return stored is not None
    match unpack_value(stored):
        case str(text) | {"text": str(text)}:
            return bool(text)
    return False


def _turn(engine: Engine, view: State, task: str) -> ChatTurn:
    state = view.tasks[task]
    assert state.task is not None
    steps = view.steps_of(task)
    waits = _open_waits(engine, view, state)
    pending = list(_questions(task, waits, dict(notes_in(steps, Question)))) if waits else []
    said = _said(view, state)
    if said is not None and _is_foreign(state):
        pending = []
    elif not engine.agent.chats[state.task.kind].approvals:
        pending = [question for question in pending if not question.signal]
    taker = taker_of(engine.ledger, task, state)
    host = taker or _asker_of(state)
    earlier = _asked_before(engine.ledger.view_of(host), host, state) if host else []
    progress = _state(state if taker is None else engine.ledger.task(taker)) if said is None else "done"
    outage, cause = _delay(engine, task, state) if said is None and state.done is None else ("", "")
    return ChatTurn(
        task=task,
        stamp=state.task.stamp,
        conversation=state.conversation,
        state="waiting" if pending else progress,
        payload=state.task.payload if was_said(state) else None,
        done=state.done,
        merged_into=host,
        follows=max((question.number for question in earlier), default=0),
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
    if cause := _cause(engine, state):
        needs_person = cause in ("doubt", "operator")
        return "waiting" if needs_person or state.suspended is not None else "retrying", cause
    if state.claim is not None or (head := engine.turns.blocker(task)) is None:
        return "", ""
    ahead = engine.turns.party(state.conversation) or {head: engine.ledger.task(head)}
    for earlier in ahead.values():
        if cause := _cause(engine, earlier):
            return "waiting", cause
    return "", ""


def _cause(engine: Engine, state: TaskState) -> Cause:
    if state.task is None or state.cancel is not None:
        return ""
    spec = engine.agent.tasks.get(state.task.kind)
    if spec is not None and spec.pauses and engine.doubts.of(state.task.key):
        return "doubt"
    if state.waiting is not None and _asks_operator(engine, state.task.key, state):
        return "operator"
    if (outage := outage_of(state)) is None:
        return ""
    return "action" if outage.is_action else "step"


def _asks_operator(engine: Engine, task: str, state: TaskState) -> bool:
    """Whether only an operator can let the turn go on. A question for its user comes first."""
    waits = _open_waits(engine, engine.ledger.view_of(task), state)
    return bool(waits) and all(is_operator_approval(wait.name) for wait in waits)


def _asked_before(view: State, host: str, message: TaskState) -> list[Question]:
    """The questions that a turn had asked before a message that it has taken or consumed.

    The sender's clock may be wrong, so the step that returned the message decides wherever it can.
    """
    assert message.turn is not None
    steps = view.steps_of(host)
    notes = (step for step in steps if read_note(step)[0] is Note.TOOK)
    taken_at = [note.stamp for note in notes if message.turn.key in unpack_value(note.result)]
    if taken_at or message.done is None:
        earlier = [step for step in steps if step.stamp < min([message.turn.stamp, *taken_at])]
    else:  # its outcome was written right after that step
        done = message.done
        moments = (moment_of(step) for step in steps if step.author == done.author and step.stamp < done.stamp)
        consumed_at = max(moments, default=(0, 0))
        earlier = [step for step in steps if moment_of(step) <= consumed_at]
    return [question for _, question in notes_in(earlier, Question)]


def _state(state: TaskState) -> TurnState:
    if state.done is None:
        return "queued" if state.claim is None else "running"
    if state.done.how in _STOPPED:
        return "stopped"
    return "done" if state.done.ok else "failed"


def _asker_of(state: TaskState) -> str | None:
    """The turn whose `ctx.next_message` has consumed this one, which is how a turn succeeds without a claim."""
    if state.turn is None or state.done is None or not state.done.ok or state.claim is not None:
        return None
    return state.turn.during or None


def _open_waits(engine: Engine, view: State, state: TaskState) -> list[Condition]:
    """The waits that nothing has ended yet. They stay open while a new owner replays the turn up to them."""
    waiting = state.waiting
    if waiting is None or state.done is not None or state.cancel is not None:
        return []
    if state.current_wait is None:
        is_void = state.reopen is not None and waiting.epoch <= state.reopen.epoch
        if is_void or any(step.epoch > waiting.epoch for step in view.steps_of(waiting.key)):
            return []
    now_ms = engine.world.wall() * 1000
    waits = (one for one in waiting.waits if one.source in (SIGNAL, MESSAGE) and not 0 < one.until_ms <= now_ms)
    return [one for one in waits if not engine.waits.is_ready(waiting.key, one)]


def _questions(task: str, waits: list[Condition], asked: dict[str, Question]) -> Iterator[Question]:
    """A signal goes to the first wait of its name, so only that one is asked."""
    names = set()
    for wait in waits:
        if wait.name in names:
            continue
        names.add(wait.name)
        if (question := asked.get(wait_subject(wait.name, wait.since_ms))) is not None:
            yield question
        elif wait.source == MESSAGE or is_approval(wait.name):  # it began before the kind was a chat
            yield Question(key=question_key(task, *wait), signal=wait.name)
