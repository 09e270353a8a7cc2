"""Turns the options `--same` and `--unrelated` of `actonce dead retry` into rulings on finished actions.

Suppose that a task has charged a customer, and after a fix of its code comes to a charge that matches no record. Only a
person can tell whether that is the same charge. So the task fails with `StepsChanged`, and stores a *stop*, which names
the new action and the finished ones that the run has not reached. An *action* is a post, an effect or a child.

The operator's answer is a *ruling*. With `--same`, the finished action stands for the new one, and nothing is sent.
With `--unrelated`, the new one goes out. `rewinds.py` writes the rulings, and `features/replay/repairs.py` applies
them. Each is on one finished action, and is of one of two kinds:

- A *pair ruling* is about the new action that the stop has shown, and holds that action's `place`.
- A *general ruling* has no place, and is about new actions that the operator has not seen. With `--unrelated` it covers
  them all. With `--same` it covers only one with equal input or for the same loop item (`replay/stand_ins.py`).

An option gives either the *key* of a finished action, such as `invoice/1/pay#0`, or the *name* of a sink, an effect or
a kind, such as `pay`, which selects all its finished actions. Each selected action gets these rulings:

    Option       Given  If the stop lists it beside a new action  Otherwise
    --unrelated  key    pair                                      general
    --unrelated  name   general                                   general
    --same       key    pair                                      general
    --same       name   pair and general                          general

"Otherwise" includes a task without a stop, and a stop over other input or an action that was left out. With `--same`,
it also includes all but the first selected action in the stop's list, since only one can stand for the new action.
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
    is_retried = note.base_epoch <= history.reopened  # see `History.precedes_retry`
    if is_retried or any(record.ran > moment_of(note) for record in history.records.values()):
        return None
    return Stop(*unpack_value(note.result)[: len(Stop._fields)])  # a later release may append fields


def plan_rulings(
    history: History, *, same: Sequence[str], unrelated: Sequence[str], ignores_unknown: bool
) -> list[tuple[str, Ruling]]:
    """Return each ruling with the key of its finished action, as the table at the top of this module says.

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
            raise WrongState(f"task {history.task!r} has no finished side effect {name!r}; it has: {some([*finished])}")
    same_keys = _keys_named(finished, same)
    unrelated_keys = _keys_named(finished, unrelated)
    if both := sorted(same_keys.keys() & unrelated_keys):
        raise PayloadInvalid(f"{both[0]!r} cannot be both the same as the new side effect and unrelated to it")

    stop = current_stop(history)
    rulings = [] if stop is None else _last_general_rulings(history, without=same_keys | unrelated_keys)
    if stop is None or stop.situation != Situation.NEW_ACTION:
        # There is no new action to pair with. This stop lists nothing, so every ruling below is a general one.
        stop = Stop(Situation.NEW_ACTION, earlier=[])
    for key, is_by_name in unrelated_keys.items():
        if key in stop.earlier and not is_by_name:
            rulings.append((key, _ruling_on_pair(history, key, stop, is_same=False)))
        else:
            rulings.append((key, Ruling(is_same=False)))
    # The most similar of the selected actions stands for the new one. It needs a pair ruling even if it was selected by
    # name, since a general one does not cover a new action that has other input and serves another item.
    paired_key = next((key for key in stop.earlier if key in same_keys), None)
    if paired_key is not None:
        if why := objection(history, finished[paired_key][0], stop.new_type, stop.new_target):
            raise WrongState(why)
        rulings.append((paired_key, _ruling_on_pair(history, paired_key, stop, is_same=True)))
    # A name gives the paired action a general ruling too. That still finds its counterpart if the pair ruling does not,
    # as when the new action's input holds the time.
    for key, is_by_name in same_keys.items():
        if is_by_name or key != paired_key:
            rulings.append((key, Ruling(is_same=True, target=stop.new_target)))
    return rulings


def _ruling_on_pair(history: History, key: str, stop: Stop, *, is_same: bool) -> Ruling:
    """Return the pair ruling on the finished action with this key and the stop's new action.

    It holds only for the input that was shown. But if an earlier ruling was for other input at the same place, that
    input differs in every run, as when it holds the time. The ruling then goes by the place alone.
    """
    previous = history.rulings.get(key, {}).get(stop.new_place)
    input_varies = previous is not None and previous.input != stop.new_digest
    return Ruling(is_same, stop.new_place, stop.new_target, None if input_varies else stop.new_digest)


def _last_general_rulings(history: History, *, without: Container[str]) -> list[tuple[str, Ruling]]:
    """Return the general rulings of the last retry, except those on the keys in `without`.

    A general ruling ends with its retry (`History._add_ruling`). If that retry has led to another stop, it is written
    again. Otherwise an operator who answers the second stop would have to repeat the answer to the first.
    """
    no_place = ""
    return [
        (key, by_place[no_place])
        for key, by_place in history.rulings.items()
        if no_place in by_place and key not in without
    ]


def _keys_named(finished: dict[str, list[Record]], names: Sequence[str]) -> dict[str, bool]:
    """Return the keys of the actions that these keys and names select, each with whether a name has selected it."""
    given = set(names)
    by_name = {key: any(record.group.target in given for record in records) for key, records in finished.items()}
    return {key: is_by_name for key, is_by_name in by_name.items() if is_by_name or key in given}


def some(names: Sequence[str]) -> str:
    """List the first few of these names for an error."""
    more = f" and {len(names) - NAMES_SHOWN} more" if len(names) > NAMES_SHOWN else ""
    return ", ".join(map(repr, names[:NAMES_SHOWN])) + more if names else "none"
