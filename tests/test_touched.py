"""Which slow tests `.ci/quick` runs for a change."""

import pytest
from tests.touched import BUDGET_S, choose

SOURCES = {
    "tests/simulation/cells/test_split.py": "from tests.simulation.mesh import Mesh",
    "tests/runtime/cli/test_dev_cells.py": "from tests.processes import Process",
    "tests/runtime/cli/test_cancelled.py": "from actonce.tasks.claiming.claims import Claims",
    "tests/test_new.py": "def test(): ...",
}
SPLIT, DEV, CANCELLED, NEW = SOURCES
DURATIONS = {SPLIT: 30, DEV: 20, CANCELLED: 10, "tests/simulation/cells/test_removed.py": 1}


def read(file):
    return SOURCES.get(file, "")


@pytest.mark.parametrize(
    ("changed", "expected"),
    [
        ("runtime/actonce/features/cells/split.py", [DEV, SPLIT]),
        ("runtime/actonce/tasks/claiming/claims.py", [CANCELLED]),
        ("tests/simulation/cells/network.py", [SPLIT]),
        ("tests/processes.py", [DEV]),
        (DEV, [DEV]),
        (NEW, [NEW]),
        ("tests/simulation/cells/test_removed.py", []),
        ("README.md", []),
        ("runtime/mkdocs.yml", []),
    ],
)
def test_a_change_chooses_the_tests_of_its_part(changed, expected):
    assert choose([changed], DURATIONS, read) == (expected, [])


def test_the_costliest_related_tests_are_left_and_named():
    durations = DURATIONS | {SPLIT: BUDGET_S}
    assert choose(["runtime/actonce/features/cells/split.py"], durations, read) == ([DEV], [SPLIT])


def test_a_changed_test_runs_whatever_it_costs():
    assert choose([SPLIT], {SPLIT: 2 * BUDGET_S}, read) == ([SPLIT], [])
