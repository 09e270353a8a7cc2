"""With a secret, new replicas and clients still work with release 0.1.0, which cannot encrypt."""

import asyncio

import pytest
from tests.processes import Replicas
from tests.release.old_release import old_release
from tests.runtime.server.test_encryption import ADMIN, SECRET, TEXT, WAIT_S, cli, echo_with_both_clients, replica
from tests.runtime.server.test_replica import sees
from tests.transports.middle import Middle

from actonce import Tls
from actonce_transports.handshake import TLS_REQUIRED

pytestmark = [pytest.mark.anyio, pytest.mark.soak]

AGENT = """
from actonce import Agent
agent = Agent("pond")

@agent.task("echo")
async def echo(ctx, payload):
    return payload
"""


@pytest.fixture
def old(tmp_path):
    """Starts a replica of the release, and gives its address."""
    (tmp_path / "bot.py").write_text(AGENT)
    (tmp_path / "secret").write_bytes(SECRET)
    program = old_release()
    with Replicas(tmp_path) as processes:

        async def start(*options, name="old"):
            arguments = ["run", "bot.py:agent", "--name", name, "--listen", "127.0.0.1:0", "--secret-file", "secret"]
            await asyncio.to_thread(processes.run, [*arguments, *options], program)
            return processes.addresses[name]

        yield start


async def test_new_clients_and_replicas_reach_an_old_replica(old, tmp_path, capfd):
    at = await old("--new")
    await echo_with_both_clients(at, secret=SECRET)
    options = ("status", "--secret-file", tmp_path / "secret", "--at")
    assert (await cli(*options, at)).exit_code == 0
    assert "no link" not in "".join(capfd.readouterr()), "the check of the release leaves nothing in its log"

    (tmp_path / "wrong").write_text("wrong")
    async with Middle(at) as middle:
        assert "which this client requires" in (await cli(*options, middle.address, "--require-tls")).stderr
        assert "release 0.1.0" in (await cli("status", "--at", middle.address, ACTONCE_TOKEN=ADMIN)).stderr
        refused = await cli("status", "--at", middle.address, "--secret-file", tmp_path / "wrong")
        assert "has a different secret" in refused.stderr
        assert b"Bearer" not in middle.seen

    async with replica(tmp_path, "strict", join=[at], tls=Tls(require=True)) as strict:
        await sees(strict, lambda engine: engine.views.denials.get(at) == TLS_REQUIRED)
    async with replica(tmp_path, "b", join=[at]) as b, replica(tmp_path, "c", join=[at, b.address]) as c:
        assert await (await c.submit("echo", TEXT)).result(WAIT_S) == TEXT
        await sees(c, lambda engine: len(engine.world.transport.security().links) == 2)
        shown = (await cli(*options, c.address)).stdout
        assert "links 1 encrypted; NOT encrypted: old" in shown
        assert "degraded: links are not encrypted with: old." in shown


async def test_an_old_replica_dials_a_new_one(old, tmp_path):
    at = await old("--new")
    async with replica(tmp_path, "b", join=[at], advertise="") as b:
        await asyncio.wait_for(b.settled(), WAIT_S)
        second = await old("--join", b.address, "--advertise", "", name="second")
        await echo_with_both_clients(second, secret=SECRET)
        assert (await b.status())["encryption"]["unencrypted"] == ["old", "second"]
