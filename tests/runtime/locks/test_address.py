"""URLs of lock services, and what an agent without one is told."""

import sys
from pathlib import Path

import pytest
from click.testing import CliRunner
from tests.agents import new_agent
from tests.runtime.locks.servers import Server, nats_server, running

from actonce import LAN, Agent, Replica
from actonce.cli.main import commands
from actonce.core.errors import ConfigError
from actonce.core.lock_service import LockRefused
from actonce.locks import open_locks, parse_lock_url
from actonce.locks.nats import NatsLocks
from actonce.server.engine_thread import Setup


def test_parts() -> None:
    address = parse_lock_url("nats+tls://me:p%40ss@one.example,[::1]:4223/agents")
    assert (address.scheme, address.tls, address.folder) == ("nats", True, "agents")
    assert address.hosts == ("one.example:4222", "[::1]:4223")
    assert (address.user, address.password) == ("me", "p@ss")
    assert address.where == "nats+tls://one.example:4222,[::1]:4223/agents"


def test_defaults_and_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("ACTONCE_LOCK_USER", "token")
    address = parse_lock_url("etcd://localhost")
    assert (address.where, address.user) == ("etcd://localhost:2379/actonce", "token")


@pytest.mark.parametrize(
    "url",
    ["redis://h", "nats:h", "nats+ssl://h", "nats://h:0", "nats://h:99999", "nats://", "nats://h/a.b", "nats://a b"],
)
def test_not_a_url(url: str) -> None:
    with pytest.raises(ConfigError, match="is not the URL of a lock service"):
        parse_lock_url(url)


@pytest.mark.parametrize(
    ("url", "cause"), [("etcd://a,b:0", "host 2 is not HOST or HOST:PORT"), ("nats://a/b.c", "must be a name of")]
)
def test_the_wrong_part_is_named(url: str, cause: str) -> None:
    with pytest.raises(ConfigError, match=cause):
        parse_lock_url(url)


@pytest.mark.parametrize(
    ("url", "where"),
    [
        ("postgresql://db.example/app", "postgresql://db.example/app"),
        ("postgres://me:secret@db.example:6432/my-app?sslmode=require", "postgresql://db.example:6432/my-app"),
        ("postgresql+tls://one,[::1]:5433/app", "postgresql+tls://one,[::1]:5433/app"),
        ("postgresql://me@db.example", "postgresql://db.example/"),
        ("postgresql:///app?host=/cloudsql/project:region:name", "postgresql:///app"),
        ("postgresql://%2Frun%2Fpostgresql/app", "postgresql://%2Frun%2Fpostgresql/app"),
        ("postgresql://?service=app", "postgresql:///"),
        ("postgresql://me@server:secret@db.example/app", "postgresql://db.example/app"),
        ("postgresql://me:1/secret@secret?secret#@db.example/app", "postgresql://db.example/app"),
        ("postgresql://db.example:5432?password=secret@secret", "postgresql://db.example:5432/"),
    ],
)
def test_urls_of_postgres_are_shown_without_credentials(url: str, where: str) -> None:
    address = parse_lock_url(url)
    assert address.where == where
    assert "secret" not in repr(address)


def test_without_psycopg_the_extra_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "psycopg", None)
    monkeypatch.delitem(sys.modules, "actonce.locks.postgres", raising=False)
    new_agent("kevin").lock("postgresql://127.0.0.1/app")  # a test of the agent needs no driver
    with pytest.raises(ConfigError, match="actonce install postgres"):
        open_locks("postgresql://127.0.0.1/app")


@pytest.mark.parametrize(
    "url",
    [
        "nats://me:secret@host:0/x",
        "nats:/me:secret@host/x",
        "etcd://host/x?password=secret",
        "postgresql://me:secret",
        "postgresql://me:secret?a=secret@host/app",
        "postgresql://host/app&password=secret",
        "postgresql+asyncpg://host/app?password=secret",
        "host=db.example password=secret",
    ],
)
def test_credentials_are_not_repeated(url: str) -> None:
    with pytest.raises(ConfigError) as caught:
        parse_lock_url(url)
    assert "secret" not in str(caught.value)


def test_reports_of_crashes_hold_no_secrets() -> None:
    """Those who collect them show the variables of each frame."""
    url = "nats://me:sesame@host"
    agent = new_agent("kevin")
    agent.lock(url)
    setup = Setup(agent, "a", Path("unused"), "127.0.0.1:0", (), None, b"sesame", new=False, settings=LAN)
    assert "sesame" not in f"{setup!r} {parse_lock_url(url)!r}"


def fenced_agent() -> Agent:
    agent = new_agent("kevin")
    agent.task("pay", guard="fenced")(lambda ctx, payload: None)
    return agent


def test_without_a_lock_service() -> None:
    """It says what to do."""
    with pytest.raises(ConfigError, match=r"pay: guard='fenced' needs a tie-breaker: declare one with agent\.lock"):
        Replica(fenced_agent(), name="a", data="unused")
    with pytest.raises(ConfigError, match="is not the URL of a lock service"):
        fenced_agent().lock("redis://host")
    assert CliRunner().invoke(commands, ["run", "nowhere:agent", "--name", "a", "--lock", "nats://h"]).exit_code != 0


def test_a_bucket_in_memory_is_refused(tmp_path_factory: pytest.TempPathFactory) -> None:
    """A restart would forget who holds what."""
    import nats
    from nats.js.api import KeyValueConfig, StorageType

    with running(nats_server(tmp_path_factory.mktemp("nats"))) as server:

        async def test() -> None:
            client = await nats.connect(f"nats://127.0.0.1:{server.port}")
            for name, storage, ttl in (("fast", StorageType.MEMORY, None), ("short", StorageType.FILE, 60.0)):
                await client.jetstream().create_key_value(KeyValueConfig(bucket=name, storage=storage, ttl=ttl))
            await client.close()
            for name, why in (("fast", "is in memory"), ("short", "forgets keys after 60 s")):
                locks = NatsLocks(parse_lock_url(f"nats://127.0.0.1:{server.port}/{name}"))
                for _ in range(2):  # by the second request there is a connection
                    with pytest.raises(LockRefused, match=why):
                        await locks.get("k")
                await locks.aclose()

        server.run(test)


def test_wrong_credentials_are_named(tmp_path_factory: pytest.TempPathFactory) -> None:
    server = nats_server(tmp_path_factory.mktemp("nats"), "--user", "me", "--pass", "right")
    server.url = server.url.replace("//", "//me:right@")
    with running(server):
        server.run(lambda: refused(server))


async def refused(server: Server) -> None:
    locks = NatsLocks(parse_lock_url(server.url.replace("right", "wrong")))
    with pytest.raises(LockRefused, match="it wants other credentials"):
        await locks.get("k")
    await locks.aclose()
