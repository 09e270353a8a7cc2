"""The benchmark of healing two archives, at a size that says nothing of speed."""

import sqlite3
from contextlib import closing

import pytest
from benchmarks.archive_healing import heal


@pytest.mark.soak
@pytest.mark.anyio
async def test_both_sides_end_with_all_tasks(tmp_path):
    assert (await heal(tmp_path, 150))["side_bytes"] > 0
    for name in "ab":
        with closing(sqlite3.connect(tmp_path / name / "journal.db")) as db:
            [(count,)] = db.execute("SELECT count(*) FROM archive WHERE kind NOT IN ('noop', '')")
        assert count == 300
