"""The examples of the page "Replicas and voters". `tests/lab/machines` runs those for a server and a laptop."""

import shlex

import pytest
from tests.docs.examples import load
from tests.docs.pages import blocks, commands, page

from actonce.cli.main import commands as cli

PAGE = "operations/replicas"
LINES = [line for language, block in blocks(page(PAGE)) if language == "console" for line in commands(block)]


def test_a_fenced_task_needs_no_lock_service_in_a_test(run_agent, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    agent = load(PAGE)["agent"]
    agent.check()
    assert agent.is_fenced
    bot = run_agent(agent)
    bot.submit("refund", 5)
    assert bot.posts("bank") == [{"refund": 5}]


@pytest.mark.parametrize("line", [line for line in LINES if line.startswith("actonce ")], ids=lambda line: line[8:45])
def test_the_command_line_accepts_the_command(line, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "agent.secret").write_text("0" * 64)
    words = shlex.split(line, comments=True)[1:]
    command, context = cli, cli.context_class(cli)
    while words and hasattr(command, "get_command"):
        command = command.get_command(context, words.pop(0))
        assert command is not None
    command.make_context(line, words).close()
