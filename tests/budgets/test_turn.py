"""The cost of the agent turn of the benchmarks, in three simulated replicas."""

import pytest
from benchmarks.turns.counts import IN_FLIGHT, RATE, count
from tests.budgets.limits import BUDGETS, check

from actonce.engine.engine import Engine
from actonce.sim.cluster import simulate
from actonce.storage.ledger import Ledger

TURNS = 480
"""Enough for several passes of the archiving."""
FEW_TURNS = IN_FLIGHT
"""With fewer, the heartbeats' calls alone exceed the budget."""
PREFIX = "turn: "
HINT = f"`python -m benchmarks.turns.counts --turns {TURNS} --functions` lists the calls: compare before and after."


def check_turn(turns=TURNS):
    found = simulate(lambda: count(turns=turns, in_flight=IN_FLIGHT, replicas=3, rate=RATE))
    check(budgeted(found, PREFIX), HINT)


def budgeted(found, prefix):
    return {name: found[name.removeprefix(prefix)] for name in BUDGETS if name.startswith(prefix)}


@pytest.mark.promise("No feature slows every turn")
@pytest.mark.slow
def test_a_turn_stays_within_its_budgets():
    check_turn()


@pytest.mark.promise("No feature slows every turn")
@pytest.mark.slow
def test_an_unguarded_turn_stays_within_its_budgets():
    found = simulate(lambda: count(turns=TURNS, in_flight=IN_FLIGHT, replicas=3, rate=RATE, guard="available"))
    check(budgeted(found, "unguarded turn: "), f"{HINT} Add `--guard available`.")


@pytest.mark.slow
def test_a_turn_of_a_conversation_stays_within_its_budgets():
    found = simulate(lambda: count(turns=TURNS, in_flight=IN_FLIGHT, replicas=3, rate=RATE, chat=True))
    check(budgeted(found, "conversation's turn: "), f"{HINT} Add `--chat`.")


def test_a_planted_second_copy_of_each_entry_exceeds_the_budgets_of_bytes(bug_patch):
    add = Ledger._add

    def twice(self, record, data):
        add(self, record, data)
        add(self, record, data)

    bug_patch.setattr(Ledger, "_add", twice)
    with pytest.raises(pytest.fail.Exception, match=r"(?s)journal rows.*messages.*limits\.py"):
        check_turn(turns=FEW_TURNS)


def test_planted_idle_passes_of_the_engine_exceed_the_budget_of_calls(bug_patch):
    pump = Engine._pump

    def repeated(self):
        for _ in range(8):
            pump(self)

    bug_patch.setattr(Engine, "_pump", repeated)
    with pytest.raises(pytest.fail.Exception, match=r"(?s)Python calls.*limits\.py"):
        check_turn(turns=FEW_TURNS)
