"""Lock services that require TLS and a client certificate."""

import asyncio
import contextlib
import os
import ssl
from dataclasses import replace

import httpx
import pytest
from click.testing import CliRunner
from tests.agents import new_agent
from tests.runtime.locks.servers import etcd_server, nats_server, running
from tests.transports.certificates import Authority

from actonce import Replica, Tls
from actonce.cli.main import commands
from actonce.core.errors import ConfigError
from actonce.guards.tie_breaker import PROBE_KEY
from actonce.locks import LockError, LockRefused, open_locks


@contextlib.contextmanager
def secured(kind, folder, authority):
    own = authority.issue("server")
    if kind == "nats":
        files = (f"--tlscert={own.cert}", f"--tlskey={own.key}", f"--tlscacert={authority.ca}")
        server = nats_server(folder, "--tlsverify", *files)
    else:
        files = (f"--cert-file={own.cert}", f"--key-file={own.key}", f"--trusted-ca-file={authority.ca}")
        server = etcd_server(folder, "--client-cert-auth", *files, scheme="https")
    server.tls = authority.issue("client", mutual=True)
    with running(server):
        yield server


async def read(locks, key="is-there"):
    try:
        return await locks.get(key)
    finally:
        await locks.aclose()


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["nats", "etcd"])
def test_both_sides_need_a_trusted_certificate(kind, tmp_path):
    authority = Authority(tmp_path)
    other = Authority(tmp_path, "other")
    stranger = replace(other.issue("stranger"), ca=authority.ca)
    with secured(kind, tmp_path, authority) as server:
        for tls in (None, Tls(ca=authority.ca), stranger):
            with pytest.raises(LockError):
                asyncio.run(read(open_locks(server.url, tls=tls)))
        with pytest.raises(LockError, match="certificate verify failed"):
            asyncio.run(read(open_locks(server.url, tls=replace(server.tls, ca=other.ca))))

        async def renewed():
            locks = open_locks(server.url, tls=stranger)
            with pytest.raises(LockError):
                await locks.get("is-there")
            authority.issue("stranger")
            os.utime(stranger.cert, (1, 1))
            assert await read(locks) is not None

        def has_probe():
            return asyncio.run(read(server.client(), PROBE_KEY))

        async def declared():
            agent = new_agent("kevin")
            agent.lock(server.url, tls=server.tls)
            agent.task("pay")(lambda ctx, payload: "paid")
            async with Replica(agent, name="a", data=tmp_path / "a", listen="127.0.0.1:0", new=True) as replica:
                await asyncio.to_thread(server.until, "the replica's first write", has_probe)
                assert (await replica.status())["locks"]["trouble"] is None

        asyncio.run(renewed())
        asyncio.run(declared())


@pytest.mark.slow
def test_etcd_with_users_explains_why_it_refuses_a_common_name(tmp_path):
    authority = Authority(tmp_path)
    with secured("etcd", tmp_path, authority) as server:
        context = ssl.create_default_context(cafile=authority.ca)
        context.load_cert_chain(server.tls.cert, server.tls.key)
        with httpx.Client(base_url=f"https://127.0.0.1:{server.port}/v3/auth", verify=context, trust_env=False) as etcd:
            etcd.post("/user/add", json={"name": "root", "password": "sesame"}, timeout=60).raise_for_status()
            etcd.post("/user/grant", json={"user": "root", "role": "root"}, timeout=60).raise_for_status()
            etcd.post("/enable", json={}, timeout=60).raise_for_status()
        with pytest.raises(LockRefused, match="common name"):
            asyncio.run(read(server.client()))


def test_a_missing_file_is_refused_at_the_declaration(tmp_path):
    with pytest.raises(ConfigError, match="cannot be read"):
        new_agent("kevin").lock("etcd://127.0.0.1", tls=Tls(ca=tmp_path / "missing"))


@pytest.mark.parametrize(
    ("flags", "complaint"),
    [
        (["--lock-tls-ca=missing"], "need a lock service"),
        (["--lock=etcd://127.0.0.1", "--lock-tls-ca=missing"], "missing cannot be read"),
        (["--lock=etcd://127.0.0.1", "--lock-tls-key=missing"], "needs --lock-tls-cert"),
        (["--nats-tls-ca=missing"], "need --join nats://"),
        (["--join=nats://127.0.0.1", "--nats-tls-cert=missing"], "missing cannot be read"),
    ],
)
def test_options_that_cannot_work(flags, complaint, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    (tmp_path / "lock_tls_bot.py").write_text("from actonce import Agent\nagent = Agent('kevin')\n")
    result = CliRunner().invoke(commands, ["run", "lock_tls_bot:agent", "--name=a", *flags])
    assert result.exit_code != 0
    assert complaint in f"{result.output} {result.exception}"
