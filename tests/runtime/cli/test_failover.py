"""`--at` with several addresses."""

import asyncio
import json
import socket

import pytest
from click.testing import CliRunner

from actonce.cli.main import commands


@pytest.fixture
def dead():
    with socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))
        yield f"127.0.0.1:{bound.getsockname()[1]}"


@pytest.fixture
async def flaky():
    """The address of a server that looks alive but drops every other request, and the bodies of those."""
    bodies = []

    async def serve(reader, writer):
        head = await reader.readuntil(b"\r\n\r\n")
        if head.startswith(b"GET /healthz"):
            writer.write(b'HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 12\r\n\r\n{"ok": true}')
        else:
            bodies.append(json.loads(await reader.readuntil(b"}")))
        writer.close()

    async with await asyncio.start_server(serve, "127.0.0.1") as server:
        yield f"127.0.0.1:{server.sockets[0].getsockname()[1]}", bodies


@pytest.mark.anyio
async def test_the_first_replica_that_answers_is_used_and_named(asked, dead):
    live = asked.replica.address
    for result in (
        await asked("status", "--json", "--at", dead, "--at", live),
        await asked("status", "--json", "--at", f"{dead}, {live}"),
        await asked("status", "--json", at=f"{dead},{live}"),
        await asked("status", "--json", at=f"{dead} {live}"),
    ):
        assert json.loads(result.stdout)["replica"] == "a"
        assert result.stderr == f"actonce: nobody answers at {dead}; asked {live} instead\n"
    assert (await asked("memory", "set", "mood", "1", at=f"{dead},{live}")).stdout == "mood is remembered\n"
    assert (await asked("status", at=f"{live},{dead}")).stderr == ""


@pytest.mark.anyio
async def test_a_submission_keeps_its_key(asked, flaky):
    address, bodies = flaky
    submitted = await asked.json("submit", "echo", "1", "--wait", "20", at=f"{address},{asked.replica.address}")
    assert submitted == {"task": f"echo/{bodies[0]['key']}", "new": True, "ok": True, "result": 1}


@pytest.mark.anyio
async def test_a_submission_in_doubt_names_its_key(asked, flaky, dead):
    address, bodies = flaky
    result = await asked("submit", "echo", "1", at=f"{address},{dead}")
    assert result.exit_code == 1
    assert result.stderr.endswith(f"submit it again with --key {bodies[0]['key']}\n")


@pytest.mark.anyio
async def test_a_write_without_a_key_is_not_sent_twice(asked, flaky):
    address, bodies = flaky
    result = await asked("memory", "set", "mood", "1", at=f"{address},{asked.replica.address}")
    assert (result.exit_code, bodies) == (1, [{"value": 1}])
    assert await asked.replica.recall("mood") is None


@pytest.mark.parametrize("command", [["healthcheck"], ["drain"], ["quota", "--found"], ["hook", "orders"]], ids=str)
def test_a_command_about_one_replica_takes_one_address(command, dead):
    result = CliRunner().invoke(commands, [*command, "--at", f"{dead},localhost:{dead.partition(':')[2]}"])
    assert (result.exit_code, "needs one particular replica" in result.stderr) == (2, True)
