"""The programs in `runtime/examples/recipes/`."""

import asyncio
import runpy
import shlex
from pathlib import Path

import pytest
from click.testing import CliRunner
from tests.docs.examples import start
from tests.docs.pages import DOCS

from actonce.cli.main import commands

RECIPES = DOCS.parent / "examples" / "recipes"


def recipe(name):
    return runpy.run_path(str(RECIPES / f"{name}.py"))["agent"]


def test_each_message_is_in_one_digest(run_agent):
    bot = run_agent(recipe("queue_digest"))
    bot.submit("chat", {"user": "ann", "text": "early"})
    first = bot.submit("digest", "ann", run=False)
    bot.skip("30m")
    bot.submit("chat", {"user": "ann", "text": "late"}, run=False)
    second = bot.submit("digest", "ann", run=False)  # while the first still holds "early"
    bot.skip("3h")
    assert (first.result(), second.result()) == ("early", "late")


def test_a_queue_beyond_the_limit_of_writes_shrinks(run_agent):
    agent = recipe("queue_digest")

    @agent.task("fill")
    async def fill(ctx, count):
        for _ in range(count):
            ctx.memory.list("queue/ann").append("hello")

    bot = run_agent(agent)
    bot.submit("fill", 501)
    bot.submit("fill", 500)
    bot.submit("digest", "ann").result(within="2h")
    assert len(bot.memory("queue/ann")) == 501


def test_a_waiting_invoice_keeps_its_number(run_agent):
    bot = run_agent(recipe("invoice_numbers"))
    first, second = bot.submit("invoice", "Ann"), bot.submit("invoice", "Bob")
    second.signal("approval", True)
    first.signal("approval", True)
    assert (first.result(), second.result()) == ("Invoice 1 for Ann", "Invoice 2 for Bob")


def test_concurrent_rewrites_are_merged(run_agent):
    bot = run_agent(recipe("markdown_notes"))
    bot.submit("remember", ["", "- Ann lives in Bern\n- The fee is 40 euros\n"])
    bot.submit("remember", ["Bern", "Oslo"], run=False)
    bot.submit("remember", ["40", "50"], run=False)
    bot.submit("remember", ["40", "50"])
    assert bot.memory("MEMORY.md") == "- Ann lives in Oslo\n- The fee is 50 euros\n"


@pytest.mark.anyio
async def test_the_notes_are_imported_revised_and_exported(tmp_path, monkeypatch):
    def enter(lines, address):
        Path("notes.md").write_text("- Ann lives in Bern\n")
        for line in lines:
            done = CliRunner().invoke(commands, [*shlex.split(line)[1:], "--at", address])
            assert done.exit_code == 0, done.output
        return Path("exported.md").read_text()

    monkeypatch.chdir(tmp_path)
    example = runpy.run_path(str(RECIPES / "markdown_notes.py"))
    _, *lines = (line for line in example["__doc__"].splitlines() if line.strip().startswith("actonce "))
    async with start(example["agent"]) as replica:
        assert await asyncio.to_thread(enter, lines, replica.address) == "- Ann lives in Oslo\n"


def test_concurrent_edits_are_merged(run_agent):
    bot = run_agent(recipe("merge_function"))
    bot.submit("edit", {"city": "Bern"}, run=False)
    bot.submit("edit", {"language": "de"})
    bot.skip("5s")
    assert bot.memory("profile/ann") == {"city": "Bern", "language": "de"}


def test_a_burst_gets_one_answer(run_agent):
    bot = run_agent(recipe("message_bursts"))
    first = bot.submit("answer", {"chat": "ada", "text": "a lamp"}, run=False)
    second = bot.submit("answer", {"chat": "ada", "text": "in red"})
    assert first.result() == second.result() == "a lamp + in red"


def test_stop_interrupts_the_current_turn(run_agent):
    bot = run_agent(recipe("interrupt_turn"))
    essay = bot.submit("chat", {"chat": "ada", "text": "write an essay"})
    assert bot.submit("chat", {"chat": "ada", "text": "stop"}).result() == "Stopped: write an essay"
    assert essay.state == "interrupted"
