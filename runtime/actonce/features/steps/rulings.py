"""`actonce dead retry --same` and `--unrelated`: turns what an operator has typed into rulings on pairs of actions.

A key answers for one pair: that finished action, and the new one at which the task has stopped. The name of a sink, an
effect or a kind answers for all its finished actions.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, NamedTuple

from actonce.core.errors import PayloadInvalid, WrongState
from actonce.features.replay.conflicts import Ruling, Situation, may_stand_for
from actonce.features.replay.history import History
from actonce.features.replay.recorded import moment_of
from actonce.features.replay.records import Group
from actonce_crdt import unpack_value

NAMES_SHOWN = 20


class Stop(NamedTuple):
    """A `Conflict` as a note holds it, in this order. The fields of the new action are empty if there is none."""

    situation: str
    earlier: list[str]
    new_type: str = ""
    new_target: str = ""
    new_place: str = ""
    new_input: Any = None


def current_stop(history: History) -> Stop | None:
    """Return the conflict over which the task has stopped, unless it has been retried or has gone on since."""
    note = history.latest_stop
    if note is None or note.base_epoch <= history.reopened:
        return None
    if any(record.ran > moment_of(note) for record in history.records.values()):
        return None
    return Stop(*unpack_value(note.result)[: len(Stop._fields)])


def plan_rulings(
    history: History, *, same: Sequence[str], unrelated: Sequence[str], ignores_unknown: bool
) -> list[tuple[str, Ruling]]:
    """Return each ruling with the key of its finished action.

    Args:
        ignores_unknown: the command is for many tasks, so this one need not have each action that it names.

    Raises:
        WrongState: the task has no such finished action, or that cannot stand for the new one.
        PayloadInvalid: the two flags name the same action.
    """
    finished: dict[str, list[Group]] = {}  # by key; one that stands in for another call goes by both their names
    for record in history.finished_actions():
        finished.setdefault(history.key_of(record), []).append(record.group)
    for name in () if ignores_unknown else (*same, *unrelated):
        if not _keys_named(finished, [name]):
            raise WrongState(f"task {history.task!r} has no finished action {name!r}; it has: {some([*finished])}")
    same_keys = _keys_named(finished, same)
    unrelated_keys = _keys_named(finished, unrelated)
    if both := [key for key in same_keys if key in unrelated_keys]:
        raise PayloadInvalid(f"{both[0]!r} cannot be both the same as the new action and unrelated to it")

    stop = current_stop(history)
    if stop is None or stop.situation != Situation.NEW_ACTION:
        stop = Stop(Situation.NEW_ACTION, earlier=[])
    rulings = []
    for key in unrelated_keys:
        is_for_pair = key in stop.earlier and not any(group.target in unrelated for group in finished[key])
        rulings.append((key, Ruling(is_same=False, place=stop.new_place if is_for_pair else "")))
    # Only one finished action can stand for the new one that was shown. The others wait for their own counterparts.
    shown = next((key for key in stop.earlier if key in same_keys), None)
    if shown is not None and not may_stand_for(finished[shown][0].type, stop.new_type):
        raise WrongState(
            f"the {finished[shown][0]} cannot stand for a new {stop.new_type}, since they return different things: "
            "keep the old call for this task with ctx.patched"
        )
    for key in same_keys:
        place = stop.new_place if key == shown else ""
        rulings.append((key, Ruling(is_same=True, place=place, target=stop.new_target)))
    return rulings


def _keys_named(finished: dict[str, list[Group]], names: Sequence[str]) -> list[str]:
    """Return the keys that are given themselves, or by their sink, effect or kind."""
    given = set(names)
    return [key for key, groups in finished.items() if key in given or any(group.target in given for group in groups)]


def some(names: Sequence[str]) -> str:
    """List the first few of these names for an error."""
    more = f" and {len(names) - NAMES_SHOWN} more" if len(names) > NAMES_SHOWN else ""
    return ", ".join(map(repr, names[:NAMES_SHOWN])) + more if names else "none"
