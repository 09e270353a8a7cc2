"""`python -m benchmarks.memory`."""

import asyncio
from pathlib import Path

import pytest
from benchmarks.memory import describe, measure, split


def test_parts_cover_a_range_that_does_not_divide_evenly() -> None:
    assert split(range(5, 15), 3) == [range(5, 8), range(8, 11), range(11, 15)]


@pytest.mark.soak
def test_every_name_is_read_back_after_a_restart_and_a_join(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(Path(__file__).resolve().parents[2])
    found = asyncio.run(measure(60, 100))
    assert (found["rows"][-1]["names"], found["reads"], found["wrong"]) == (60, 120, 0)
    assert "0 missing or wrong" in describe(found)[-1]
