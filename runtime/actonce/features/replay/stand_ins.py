"""Carries out `actonce dead retry --same`: finds the finished action that stands in for a new one. Pure.

Suppose that a fix has renamed the effect "pay" to "charge", after a task had paid. With `--same`, the operator *rules*
that the two are one action. The new call then gets the key and the outcome of the finished one, and sends nothing.

An *action* is a post, an effect or a child, and is *finished* if it has happened or may have. A ruling is either about
the one new action that the operator was shown, which it knows by its `place`, or about all the actions of a name.
The place is a digest of the action's target and of what it follows, and the *target* is its sink, name or kind.

`repairs.py` asks for the candidates when a new action is about to go out.
"""

from __future__ import annotations

import shlex
from collections import defaultdict
from collections.abc import Iterator

from actonce.features.replay.conflicts import Ruling
from actonce.features.replay.history import History
from actonce.features.replay.operations import Operation
from actonce.features.replay.records import CHILD, EFFECT, Record

KEEP_OLD_CALL = "to send nothing twice, roll back or keep the old call with ctx.patched"


class StandIns:
    """An index of the finished actions that an operator has ruled the same as a new one. A loop may have thousands."""

    def __init__(self, history: History) -> None:
        self._history = history
        self._by_place: dict[str, list[tuple[Record, Ruling]]] = defaultdict(list)
        """The actions whose ruling is about one new action, by the place of that."""
        self._by_input: dict[bytes, list[Record]] = defaultdict(list)
        """The actions whose ruling is about a name, by their input."""
        self._by_item: dict[tuple[bytes, str, str], list[Record]] = defaultdict(list)
        """The same actions by loop item, branch, and the target that their new counterpart may have."""
        for action in history.finished_actions():
            for ruling in history.rulings_on(action):
                if ruling.is_same and ruling.place:
                    self._by_place[ruling.place].append((action, ruling))
                elif ruling.is_same:
                    self._by_input[action.input].append(action)
                    for target in {action.group.target, ruling.target}:
                        self._by_item[action.item, action.position.branch, target].append(action)

    def candidates(self, new: Operation) -> Iterator[Record]:
        """Yield the finished actions that the operator may mean for this new one, the best first.

        An operator who rules on a name has not seen each new action. So such a ruling covers one only if that has equal
        input, or serves the same item through a target that the operator knows. It uses each finished action only once.
        """
        history = self._history
        ruled_for_it = [action for action, ruling in self._by_place.get(new.place, ()) if ruling.is_about(new)]
        with_equal_input = self._by_input.get(new.input, []) if new.input else []
        for_same_item = self._by_item.get((new.item, new.position.branch, new.group.target), [])
        for action in (*ruled_for_it, *with_equal_input, *for_same_item):
            is_free = action in ruled_for_it or not history.stands_for(action)
            if is_free and not objection(history, action, new.group.type, new.group.target):
                yield action


def objection(history: History, finished: Record, new_type: str, new_target: str) -> str:
    """Say why a finished action cannot stand in place of a new one, and what to do instead. Returns "" if it can."""
    if (finished.group.type == CHILD) != (new_type == CHILD):
        why = f"the {finished.group} cannot stand for a new {new_type}, since they return different things"
        return f"{why}: {KEEP_OLD_CALL}"
    if any(scope.group.type == EFFECT for scope in history.scopes_of(finished)):
        why = f"the {finished.group} cannot stand for another side effect, since it is part of an effect"
        return f"{why}: {KEEP_OLD_CALL}"
    key = history.key_of(finished)
    is_in_doubt = finished.group.type != CHILD and key not in history.answered
    if is_in_doubt and (finished.group.type, finished.group.target) != (new_type, new_target):
        resolve = f"`actonce doubts resolve {shlex.quote(key)} --posted`, or --skip if it has not happened"
        return f"the {finished.group} is in doubt, and the new side effect cannot resolve it: first run {resolve}"
    return ""
