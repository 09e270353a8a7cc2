"""`actonce run --follow` as a real process, killed and started again."""

import contextlib
import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner
from tests.processes import WAIT_S, Process, replica_of

from actonce.cli.client import Client
from actonce.cli.main import commands

pytestmark = pytest.mark.slow

AGENT = """
from actonce import Agent, Context
agent = Agent("kevin")

@agent.task("double")
async def double(ctx: Context, number: int) -> int:
    return 2 * number
"""


@contextlib.contextmanager
def started(folder: Path, name: str, *arguments: str) -> Iterator[tuple[Process, str]]:
    with replica_of(folder, name, *arguments) as process:
        at = process.event("listening")["address"]
        process.until("readiness", lambda: Client(at, None).ready()[0], WAIT_S)
        yield process, at


def say(*arguments: str) -> Any:
    done = CliRunner().invoke(commands, [*arguments, "--json"])
    assert done.exit_code == 0, done.output
    return json.loads(done.stdout)


def result_of(task: str, at: str) -> Any:
    """Once this replica knows it."""
    outcome = Client(at, None).outcome(task, WAIT_S)
    assert outcome is not None
    return outcome["result"]


def test_a_follower_is_killed_comes_back_and_misses_nothing(tmp_path: Path) -> None:
    (tmp_path / "bot.py").write_text(AGENT)
    with started(tmp_path, "a", "--new") as (member, home):
        member.event("settled")
        say("submit", "double", "1", "--key", "k1", "--at", home)
        with started(tmp_path, "f", "--follow", "--join", home) as (follower, at):
            assert result_of("double/k1", at) == 2
            refused = CliRunner().invoke(commands, ["submit", "double", "2", "--at", at])
            assert refused.exit_code == 1
            assert f"only follows, and takes nothing in; ask a member: a at {home}" in refused.output
            follower.kill()
        say("submit", "double", "2", "--key", "k2", "--at", home)
        with started(tmp_path, "f", "--follow", "--join", home) as (_, at):
            assert result_of("double/k2", at) == 4
            assert say("status", "--at", at)["overlay"]["follows"]
        assert say("status", "--at", home)["view"]["members"] == ["a"]
