"""Who gets which page of `actonce explain`. `tests/runtime/facade/test_story.py` covers the story's lines."""

import asyncio
import json

import pytest
from click.testing import CliRunner
from tests.agents import new_agent

from actonce import NonRetryable, Replica, TaskFailed
from actonce.cli import show
from actonce.cli.client import Client
from actonce.cli.main import commands

pytestmark = pytest.mark.anyio

WAIT_S = 60


@pytest.fixture
async def explain(tmp_path, monkeypatch):
    """Runs the command for a task that has failed after one step."""
    agent = new_agent("shop")

    @agent.task("order")
    async def order(ctx, payload):
        await ctx.step("price", lambda: 40)
        ctx.set_attributes(total=40, note="a\x1b[31m\nb\u202e", stage="priced")
        raise NonRetryable("no \x1b[31mstock")

    async def run(*options, is_terminal):
        monkeypatch.setattr(show, "on_terminal", lambda: is_terminal)
        words = ["explain", handle.id, *options, "--at", replica.address]
        result = await asyncio.to_thread(CliRunner().invoke, commands, words, color=True)
        assert result.exit_code == 0, result.output
        return result.stdout

    async with Replica(agent, name="a", data=tmp_path, listen="127.0.0.1:0", new=True) as replica:
        handle = await replica.submit("order", None, key="a/b#1")
        with pytest.raises(TaskFailed):
            await handle.result(WAIT_S)
        yield run


async def test_only_a_terminal_gets_the_story(explain):
    page = await explain(is_terminal=True)
    assert page.startswith("order/a/b#1 is failed\n")
    assert "Z  a  step 'price' returned 40\n" in page
    assert "Traceback" in page
    assert "\x1b" not in page
    assert "epoch" not in page.partition("Add --internals")[0]

    piped = await explain(is_terminal=False)
    assert "Z a finished step 'price' (epoch " in piped
    assert "--internals" not in piped
    assert "Z a finished step 'price' (epoch " in await explain("--internals", is_terminal=True)
    assert "plain_story" not in json.loads(await explain("--json", is_terminal=True))


async def test_a_replica_that_tells_no_story_has_its_entries_shown(explain, monkeypatch):
    get = Client.get
    monkeypatch.setattr(Client, "get", lambda client, path, query=None: get(client, path))
    assert "Z a finished step 'price' (epoch " in await explain(is_terminal=True)


@pytest.mark.parametrize("is_terminal", [True, False])
async def test_each_attribute_has_one_line_of_visible_text(explain, is_terminal):
    page = await explain(is_terminal=is_terminal)
    assert 'has      note="a\\u001b[31m\\nb\\u202e"\nhas      stage=priced\nhas      total=40\n' in page
