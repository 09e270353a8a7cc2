"""The examples of `attributes-and-calls.md`."""

import pytest
from tests.docs.examples import load, run_tests, start
from tests.docs.pages import DOCS, blocks

from actonce import Client

GUIDE = "attributes-and-calls"


@pytest.fixture
def guide(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    return load(GUIDE)


def test_its_own_tests_pass(guide):
    run_tests(guide)


@pytest.mark.anyio
async def test_the_client_prints_what_the_guide_shows(guide, capsys):
    (shown,) = (block for language, block in blocks(DOCS / "howto" / f"{GUIDE}.md") if language == "text")
    async with start(guide["agent"]) as replica, Client(replica.address) as client:
        await guide["shop"](client)
    assert capsys.readouterr().out == shown
