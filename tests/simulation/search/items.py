"""Judges a chore: it may lose or double no item that a calm run with the same writes keeps once.

Every item is unique, so this only counts where it ends up: in a post, an effect, a child or a result, or in memory.
"""

import re
from collections import Counter
from dataclasses import dataclass, replace
from itertools import product

from tests.simulation.search.chores import READS, WAITS
from tests.simulation.search.evidence import Difference

ITEM = re.compile(r"(?:list|map|set|counter|register|text)-\d+")
BASE = 10
"""Each addition to the counter has a digit of its own, so its value tells which additions it holds."""
WRONG = ("lost", "doubled")


@dataclass(frozen=True)
class Items:
    counts: Counter
    conflicts: set


def items_in(value):
    return ITEM.findall(str(value).lower())


def as_items(number):
    digits = reversed(str(max(number, 0)))
    return [f"counter-{place}" for place, digit in enumerate(digits) for _ in range(int(digit))]


def count_items(evidence):
    sent = [action.word for action in evidence.actions if action.is_of_chore]
    results = [value for key, told in evidence.results.items() if key.startswith("chore") for ok, value in told if ok]
    memory = dict(evidence.state.chore)
    memory["counter"] = as_items(memory.get("counter", 0))
    values = [memory.pop(name, None) for name in READS]
    return Items(counts=Counter(items_in([sent, results, values])), conflicts=set(items_in(memory)))


def compare(calm, seen):
    """Return the lost items, and the doubled ones."""
    lost = sorted({*calm.counts, *calm.conflicts} - {*seen.counts, *seen.conflicts})
    doubled = sorted(item for item, count in seen.counts.items() if count > max(calm.counts[item], 1))
    return lost, doubled


def with_earlier_writes(chore):
    """Yield chores whose writes come earlier, but after the same steps and actions.

    A write may also move before a wait. A rerun reads anew what no finished operation has had, and a wait has no input.
    """

    def moves(write):
        yield write
        if write.is_late:
            yield replace(write, is_late=False)
        for point in reversed(range(write.point)):
            statement = chore.statements[point]
            if "await" in statement and statement not in WAITS:
                return
            yield replace(write, point=point, is_late=False)

    for writes in product(*map(moves, chore.writes)):
        if writes != chore.writes:
            yield replace(chore, writes=writes)


def judge_chore(chore, evidence, calm_items):
    """Return a verdict whose kind is "right", one of `WRONG`, or one of three that pass.

    "stopped": the task has failed and written nothing.
    "racy": a calm run does the same if a write comes a little earlier, with no step or action in between.
    "read anew": the newer value of a register or a field was handled, and has also stayed.
    """
    ok, value = evidence.results["chore"][-1]
    if not ok:
        return Difference("stopped", value)
    seen = count_items(evidence)
    lost, doubled = compare(calm_items(chore), seen)
    if not lost and not doubled:
        kind = "right"
    elif any(compare(calm_items(other), seen) == ([], []) for other in with_earlier_writes(chore)):
        kind = "racy"
    elif lost:
        kind = "lost"
    else:
        kind = "read anew" if all(item.startswith(("register", "map")) for item in doubled) else "doubled"
    return Difference(kind, ", ".join(lost or doubled))
