"""Draws incidents, and judges what their users saw. It imports nothing of the runtime.

Alerts are the turns of one conversation. Each goes to the open incident, which races `ctx.next_message` against a
signal and a sleep, or else it opens the next. An incident ends by that signal, by a quiet time, or by its deadline.
Its result lists its alerts, or else its failure hook posts them.
"""

import random
from collections import Counter
from dataclasses import dataclass

from tests.simulation.search.evidence import CANCELLED, Difference

GAVE_UP = "gave-up"
OUTLIVED = "outlived"
OVERTIME_S = 3.0
"""An incident that still runs this long after its deadline returns `OUTLIVED`."""


@dataclass(frozen=True)
class Incidents:
    pauses_s: tuple[float, ...]
    """The pause before each alert."""
    deadline_s: float | None
    quiet_s: float
    """The sleep in the race. It ends an incident without a deadline, and any other waits again."""
    resolved_after_s: float | None
    """When a signal resolves the first incident."""
    takes_queued: bool
    posts_each: bool
    """Whether it posts each alert, so that the race skips those that are queued by then."""

    @property
    def keys(self):
        return [f"alert{number}" for number in range(len(self.pauses_s))]


def draw_incidents(seed):
    rng = random.Random(f"incidents/{seed}")
    return Incidents(
        pauses_s=tuple(rng.choice((0.0, 0.0, 0.05, 0.3, 0.7)) for _ in range(rng.randint(3, 6))),
        deadline_s=rng.choice((None, 0.4, 1.0, 2.0)),
        quiet_s=rng.choice((0.3, 0.7)),
        resolved_after_s=rng.choice((None, 0.0, 0.3, 1.0)),
        takes_queued=rng.random() < 0.6,
        posts_each=rng.random() < 0.5,
    )


def judge_incidents(drawn, evidence):
    if unclear := {key: evidence.results[key] for key in drawn.keys if len(evidence.results[key]) != 1}:
        yield Difference("alerts' results", f"{unclear}")
        return
    results = {key: evidence.results[key][0] for key in drawn.keys}
    if outlived := [key for key, result in results.items() if result == (True, OUTLIVED)]:
        yield Difference("deadline ignored", f"{outlived}")
        return

    # A taken alert has the result of its incident, and one that has won a race has None.
    incidents = [alerts for key, (ok, alerts) in results.items() if ok and alerts and alerts[0] == key]
    for post in (action for action in evidence.actions if action.word.startswith(GAVE_UP)):
        _, cause, *alerts = post.word.split(":")
        incidents.append(alerts)
        if cause != "deadline" or results[alerts[0]] != CANCELLED or drawn.deadline_s is None:
            yield Difference("hook", f"{post.word} follows {results[alerts[0]]}")
        elif post.sent_at < evidence.submitted_at[alerts[0]] + drawn.deadline_s:
            yield Difference("deadline came early", f"{post.word} at {post.sent_at}, {evidence.submitted_at}")
    if Counter(alert for alerts in incidents for alert in alerts) != Counter(drawn.keys):
        yield Difference("alert not in exactly one incident", f"{incidents}")
