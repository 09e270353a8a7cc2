"""Tells the faults that the runtime is known to have from new findings. With a fix, delete its name and its rule here.

Each rule takes away only what its fault causes. Whatever is still wrong with the trial after that is new.
"""

import math
from dataclasses import replace

from tests.simulation.search.evidence import Difference

KNOWN = {
    "late receipt": "a receipt that comes late replaces the one that the handler has used",
    "early hook": "a failure hook begins while an action of its task is under way",
    "outrun cancellation": "a member answers 'cancelled' for a task that is just ending otherwise",
    "reused invoice number": "an operator's retry keeps a number that another turn has taken since",
}


def name_known(subject, trial):
    """Return a trial's differences, with the name of a known fault in place of those that it explains."""
    found = name_cancellations(subject, trial)
    if is_known(found) or not (word := contested_action(trial.evidence)):
        return found
    twin = subject.with_setup(has_equal_receipts=True)
    rest = name_cancellations(twin, twin.run(trial.plan))
    return [Difference("late receipt", f"{word} had several receipts"), *rest] if is_known(rest) else found


def is_known(findings):
    return all(finding.kind in KNOWN for finding in findings)


def contested_action(evidence):
    """Return the word of an action for which both a fault's victim and somebody else have got a receipt."""
    for action in evidence.actions:
        callers = {answer.caller for answer in evidence.answers.get(action.word, ()) if not answer.is_error}
        if len(callers) > 1 and callers & evidence.victims:
            return action.word
    return None


def name_cancellations(subject, trial):
    found = subject.differences(trial)
    asked = trial.evidence.cancellation
    if is_known(found) or asked is None:
        return found
    if asked.state == "cancelled" and not acts_after(trial.evidence, asked):
        return [replace(one, kind="outrun cancellation") if one.kind == "false answer" else one for one in found]
    return found


def acts_after(evidence, asked):
    """Whether a turn has sent an action after its cancellation was answered, and before any retry."""
    until = evidence.retries[asked.key].at if asked.key in evidence.retries else math.inf
    return any(one.key.startswith(f"turn/{asked.key}/") and asked.at < one.sent_at < until for one in evidence.actions)
