"""`actonce stream`."""

import asyncio
import json
from functools import partial

import anyio.to_thread
import pytest
from click.testing import CliRunner
from tests.agents import new_agent

from actonce import Replica
from actonce.cli import stream as stream_module
from actonce.cli.main import commands

pytestmark = pytest.mark.anyio
WAIT_S = 60
EVENTS = ["Hel", "lo\x1b[2J\x9b", {"tool": "a\nb"}]


async def printed(handler, folder, *flags):
    agent = new_agent("kevin")
    agent.task("talk", retries=1)(handler)
    with anyio.fail_after(WAIT_S):
        async with Replica(agent, name="a", data=folder, listen="127.0.0.1:0", new=True) as replica:
            await replica.submit("talk", None, key="a/../b")
            arguments = ["stream", "talk/a/../b", "--at", replica.address, *flags]
            return await anyio.to_thread.run_sync(partial(CliRunner().invoke, commands, arguments))


async def talk(ctx, payload):
    for event in EVENTS:
        ctx.emit(event)


async def test_each_event_is_one_line_of_json_without_control_characters(tmp_path):
    result = await printed(talk, tmp_path)
    lines = result.stdout.splitlines()
    assert (result.exit_code, list(map(json.loads, lines))) == (0, EVENTS)
    assert all(line.isprintable() for line in lines)


async def test_text_is_joined(tmp_path):
    result = await printed(talk, tmp_path, "--text")
    assert result.stdout == 'Hello\\u001b[2J\\u009b\n{"tool": "a\\nb"}\n'


async def test_json_shows_a_reset_in_its_place_and_a_failure_sets_the_exit_status(tmp_path, monkeypatch):
    seen = asyncio.Event()
    loop = asyncio.get_running_loop()
    show = stream_module._Printer.show

    def watched(printer, event):
        show(printer, event)
        loop.call_soon_threadsafe(seen.set)

    monkeypatch.setattr(stream_module._Printer, "show", watched)

    async def fail(ctx, payload):
        ctx.emit(ctx.attempt)
        await seen.wait()
        raise ValueError("always")

    result = await printed(fail, tmp_path, "--json")
    events = [tuple(json.loads(line).values()) for line in result.stdout.splitlines()]
    assert events == [("message", 1), ("reset", {"attempt": 2}), ("message", 2), ("end", {"ok": False})]
    assert (result.exit_code, "actonce explain talk/a/../b" in result.stderr) == (1, True)
