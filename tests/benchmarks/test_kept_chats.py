"""The benchmark of kept chats, at a small size."""

import pytest
from click.testing import CliRunner
from tests.marks import require

from benchmarks import kept_chats


@pytest.mark.soak
def test_the_benchmark_reads_back_and_deletes_the_chats_that_it_has_made(monkeypatch):
    require("openai")
    for name, value in {"SETTLE_S": 0.2, "SHORT_CHATS": 2, "SHORT_TURNS": 2, "PHOTO_BYTES": 30_000}.items():
        monkeypatch.setattr(kept_chats, name, value)
    result = CliRunner().invoke(kept_chats.main, ["--turns=3", "--stored=10", "--replicas=1"], catch_exceptions=False)
    assert result.exit_code == 0, result.output
    assert "Reading 3 of that chat's turns" in result.output
    assert "while 2 chats are deleted and purged" in result.output
