"""Finds the *actions* (posts, effects and children) that an earlier run has made and a successful one left out. Pure.

Suppose that a first attempt fails and posts "Sorry", and that the retry succeeds and posts no such thing. That is
harmless, but a refund that the retry leaves out looks just the same. So each omission is reported to the operator, and
none fails the task. `features/steps/attempt.py` makes the reports.

A record is *unused* if no call of this run has taken it. The *scope* of a call is the step whose function makes it.
"""

from __future__ import annotations

from collections.abc import Iterator

from actonce.features.replay.history import History
from actonce.features.replay.matching import Matcher
from actonce.features.replay.records import ACTIONS, STEP, Record

OMISSIONS_MAX = 20
"""How many are reported for one handler or step."""
CHANGED_KEY = (
    "If the two are one action, its key has changed in the replay, as a model's call id does: "
    "take the key from the payload or from a finished step"
)


def omissions(history: History, matcher: Matcher, scope: str, skipped: set[str]) -> Iterator[Record]:
    """Yield the recorded actions that a step's function, or the handler, has returned without.

    Args:
        scope: the label of the step, or "" for the handler.
        skipped: the finished nodes, calls and agent runs that a framework's adapter has gone past.
    """
    made_again = matcher.ids_in(scope)
    for record in list(matcher.unused):
        if record.group.scope != scope or record.id in made_again or not record.has_acted:
            continue
        if record.is_excused or _is_accounted_for(record, matcher, skipped):
            continue
        if record.group.type in ACTIONS:
            yield record
        elif record.group.type == STEP:  # with the step, the run has left out the actions inside it
            for inner in history.records.values():
                is_its_action = inner.group.scope == record.id and inner.group.type in ACTIONS
                if is_its_action and not matcher.has_used_input_of(inner):
                    yield inner


def _is_accounted_for(record: Record, matcher: Matcher, skipped: set[str]) -> bool:
    """Whether it is normal that the run has not come to the record.

    A framework may resume behind it. Or it is a further round of a *heartbeat*, a loop that lasts as long as other
    work, for which a replay has no time.
    """
    debt = record.debt
    # A framework's adapter records a `debt` with the work around a call: `run` is the call of the framework's agent,
    # and `within` has its nodes or tool calls. It has `slots` only if the adapter has made up the call's key.
    if debt is not None and debt.within:
        if not debt.slots and call_of(record) not in matcher.new_actions:
            return True  # the action has its own key, and its node may have finished under another id
        return not skipped.isdisjoint((debt.run, *debt.within))
    # A spare record ran beside other work, and this run has made its call too. It looks like a heartbeat if it came
    # after a sleep, or if its input is that of another round.
    is_heartbeat = matcher.is_spare(record) and (record.follows_pause or matcher.has_used_input_of(record))
    return record.is_skippable or (is_heartbeat and debt is None)


def describe_omission(record: Record, history: History, matcher: Matcher) -> str:
    """Return the line for the operator. It names a new action that differs only in its key, or in that of its step."""
    text = f"an earlier run has made the {record.group} ({record.id}), and the successful run has left it out"
    step = history.records.get(record.group.scope)
    is_in_unused_keyed_step = step is not None and step.has_key and step in matcher.unused
    new_id = matcher.new_actions.get(call_of(record), record.id)
    if (record.has_key or is_in_unused_keyed_step) and new_id != record.id:
        return f"{text}, but has made the same call under another key ({new_id}). {CHANGED_KEY}"
    return text


def call_of(action: Record) -> tuple[object, ...]:
    """Return a value that is equal for actions that do the same, whatever their keys."""
    return action.group.type, action.group.target, action.input, action.surroundings
