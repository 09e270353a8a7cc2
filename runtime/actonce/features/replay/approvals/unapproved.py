"""What a rerun would show in a question, and the person has not seen, where it is too late to ask again. Pure.

The run goes on, and stops before a new action that may rely on it.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from actonce.features.replay.contents import figures_in, readings_of, without_scale
from actonce.features.replay.operations import Divergence, Operation

UNIT_SHIFTS = (0, 2, -2, 3, -3)
"""By how many places another unit moves a decimal point: euros and cents, or kilograms and grams."""


@dataclass(frozen=True, slots=True)
class Unseen:
    """A difference between an approval as it was asked and as this run would ask it."""

    wait: Operation
    post: Operation | None
    """None for an event."""
    why: str
    figures: list[str] | None
    """The new ones. None in an exact agent, which does not guess what an action relies on."""


class Unapproved:
    """The differences that one run has gone past."""

    def __init__(self) -> None:
        self._granted: list[Unseen] = []
        self._not_granted: list[Unseen] = []
        """They count from the next yes on, which may answer their question after a reminder."""

    def __iter__(self) -> Iterator[Unseen]:
        return (one for one in (*self._granted, *self._not_granted) if one.figures != [])

    def asked(self, wait: Operation, posts: list[Operation]) -> None:
        """The run has come to an approval. The next round of a loop is judged by its own question."""
        self._granted = [one for one in self._granted if one.figures is not None or not _is_in_loop(one, wait, posts)]
        self._not_granted = [one for one in self._not_granted if not _is_replaced(one, wait, posts)]

    def not_granted(self, unseen: list[Unseen]) -> None:
        """An approval has timed out, or has got a no."""
        self._not_granted += unseen

    def granted(self, unseen: list[Unseen], seen: list[object]) -> None:
        """An approval has got a yes, from a person who has seen these values."""
        self._granted += [*self._not_granted, *unseen]
        self._not_granted = []
        amounts = set(map(without_scale, _numbers(seen)))
        self._granted = [_without(one, amounts) for one in self._granted]

    def check(self, action: Operation) -> None:
        """Raise `Divergence` if this new action may rely on a difference. A post to the question's sink does not."""
        for one in self._granted:
            is_elsewhere = one.post is None or action.group[:2] != one.post.group[:2]
            if is_elsewhere and (one.figures is None or _holds(action, one.figures)):
                raise Divergence(f"the {action.group} may rely on what nobody has approved. {one.why}")


def _holds(action: Operation, figures: list[str]) -> bool:
    """Whether the action has one of these numbers, in any unit."""
    unseen = {reading for one in _numbers(figures) for reading in readings_of(one, UNIT_SHIFTS)}
    return any(unseen & readings_of(one) for one in _numbers(action.values))


def _numbers(values: Iterable[object]) -> list[str]:
    return [one for one in figures_in(values) if any(map(str.isdigit, one))]


def _without(unseen: Unseen, seen: set[str]) -> Unseen:
    left = unseen.figures and [one for one in unseen.figures if without_scale(one) not in seen]
    return Unseen(unseen.wait, unseen.post, unseen.why, left)


def _is_in_loop(unseen: Unseen, wait: Operation, posts: list[Operation]) -> bool:
    """Whether the same statements ask a later question."""
    post = unseen.post
    return wait.has_statement_of(unseen.wait) and (post is None or any(one.has_statement_of(post) for one in posts))


def _is_replaced(unseen: Unseen, wait: Operation, posts: list[Operation]) -> bool:
    """Whether a later question repeats an unanswered one, or is about the next item, and so is no mere reminder."""
    is_repeated = (
        wait.shown == unseen.wait.shown if unseen.post is None else any(one.has_input_of(unseen.post) for one in posts)
    )
    is_next_item = wait.item != unseen.wait.item or wait.group != unseen.wait.group
    return unseen.figures is None and (is_repeated or (is_next_item and _is_in_loop(unseen, wait, posts)))
