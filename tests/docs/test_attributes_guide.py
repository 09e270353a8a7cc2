"""The examples of `attributes-and-calls.md`."""

import asyncio
import shlex

import pytest
from click.testing import CliRunner
from tests.docs.examples import load, run_tests, start
from tests.docs.pages import DOCS, blocks

from actonce import Client
from actonce.cli.main import commands

GUIDE = "attributes-and-calls"


@pytest.fixture
def guide(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    return load(GUIDE)


def only_block(language):
    (found,) = (block for its_language, block in blocks(DOCS / "howto" / f"{GUIDE}.md") if its_language == language)
    return found


def test_its_own_tests_pass(guide):
    run_tests(guide)


@pytest.mark.anyio
async def test_the_client_prints_what_the_guide_shows(guide, capsys):
    async with start(guide["agent"]) as replica, Client(replica.address) as client:
        await guide["shop"](client)
    assert capsys.readouterr().out == only_block("text")


@pytest.mark.anyio
async def test_the_commands_call_the_cart_and_find_it(guide):
    def run(line, address):
        _, *words = shlex.split(line, comments=True)
        done = CliRunner().invoke(commands, [*words, "--at", address])
        assert done.exit_code == 0, done.output
        return done.stdout

    _, *lines = only_block("console").splitlines()
    async with start(guide["agent"]) as replica:
        _, answer, listing, explanation = [await asyncio.to_thread(run, line, replica.address) for line in lines]
    assert answer == "30\n"
    assert "cart/bob" in listing
    assert "acme" in explanation
