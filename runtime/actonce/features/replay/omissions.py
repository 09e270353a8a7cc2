"""Finds the posts, effects and children that an earlier run has made, and a successful one has left out. Pure.

A refund that a retry leaves out looks like an apology, so each is reported, and none stops the task.
"""

from __future__ import annotations

from collections.abc import Iterator

from actonce.features.replay.history import History
from actonce.features.replay.matching import Matcher
from actonce.features.replay.records import ACTIONS, STEP, Record

OMISSIONS_MAX = 20
"""How many are reported for one handler or step."""
CHANGED_KEY = (
    "If the two are one action, its key has changed in the rerun, as a model's call id does: "
    "take the key from the payload or from a finished step"
)


def omissions(history: History, matcher: Matcher, scope: str, skipped: set[str]) -> Iterator[Record]:
    """Yield the actions that the step with this label has returned without; for "", the handler."""
    made_again = matcher.ids_in(scope)
    for record in list(matcher.unused):
        if record.group.scope != scope or record.id in made_again or not record.has_acted:
            continue
        if record.is_excused or _is_accounted_for(record, matcher, skipped):
            continue
        if record.group.type in ACTIONS:
            yield record
        elif record.group.type == STEP:
            within = (one for one in history.records.values() if one.group.scope == record.id)
            yield from (one for one in within if one.group.type in ACTIONS and not matcher.has_used_input_of(one))


def _is_accounted_for(record: Record, matcher: Matcher, skipped: set[str]) -> bool:
    """Whether a framework resumes behind the record, or it is a heartbeat's round for which a replay has no time."""
    if record.debt is not None and record.debt.within:
        if not record.debt.slots and call_of(record) not in matcher.new_actions:
            return True  # it has its own key, and its node may have finished under another id
        return not skipped.isdisjoint((record.debt.run, *record.debt.within))
    is_heartbeat = matcher.is_spare(record) and (record.follows_pause or matcher.has_used_input_of(record))
    return record.is_skippable or (is_heartbeat and record.debt is None)


def describe_omission(record: Record, history: History, matcher: Matcher) -> str:
    """Return the line for the operator. It names a new action that differs only in its key, or in that of its step."""
    text = f"an earlier run has made the {record.group} ({record.id}), and the successful run has left it out"
    step = history.records.get(record.group.scope)
    has_key = record.has_key or (step is not None and step.has_key and step in matcher.unused)
    again = matcher.new_actions.get(call_of(record), record.id)
    if has_key and again != record.id:
        return f"{text}, but has made the same call under another key ({again}). {CHANGED_KEY}"
    return text


def call_of(action: Record) -> tuple[object, ...]:
    """Return what an action does, whatever its key."""
    return action.group.type, action.group.target, action.input, action.surroundings
