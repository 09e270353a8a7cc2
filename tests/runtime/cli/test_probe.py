"""`actonce healthcheck` answers as the full client would, and mostly without it."""

import asyncio
import os
import subprocess
import sys
from unittest import mock

import pytest
from tests.runtime.server.secured import ADMIN, SECRET, cli, replica, scoped_token
from tests.transports.certificates import Authority
from tests.transports.middle import Middle, Mode

from actonce.cli.client import Client
from actonce.lab.processes import free_port

pytestmark = pytest.mark.anyio


@pytest.fixture
def secret(tmp_path):
    (tmp_path / "secret").write_bytes(SECRET)
    return f"--secret-file={tmp_path / 'secret'}"


async def check(at, *options, **variables):
    """Return the exit status and who has asked, after comparing the output with that of the full client alone."""
    arguments = ("healthcheck", "--json", "--at", at, *options)
    with mock.patch("actonce.cli.healthcheck.probe", return_value=None):
        expected = await cli(*arguments, **variables)
    with mock.patch("actonce.cli.client.Client", wraps=Client) as client:
        done = await cli(*arguments, **variables)
    assert (done.exit_code, done.stdout, done.stderr) == (expected.exit_code, expected.stdout, expected.stderr)
    return done.exit_code, "client" if client.called else "probe"


async def test_with_each_kind_of_credential(tmp_path, secret):
    async with replica(tmp_path) as a, Middle(a.address) as middle:
        await a.settled()
        assert await check(middle.address) == (0, "probe")
        assert await check(middle.address, secret) == (0, "probe")
        assert await check(middle.address, secret, "--require-tls") == (0, "probe")
        assert await check(middle.address, ACTONCE_TOKEN=await scoped_token(a.address)) == (0, "probe")
        assert await check(middle.address, ACTONCE_TOKEN="f" * 64) == (0, "client")
        assert await check(middle.address, "--require-tls") == (1, "client")
        assert ADMIN.encode() not in middle.seen


async def test_with_certificates(tmp_path, secret):
    authority = Authority(tmp_path)
    mine = authority.issue("client", mutual=True)
    async with replica(tmp_path, tls=authority.issue("a", mutual=True)) as a:
        await a.settled()
        options = (secret, "--tls-cert", mine.cert, "--tls-key", mine.key, "--tls-ca")
        for at in (a.address, f"https://{a.address}"):
            assert await check(at, *options, mine.ca) == (0, "probe")
            assert await check(at, *options, Authority(tmp_path, "other").ca) == (1, "client")


async def test_a_replica_that_is_down_or_not_ready(tmp_path):
    nobody = f"127.0.0.1:{free_port()}"
    assert await check(nobody) == (1, "probe")
    async with replica(tmp_path, join=[nobody]) as a:
        assert await check(a.address) == (1, "probe")


@pytest.mark.parametrize("mode", [Mode.BLOCK_TLS, Mode.SWAP_CERTIFICATE, Mode.STRIP_TLS])
async def test_a_proxy_that_interferes_gets_no_token(tmp_path, secret, mode):
    async with replica(tmp_path) as a, Middle(a.address, mode) as middle:
        assert await check(middle.address, secret) == (1, "client")
        assert ADMIN.encode() not in middle.seen


async def test_a_secret_in_a_pipe_is_read_once(tmp_path):
    reading, writing = os.pipe()
    os.write(writing, SECRET)
    os.close(writing)
    with os.fdopen(reading):
        async with replica(tmp_path, secret=None) as a:
            await a.settled()
            assert (await cli("healthcheck", "--at", a.address, f"--secret-file=/dev/fd/{reading}")).stdout == "ready\n"


@pytest.mark.cold_starts
async def test_it_imports_no_large_library(tmp_path, secret):
    async with replica(tmp_path) as a:
        await a.settled()
        command = [sys.executable, "-X", "importtime", "-m", "actonce", "healthcheck", "--at", a.address, secret]
        done = await asyncio.to_thread(subprocess.run, command, capture_output=True, text=True, check=True)
    imported = {line.split()[-1] for line in done.stderr.splitlines()}
    assert imported & {"click", "actonce_crdt", "asyncio", "httpcore", "rich", "websockets"} == {"click"}
