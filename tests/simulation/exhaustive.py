"""The breadth-first search that all exhaustive models share.

A model supplies its first state, the moves from each state, and a check. States must be hashable. The search visits
them in the order of their distance from the first, so a counterexample is as short as possible.
"""

from collections import deque
from dataclasses import dataclass


@dataclass
class Search:
    """What a search has found."""

    parents: dict
    """Each state that was found -> the state before it and the label of the move, or None for the first state."""
    missed_goals: dict
    """The goals that no visited state meets."""
    violation: str | None = None
    """What is wrong with the first bad state. The search ends there."""
    steps: tuple = ()
    """The labels of the moves that lead to that state."""

    @property
    def states(self):
        return len(self.parents)

    def steps_to(self, state):
        """Return the labels of a shortest sequence of moves that leads to this state."""
        labels = []
        while (parent := self.parents[state]) is not None:
            state, label = parent
            labels.append(label)
        return tuple(reversed(labels))

    def __str__(self):
        if self.violation is not None:
            steps = (f"\n    {number}. {label}" for number, label in enumerate(self.steps, start=1))
            return f"FAILS after {self.states:,} states: {self.violation}{''.join(steps)}"
        missed = (f"\n    never reached: {goal}" for goal in self.missed_goals)
        return f"holds in {self.states:,} states{''.join(missed)}"


def search(start, moves, violation, *, goals=(), states_max=None):
    """Visit every state that can be reached from `start`, until one is bad.

    Args:
        moves: given a state, yields a label and the next state for each possible move.
        violation: given a state, says what is wrong with it, or returns a false value.
        goals: descriptions of good states, each with a predicate. A model in which nothing happens breaks no rule, so
            its test also checks that no goal was missed.
        states_max: the search fails if it finds more states than this.
    """
    found = Search(parents={start: None}, missed_goals=dict(goals))
    queue = deque([start])
    while queue:
        state = queue.popleft()
        if wrong := violation(state):
            found.violation = wrong
            found.steps = found.steps_to(state)
            break
        for goal, is_met in list(found.missed_goals.items()):
            if is_met(state):
                del found.missed_goals[goal]
        for label, after in moves(state):
            if after not in found.parents:
                found.parents[after] = (state, label)
                queue.append(after)
        assert states_max is None or found.states <= states_max, "the model has grown too large for a test"
    return found
