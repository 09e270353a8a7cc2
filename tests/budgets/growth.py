"""Counts Python calls at one size and at ten times that size."""

import cProfile
from collections import Counter

from tests.budgets.limits import check

from actonce.testing import Harness

FIRST = 2
SIZE = 8
START = "2030-01-01T00:00:00Z"
NAMED_MAX = 8


def calls_of(work):
    """Function -> how often `work()` called it. Libraries count too, since Actonce may hand old messages to them."""
    with cProfile.Profile(builtins=False) as profile:
        work()
    calls = Counter()
    for entry in profile.getstats():
        if not isinstance(entry.code, str):  # newer Pythons list a few built-in functions all the same
            calls[f"{entry.code.co_filename}: {entry.code.co_qualname}"] += entry.callcount
    return calls


def calls_of_task(agent, rounds):
    """Those of a task of the kind "run", which must return the number of rounds that it was asked for."""
    with Harness(agent, start=START, timeout=None) as bot:
        results = [bot.submit("run", 1).result()]  # the first run reads the handler's source
        calls = calls_of(lambda: results.append(bot.submit("run", rounds).result()))
    assert results == [1, rounds]
    return calls


def check_growth(name, count, size=SIZE):
    """Check the calls of ten times `size` rounds over those of `size`. A failure names the functions that grew most.

    Both follow `FIRST` rounds, which are left out, because a task's fixed costs would hide a quadratic part.
    """
    __tracebackhide__ = True
    first, few, many = (count(FIRST + rounds) for rounds in (0, size, 10 * size))
    few.subtract(first)
    many.subtract(first)
    excess = Counter({function: many[function] - 10 * few[function] for function in many})
    lines = [f"  {few[function]:,} -> {many[function]:,}  {function}" for function, _ in excess.most_common(NAMED_MAX)]
    check({name: many.total() / few.total()}, "\n".join([f"Calls at {size} and at {10 * size} rounds:", *lines]))
