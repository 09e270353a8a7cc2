"""Turns the options `--same` and `--unrelated` of `actonce dead retry` into rulings on pairs of actions.

Suppose that a task has charged a customer, and after a fix of its code comes to a charge that matches no record. Only a
person can tell whether that is the same charge. So the task fails with `StepsChanged`, and stores a *stop*, which names
the new action and the finished ones that the run has not reached. An *action* is a post, an effect or a child.

The operator's answer is a *ruling*. With `--same`, the finished action stands for the new one, and nothing is sent.
With `--unrelated`, the new one goes out. `features/replay/repairs.py` applies the rulings.

The key of a finished action answers for one pair: that action, and the new one of the stop. The name of a sink, an
effect or a kind answers for all its finished actions. `rewinds.py` calls `plan_rulings`, and writes the result.
"""

from __future__ import annotations

from collections.abc import Container, Sequence
from typing import Any, NamedTuple

from actonce.core.errors import PayloadInvalid, WrongState
from actonce.features.replay.conflicts import Ruling, Situation
from actonce.features.replay.history import History
from actonce.features.replay.recorded import moment_of
from actonce.features.replay.records import Record
from actonce.features.replay.stand_ins import objection
from actonce_crdt import unpack_value

NAMES_SHOWN = 20


class Stop(NamedTuple):
    """A `Conflict` as a note holds it, in this order. The fields of the new action are empty if there is none."""

    situation: str
    earlier: list[str]
    """The keys of the finished actions, the most similar first."""
    new_type: str = ""
    new_target: str = ""
    new_place: str = ""
    """Identifies the new action from run to run: see `Operation.place`."""
    new_digest: bytes = b""
    new_input: Any = None


def current_stop(history: History) -> Stop | None:
    """Return the conflict over which the task has stopped, unless it has been retried or has gone on since."""
    note = history.latest_stop
    if note is None:
        return None
    is_retried = note.base_epoch <= history.reopened  # in such a note, `base_epoch` is the epoch of its writer
    if is_retried or any(record.ran > moment_of(note) for record in history.records.values()):
        return None
    return Stop(*unpack_value(note.result)[: len(Stop._fields)])  # a later release may append fields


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
    # The records by key. An action that stands in for another call has the records of both.
    finished: dict[str, list[Record]] = {}
    for record in history.finished_actions():
        finished.setdefault(history.key_of(record), []).append(record)
    required_names = () if ignores_unknown else (*same, *unrelated)
    for name in required_names:
        if not _keys_named(finished, [name]):
            raise WrongState(f"task {history.task!r} has no finished action {name!r}; it has: {some([*finished])}")
    same_keys = _keys_named(finished, same)
    unrelated_keys = _keys_named(finished, unrelated)
    if both := sorted(same_keys.keys() & unrelated_keys):
        raise PayloadInvalid(f"{both[0]!r} cannot be both the same as the new action and unrelated to it")

    stop = current_stop(history)
    rulings = [] if stop is None else _standing_rulings(history, without=same_keys | unrelated_keys)
    if stop is None or stop.situation != Situation.NEW_ACTION:
        stop = Stop(Situation.NEW_ACTION, earlier=[])  # no new action was shown, so no ruling is for a pair
    for key, is_by_name in unrelated_keys.items():
        if key in stop.earlier and not is_by_name:
            rulings.append((key, _ruling_on_pair(history, key, stop, is_same=False)))
        else:
            rulings.append((key, Ruling(is_same=False)))
    # Only one finished action can stand for the new one that was shown. The others wait for their own counterparts.
    shown = next((key for key in stop.earlier if key in same_keys), None)
    if shown is not None:
        if why := objection(history, finished[shown][0], stop.new_type, stop.new_target):
            raise WrongState(why)
        rulings.append((shown, _ruling_on_pair(history, shown, stop, is_same=True)))
    for key, is_by_name in same_keys.items():
        if is_by_name or key != shown:
            rulings.append((key, Ruling(is_same=True, target=stop.new_target)))
    return rulings


def _ruling_on_pair(history: History, key: str, stop: Stop, *, is_same: bool) -> Ruling:
    """Return the ruling on the finished action with this key and the stop's new action.

    It holds only for the input that was shown. But if an earlier ruling was for other input at the same place, that
    input differs in every run, as when it holds the time. The ruling then goes by the place alone.
    """
    earlier = history.rulings.get(key, {}).get(stop.new_place)
    input_varies = earlier is not None and earlier.input != stop.new_digest
    return Ruling(is_same, stop.new_place, stop.new_target, None if input_varies else stop.new_digest)


def _standing_rulings(history: History, *, without: Container[str]) -> list[tuple[str, Ruling]]:
    """Return the rulings by name that the last retry has given. They last while one stop follows another.

    Otherwise an operator who answers the second stop would have to repeat the answer to the first.
    """
    any_place = ""
    return [
        (key, by_place[any_place])
        for key, by_place in history.rulings.items()
        if any_place in by_place and key not in without
    ]


def _keys_named(finished: dict[str, list[Record]], names: Sequence[str]) -> dict[str, bool]:
    """Return the keys of the actions that are named, each with whether that is by its sink, effect or kind."""
    given = set(names)
    by_name = {key: any(record.group.target in given for record in records) for key, records in finished.items()}
    return {key: is_by_name for key, is_by_name in by_name.items() if is_by_name or key in given}


def some(names: Sequence[str]) -> str:
    """List the first few of these names for an error."""
    more = f" and {len(names) - NAMES_SHOWN} more" if len(names) > NAMES_SHOWN else ""
    return ", ".join(map(repr, names[:NAMES_SHOWN])) + more if names else "none"
