"""What a turn has done besides answering, read from its entries. Pure."""

from __future__ import annotations

import math
from dataclasses import dataclass

from actonce.features.chats.usage import Usage, usage_between
from actonce.features.replay.spawns import is_spawn
from actonce.features.waits.questions import Question, notes_in
from actonce_crdt import Note, State, Step, read_note


@dataclass(frozen=True, slots=True, kw_only=True)
class Activity:
    """An action is an effect, a post, a child task or a change to a schedule."""

    has_acted: bool
    has_acted_unasked: bool
    """Before its first question."""
    usage: Usage


def read_activity(view: State, task: str, after: int) -> Activity:
    """The usage is that since the question with the number `after`."""
    steps = view.steps_of(task)
    asked = [(step.stamp, question.number) for step in steps for _, question in notes_in([step], Question)]
    actions = [step.stamp for step in steps if is_action(step)]
    actions += [intent.stamp for key in view.effects_of(task) if (intent := view.effects[key].intent) is not None]
    first_asked = min(asked)[0] if asked else math.inf
    return Activity(
        has_acted=bool(actions),
        has_acted_unasked=any(stamp < first_asked for stamp in actions),
        usage=usage_between(steps, after),
    )


def is_action(step: Step) -> bool:
    """Whether this entry stands for a child task or a change to a schedule."""
    return is_spawn(step) or read_note(step)[0] is Note.SCHEDULED
