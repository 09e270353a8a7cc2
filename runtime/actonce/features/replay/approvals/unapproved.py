"""Keeps a replay from acting on what nobody has approved, where it is too late to ask again. Pure.

Suppose that a handler posts "Each night costs 500", then posts "Book?", and gets a yes. A deploy has raised the price
to 950 meanwhile. The first post cannot be sent again, so the figure 950 stays *unseen*: this run would show it, but the
person has not seen it. The run goes on, since it may never use that price. **It fails with `StepsChanged` before a new
effect, post or child that may rely on something unseen.**

In the default mode, that is one which holds an unseen number. In an agent with `replay="exact"`, it is any.
`questions.py` finds the differences, and calls `Unapproved.check` before each such *action*.

A *figure* is a word with a digit, a sign, or a currency or percent symbol. A *guess* is a rule that can be wrong, and
`docs/internals/replay.md` lists all guesses by name.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from actonce.features.replay.contents import figures_in, readings_of, without_scale
from actonce.features.replay.operations import Divergence, Operation
from actonce.features.replay.records import Record

UNIT_SHIFTS = (0, 2, -2, 3, -3)
"""By how many places another unit moves a decimal point: euros and cents, or kilograms and grams."""


@dataclass(frozen=True, slots=True)
class Unseen:
    """A difference between an approval as it was asked and as this run would ask it."""

    wait: Operation
    post: Operation | None
    """The post that differs. None if the question is an approval event or a chat's text."""
    why: str
    figures: list[str] | None
    """The figures that only this run would show. None in an exact agent, where any action may rely on the change."""


class Unapproved:
    """The differences that one run has gone past."""

    def __init__(self) -> None:
        self._granted: list[Unseen] = []
        """The differences that a yes has followed. `check` judges by these."""
        self._not_granted: list[Unseen] = []
        """Those of approvals without a yes. They count from the next yes on, which may follow a mere reminder.

        If "Book for 500?" times out and "Still there?" gets a yes, that yes is for the price that was sent.
        """

    def __iter__(self) -> Iterator[Unseen]:
        """Yield the differences on which an action could still rely."""
        return (unseen for unseen in (*self._granted, *self._not_granted) if unseen.figures != [])

    def asked(self, wait: Operation, posts: list[Operation]) -> None:
        """Note that the run has come to an approval, and forget the differences that its question supersedes.

        The next round of a loop is judged by its own question. That concerns only differences without figures, since
        `granted` drops a figure once the person has seen it.
        """
        self._granted = [
            unseen for unseen in self._granted if unseen.figures is not None or not _is_in_loop(unseen, wait, posts)
        ]
        self._not_granted = [unseen for unseen in self._not_granted if not _is_replaced(unseen, wait, posts)]

    def not_granted(self, unseen: list[Unseen]) -> None:
        """Note that an approval with these differences has timed out, or has got a no."""
        self._not_granted += unseen

    def granted(self, unseen: list[Unseen], seen: list[object]) -> None:
        """Note that an approval with these differences has got a yes, from a person who has seen the values `seen`."""
        self._granted += [*self._not_granted, *unseen]
        self._not_granted = []
        seen_amounts = set(map(without_scale, _numbers(seen)))
        self._granted = [_without(difference, seen_amounts) for difference in self._granted]

    def check(self, action: Operation) -> None:
        """Raise `Divergence` if this new action may rely on a difference. A post to the question's sink does not."""
        for unseen in self._granted:
            if unseen.post is not None and goes_to_same_sink(action, unseen.post):
                continue
            if unseen.figures is None or _holds(action, unseen.figures):
                raise Divergence(f"the {action.group} may rely on what nobody has approved. {unseen.why}")


def goes_to_same_sink(action: Record, post: Record) -> bool:
    """Whether an action is a post to the same sink as this post, whether or not either is inside a step."""
    return (action.group.type, action.group.target) == (post.group.type, post.group.target)


def _holds(action: Operation, figures: list[str]) -> bool:
    """Whether the input of an action has one of these numbers, in any unit.

    This makes the guess `action_relies_on_its_numbers`: an action is taken to rely on a number only if it holds that
    number, as it is or moved by one of the `UNIT_SHIFTS`. So a charge of twice the price is not noticed.
    """
    unseen = {reading for number in _numbers(figures) for reading in readings_of(number, UNIT_SHIFTS)}
    return any(unseen & readings_of(number) for number in _numbers(action.values))


def _numbers(values: Iterable[object]) -> list[str]:
    """Return the figures in these values, without signs and symbols."""
    return [figure for figure in figures_in(values) if any(map(str.isdigit, figure))]


def _without(unseen: Unseen, seen_amounts: set[str]) -> Unseen:
    """Return a difference without the figures that the person has now seen."""
    if unseen.figures is None:
        return unseen
    still_unseen = [figure for figure in unseen.figures if without_scale(figure) not in seen_amounts]
    return Unseen(unseen.wait, unseen.post, unseen.why, still_unseen)


def _is_in_loop(unseen: Unseen, wait: Operation, posts: list[Operation]) -> bool:
    """Whether this wait and these posts come from the same statements as the question with the difference."""
    if not wait.has_statement_of(unseen.wait):
        return False
    return unseen.post is None or any(post.has_statement_of(unseen.post) for post in posts)


def _is_replaced(unseen: Unseen, wait: Operation, posts: list[Operation]) -> bool:
    """Whether a later question repeats an unanswered one, or is about the next item, and so is no mere reminder."""
    if unseen.figures is not None:
        return False
    if unseen.post is None:
        is_repeated = wait.shown == unseen.wait.shown
    else:
        is_repeated = any(post.has_input_of(unseen.post) for post in posts)
    is_next_item = wait.item != unseen.wait.item or wait.group != unseen.wait.group
    return is_repeated or (is_next_item and _is_in_loop(unseen, wait, posts))
