"""Twenty thousand hostile updates in a process of their own: no crash, no hang, no half-taken update."""

import pytest
from tests.crdt.fuzz_counts import counted

pytestmark = pytest.mark.slow

SEED = 2
INPUTS = 20_000


def test_hostile_updates_do_no_harm() -> None:
    counts = counted("tests.crdt.fuzz", SEED, INPUTS)
    assert sum(counts.values()) >= INPUTS
    assert counts["vector taken"] > 0
    assert counts["vector invalid"] > 0
