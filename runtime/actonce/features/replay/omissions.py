"""Fails a run that leaves out an *action* (a post, an effect or a child) which an earlier run has made. Pure.

Suppose that a trip books a hotel, that its search for a flight fails, and that an `except` block cancels the hotel. The
retry finds a flight, and so does not come to the cancellation. It would return "booked" without a hotel.

**Invariant: what a task has done stands.** A run *owes* each action that has happened or may have, and fails with
`StepsChanged` if it leaves one out. Nothing tells a cancellation from a harmless "One moment", so only the program can
excuse an action:

- `ctx.may_differ()` excuses the actions in its block.
- The program's own key excuses its action, unless a new call has the same name and input. That key has then only
  changed, as `key=uuid4()` does, and the new call would act twice.

The operator is told of each action that a key has excused.

`features/steps/` asks `obstacle` before a new action, and calls `check_reached` when a step or the handler returns.

The words used here:

- A record is *unused* until a call of this run takes it. It is *provisional* if it followed an error whose step runs
  again, since the handler may take another path this time.
- A call's *scope* is the step whose function makes it, if any.
- A *branch* is an asyncio task of the handler, and a *sibling* is another branch that is still running.
- A record's `debt` holds the marks that an adapter or the agent loop has put on the call. A key that they have made
  up excuses nothing. But a framework may resume behind a finished node or tool call, which leaves nothing out.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from functools import cached_property

from actonce.features.replay.conflicts import Situation
from actonce.features.replay.debts import Debts
from actonce.features.replay.exact import ACCEPT, Exactness
from actonce.features.replay.history import History
from actonce.features.replay.matching import Matcher
from actonce.features.replay.operations import Divergence, Operation
from actonce.features.replay.records import ACTIONS, EFFECT, POST, STEP, Record

OMISSIONS_MAX = 20
"""How many are reported for one handler or step."""
PATH_ADVICE = (
    "if a replay may leave it out, as it may a notice before a retry, give the call a key or put it inside "
    "`with ctx.may_differ():`; otherwise let a step decide the path, and undo work in a failure hook"
)
KEY_ADVICE = (
    "take the key from the payload, a finished step or ctx.uuid(), so that it is the same in every run; if each run "
    "may make the call anew, put it inside `with ctx.may_differ():`"
)
OWED_PLACE = "owed"
"""The `Seat.place` that makes a step owed although it has made no action.

