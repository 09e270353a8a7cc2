"""The cost of a turn of the generated app, in three simulated replicas."""

import pytest
from tests.budgets.limits import BUDGETS, check
from tests.marks import require

from actonce.engine.engine import Engine
from actonce.storage.ledger import Ledger

pytestmark = pytest.mark.slow

PREFIX = "generated app: "
HINT = "`python -m benchmarks.starter.counts --only watched-20 --turns 2 --profile 100` lists the calls."


def check_turn():
    require("openai")
    from benchmarks.starter.counts import VARIANTS, count

    found = count(VARIANTS["watched-20"], turns=2).figures
    check({name: found[name.removeprefix(PREFIX)] for name in BUDGETS if name.startswith(PREFIX)}, HINT)


def test_a_turn_of_the_generated_app_stays_within_its_budgets():
    check_turn()


def test_a_streamed_piece_stays_within_its_budget():
    require("openai")
    from benchmarks.starter.counts import Variant, count

    def calls(pieces):
        found = count(Variant(pieces), people=3, turns=1).figures
        return found["calls in Actonce"] + found["calls in libraries for Actonce"]

    hint = "`python -m benchmarks.starter.counts --only guarded-300 --turns 1 --profile 100` lists the calls."
    check({"streamed piece: calls": (calls(300) - calls(20)) / 280}, hint)


def twice(method):
    def planted(*arguments):
        method(*arguments)
        method(*arguments)

    return planted


def test_planted_double_work_in_the_engine_exceeds_the_budgets_of_the_generated_app(bug_patch):
    bug_patch.setattr(Ledger, "_add", twice(Ledger._add))
    bug_patch.setattr(Engine, "_pump", twice(Engine._pump))
    with pytest.raises(pytest.fail.Exception, match=r"(?s)calls in Actonce.*journal rows.*messages.*limits\.py"):
        check_turn()
