"""No ordinary repair pays twice, and the printed commands end every task that stops: see `matrix.py`."""

from itertools import product

import pytest
from tests.simulation.repairs import matrix

from actonce.features.replay.repairs import Repairs

pytestmark = pytest.mark.slow


def cells_of(action, flow, state):
    return [cell for cell in product([action], [flow], [state], matrix.CHANGES, matrix.PATHS) if matrix.is_cell(*cell)]


GROUPS = [(*form, state) for form, state in product(matrix.FORMS, matrix.STATES) if cells_of(*form, state)]


@pytest.mark.soak
@pytest.mark.parametrize("reads", [False, True], ids=["first command", "true answer"])
@pytest.mark.parametrize(("action", "flow", "state"), GROUPS)
def test_no_cell_is_wrong(action, flow, state, reads, tmp_path):
    faults = {cell: matrix.run(tmp_path, *cell, reads=reads) for cell in cells_of(action, flow, state)}
    assert {cell: found for cell, found in faults.items() if found} == {}


PAID_TWICE_IN_0_8_0 = [
    ("post", "alone", "finished", "a text constant", "plain"),
    ("keyed post", "alone", "finished", "another key", "plain"),
    ("effect", "alone", "finished", "renamed", "--accept"),
    ("child", "alone", "finished", "renamed", "--from"),
    ("post in a step", "alone", "finished", "renamed", "--accept"),
    ("post", "fallback", "refused", "nothing", "plain"),
    ("post", "loop past errors", "not reached", "a text constant", "automatic retry"),
    ("effect", "branches", "not reached", "renamed", "automatic retry"),
]
OTHER_TRAPS = [
    ("post", "alone", "refused", "a step's data", "--from --accept"),
    ("post", "tool", "finished", "a text constant", "--from"),
    ("post", "loop past errors", "not reached", "a step's data", "--from --accept"),
    ("post", "loop past errors", "refused", "a text constant", "plain"),
    ("post", "branches", "finished", "a step's data", "--from"),
    ("effect", "branches", "refused", "renamed", "plain"),
    ("post in a step", "loop", "not reached", "an item in front", "--from --accept"),
    ("post in a step", "loop past errors", "not reached", "renamed", "automatic retry"),
]


@pytest.mark.parametrize("cell", PAID_TWICE_IN_0_8_0 + OTHER_TRAPS, ids=", ".join)
def test_a_cell_of_each_fault_is_right(cell, tmp_path):
    assert matrix.run(tmp_path, *cell, reads=True) + matrix.run(tmp_path, *cell, reads=False) == []


@pytest.mark.parametrize("cell", [PAID_TWICE_IN_0_8_0[index] for index in (1, 5, 7)], ids=", ".join)
def test_a_second_payment_is_caught_without_the_rule(cell, tmp_path, monkeypatch):
    monkeypatch.setattr(Repairs, "blockers", lambda self, operation: [])
    assert "twice" in matrix.run(tmp_path, *cell, reads=True)[0]