`loop/series.py` marks a handler's later calls of `run_turn` with it, so that no replay ends without one of them.
"""


class Omissions:
    """The checks of one run. A check that fails raises `Divergence`."""

    def __init__(self, history: History, matcher: Matcher, exact: Exactness, debts: Debts) -> None:
        self._history = history
        self._matcher = matcher
        self._exact = exact
        self._debts = debts

    @cached_property
    def _actions_by_step(self) -> dict[Record, list[Record]]:
        """The finished actions that each step's function has made."""
        actions = defaultdict(list)
        for action in self._history.finished_actions():
            for scope in self._history.scopes_of(action):
                actions[scope].append(action)
        return actions

    def _actions_of(self, record: Record) -> list[Record]:
        """Return the finished actions that a run leaves out with this record: its own, or those inside its step."""
        return [record] if self._history.is_finished(record) else self._actions_by_step.get(record, [])

    def _unskipped_actions_of(self, record: Record) -> Iterator[Record]:
        """Yield those of them behind which no framework has resumed. None skips a part of a step that runs again."""
        scope = record.group.scope
        is_in_running_step = bool(scope) and self._history.records.get(scope) not in self._matcher.unused
        for action in self._actions_of(record):
            if is_in_running_step or not self._debts.is_skipped(action):
                yield action

    def _is_judged(self, record: Record) -> bool:
        """Whether no operator has freed the run from the record, by accepting the differences or by a ruling on it."""
        return self._exact.judges(record) and not record.is_excused

    def _is_owed(self, record: Record) -> bool:
        """Whether the run must come to this record."""
        if record.has_own_key or not self._is_judged(record):
            return False
        if any(not action.may_be_left_out for action in self._unskipped_actions_of(record)):
            return True
        if record.has_key or record.is_skippable:
            return False
        if record.group.type == EFFECT:
            # The handler has got this effect's refusal, and its path depends on that. After an operator's retry,
            # `repairs.py` looks after whatever was made in its place.
            return record.has_acted and not record.is_optional and not self._history.precedes_retry(record)
        if record.is_provisional:  # the handler may rightly take a path without this step
            return False
        # A deploy may have renamed a step, which would then make the actions inside it again.
        if record.has_acted and record.group.type == STEP and self._matcher.is_deployed(record):
            return True
        return record.debt is not None and any(seat.place == OWED_PLACE for seat in record.debt.seats)

    def obstacle(self, action: Operation) -> Record | None:
        """Return a record that the run must come to before this new action, whatever the task's `on_changed`.

        If the first run has refunded an order and the replay would ship it, the task must fail before it ships.
        """
        if action.group.type not in ACTIONS or action.record is not None:
            return None
        for record in self._matcher.unused:
            if self._history.precedes_retry(record):
                continue  # `repairs.py` asks about each pair of actions
            if self._is_repeated_by(action, record) or (self._is_owed(record) and self._comes_before(action, record)):
                return record
        return None

    def _is_repeated_by(self, new: Operation, record: Record) -> bool:
        """Whether a new action has the name and the input of one that a key lets the run leave out with this record."""
        if not self._is_judged(record):
            return False
        keyed = (one for one in self._unskipped_actions_of(record) if record.has_own_key or one.has_own_key)
        return any(not finished.is_optional and _is_same_call(new, finished) for finished in keyed)

    def _comes_before(self, action: Operation, owed: Record) -> bool:
        """Whether the run must come to the owed record before it makes this new action, and not only before it ends."""
        if owed.group.scope != action.group.scope and (owed.group.scope or action.group.scope in self._history.records):
            return False  # each step's function is judged by its own records, and the handler by those outside steps
        if not _is_due_before(owed, action):
            return False
        if owed.has_key and not owed.handles_error:
            return False  # an adapter has made up that key, and `debts.py` knows how long its framework may take
        # Branches have no order among them, so only the action's own counts. But after a deploy, the record's branch
        # may no longer exist. It then holds up any action, unless a sibling may still come for it.
        is_orphaned = not self._matcher.belongs_to_sibling(action, owed) and self._matcher.is_deployed(owed)
        return action.has_branch_of(owed) or is_orphaned

    def check_reached(self, step: str) -> None:
        """Fail if the function of the step with this label has returned without an owed record. "" is the handler."""
        for record in self._matcher.unused:
            if record.group.scope == step and self._is_owed(record):
                raise self.left_out(record)

    def left_out(self, record: Record) -> Divergence:
        """Return the error for an obstacle, or for an owed record that the run has not come to."""
        made = f"an earlier run has made the {record.group} ({record.id!r})"
        if self._is_owed(record):
            why = f"{made}, and this one does not: {PATH_ADVICE}"
        else:
            why = f"{made}, and this one would make the same call under another key: {KEY_ADVICE}"
        # The operator is asked about the action itself, or about the actions inside the step. One that this very run
        # has made, in an earlier call of its step's function, is not in the history yet.
        actions = [action for action in self._actions_of(record) if action.id in self._history.records]
        if not actions:
            return Divergence(f"{why}; {ACCEPT}")
        return Divergence(why, conflict=self._history.conflict(Situation.LEFT_OUT, actions))

    def excused(self, step: str) -> Iterator[Record]:
        """Yield the actions that a key or an operator has let this step's function leave out. "" is the handler."""
        for record in list(self._matcher.unused):
            if record.group.scope != step or record.is_excused or self._matcher.is_spare(record):
                continue
            yield from (action for action in self._unskipped_actions_of(record) if not action.is_optional)


def _is_same_call(new: Operation, finished: Record) -> bool:
    """Whether two actions have the same name and input, whatever their keys."""
    has_same_name = (new.group.type, new.group.target) == (finished.group.type, finished.group.target)
    # A function can reach a loop's item in ways that its input does not show, as `lambda: pay(row)` and `row.pay` do.
    # Such data counts only in a loop, since it may also be the state of a client, which the first call has changed.
    reached = (new.surroundings, new.fields, new.words)
    reaches_other_data = reached != (finished.surroundings, finished.fields, finished.words)
    is_for_other_item = reaches_other_data and new.item != finished.item
    return has_same_name and new.input == finished.input and not is_for_other_item


def _is_due_before(owed: Record, action: Operation) -> bool:
    """Whether the owed record lies before this new action on the handler's path."""
    if owed.is_provisional:
        # What followed a released error comes after the work that now succeeds, unless it handled that error.
        return owed.handles_error and not action.handles_error
    # A handler that fails before it comes to the owed record may still post "Sorry".
    reports_an_error = action.group.type == POST and action.handles_error
    return not reports_an_error
