"""PostgreSQL as lock service, on real servers: their settings, users, standbys, TLS and a pooler."""

import asyncio
import logging
import shutil
import traceback
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import replace
from urllib.parse import quote

import pytest
from tests.marks import require
from tests.runtime.locks.postgres_servers import PgBouncer, Postgres
from tests.runtime.locks.servers import running
from tests.transports.certificates import Authority

from actonce import Tls
from actonce.core.errors import ConfigError
from actonce.locks import LockConflict, LockError, LockRefused, LockUnreachable, Register, open_locks
from actonce.locks.contract_suite import LockContract, put_until

pytestmark = pytest.mark.slow

ODD_PASSWORD = "se@sa/me?x:y#z ü'\\%"


@pytest.fixture
def start(tmp_path):
    """Starts a server, which runs until the test ends."""
    with ExitStack() as stack:
        yield lambda kind, *arguments, **options: stack.enter_context(running(kind(tmp_path, *arguments, **options)))


def get(url, key="k", tls=None):
    return asyncio.run(open_locks(url, tls=tls).get(key))


def put(url, value, expected, key="k"):
    return asyncio.run(open_locks(url).put(key, value, expected))


class TestPostgres(LockContract):
    @pytest.fixture
    def bench(self, start):
        """With these defaults, a crash would lose the last writes."""
        return start(Postgres, "synchronous_commit=off", "wal_writer_delay=10s")


class TestBehindPgBouncer(LockContract):
    @pytest.fixture
    def bench(self, start):
        return start(PgBouncer, start(Postgres))


def test_the_loser_of_a_race_gets_a_conflict_whatever_the_default_isolation(start):
    server = start(Postgres, "default_transaction_isolation=serializable")
    revision = put(server.url, b"open", 0)
    with ThreadPoolExecutor(1) as thread, server.connect() as winner:
        with winner.transaction():
            winner.execute("UPDATE actonce_locks SET revision = revision + 1")
            loser = thread.submit(put, server.url, b"mine", revision)
            server.until("the loser to wait", lambda: server.sql("SELECT 1 FROM pg_locks WHERE NOT granted"))
        assert isinstance(loser.exception(), LockConflict)


def test_a_pooled_connection_keeps_none_of_our_settings(start):
    pooler = start(PgBouncer, start(Postgres, "synchronous_commit=off"))
    put(pooler.url, b"one", 0)
    with require("psycopg").connect(pooler.url) as application:
        settings = "SELECT current_setting('synchronous_commit'), current_setting('statement_timeout')"
        assert application.execute(settings).fetchone() == ("off", "0")


def test_many_may_create_the_table_at_once_on_uvloop(start):
    server = start(Postgres)

    async def write_all():
        return await asyncio.gather(*(server.client().put(f"k{number}", b"", 0) for number in range(6)))

    async def read_frozen():
        server.hang()
        with pytest.raises(LockUnreachable, match="no answer within 2 s"):
            await server.client().get("k")

    assert require("uvloop").run(write_all()) == [1] * 6
    require("uvloop").run(read_frozen())


def test_a_user_who_may_not_create_the_table_is_told_what_to_run(start):
    server = start(Postgres)
    server.sql("CREATE USER shop PASSWORD 'sesame'; REVOKE CREATE ON SCHEMA public FROM PUBLIC")
    url = server.url.replace("postgres@", "shop:sesame@")
    with pytest.raises(LockRefused, match="may not create the table") as refusal:
        get(url)
    server.sql(str(refusal.value).split("`")[1])
    with pytest.raises(LockRefused, match="grant this user SELECT, INSERT and UPDATE"):
        get(url)
    server.sql("GRANT SELECT, INSERT, UPDATE ON actonce_locks TO shop")
    assert put(url, b"two", put(url, b"one", 0)) == 2
    assert get(url) == Register(b"two", 2)


def test_a_password_works_wherever_it_is_given_and_is_never_shown(start, monkeypatch, caplog):
    caplog.set_level(logging.DEBUG, "psycopg")
    server = start(Postgres)
    server.sql(f"CREATE USER shop SUPERUSER PASSWORD $${ODD_PASSWORD}$$")
    place = f"127.0.0.1:{server.port}/postgres"
    encoded = quote(ODD_PASSWORD, safe="")
    urls = [f"shop:{ODD_PASSWORD}@{place}", f"shop:{encoded}@{place}", f"{place}?user=shop&password={encoded}", place]
    monkeypatch.setenv("ACTONCE_LOCK_USER", "shop")
    for url in urls:
        monkeypatch.setenv("ACTONCE_LOCK_PASSWORD", ODD_PASSWORD if url == place else "overridden")
        assert get(f"postgresql://{url}") is None

    server.sql("ALTER USER shop PASSWORD 'another'")
    for url in urls:
        locks = open_locks(f"postgresql://{url}")
        with pytest.raises(LockRefused, match=r"password authentication failed.*ACTONCE_LOCK_PASSWORD") as refusal:
            asyncio.run(locks.get("k"))
        assert locks.where == f"postgresql://{place}"
        shown = f"{locks!r} {traceback.format_exception(refusal.value)} {caplog.text}"
        assert "sa/me" not in shown
        assert "sa%2Fme" not in shown


@pytest.mark.parametrize("parameters", ["password=ses%zzame", "password=open&sesame", "sesame=1", "password=ses%00"])
def test_parameters_that_libpq_refuses_are_not_repeated(parameters):
    require("psycopg")
    with pytest.raises(ConfigError, match="libpq does not know or cannot read") as refusal:
        open_locks(f"postgresql://127.0.0.1/shop?{parameters}")
    assert parameters.rpartition("=")[2] not in str(refusal.value)
    assert refusal.value.__suppress_context__


def test_a_standby_is_never_read_and_the_primary_is_found(start, tmp_path):
    primary = start(Postgres)
    revision = put(primary.url, b"old", 0)
    standby = start(Postgres, primary=primary)
    with ExitStack() as stack:
        pooler = PgBouncer(tmp_path, standby)
        stack.callback(pooler.close)
        pooler.start()
        pooler.until("PgBouncer", lambda: "process up" in (tmp_path / "server.log").read_text())
        standby.sql("SELECT pg_wal_replay_pause()")
        revision = put(primary.url, b"new", revision)
        for url in (standby.url, pooler.url):
            with pytest.raises(LockUnreachable, match="it is a standby"):
                get(url)
            with pytest.raises(LockUnreachable, match="it is a standby"):
                put(url, b"late", 1)

    both = standby.url.replace(f":{standby.port}", f":{standby.port},127.0.0.1:{primary.port}")
    assert get(both) == Register(b"new", revision)
    standby.hang()
    with pytest.raises(LockConflict):
        asyncio.run(put_until(open_locks(both), "k", b"", 0))


def test_a_write_that_a_synchronous_standby_lacks_is_not_read(start):
    """A failover would lose it. The requests that we give up meanwhile must not use up the server's connections."""
    server = start(Postgres, "synchronous_standby_names=absent", "synchronous_commit=local")
    server.sql("CREATE TABLE actonce_locks (key text PRIMARY KEY, value bytea, revision bigint)")
    server.sql("INSERT INTO actonce_locks VALUES ('k', 'open', 1)")
    with pytest.raises(LockUnreachable, match="no answer within 2 s"):
        put(server.url, b"mine", 1)
    with pytest.raises(LockUnreachable, match="no answer within 2 s"):
        get(server.url)
    ours = "SELECT wait_event FROM pg_stat_activity WHERE application_name = 'actonce'"
    server.until("the read to end", lambda: server.sql(ours) == [("SyncRep",)])


def test_tls_by_options_and_by_libpqs_parameters(tmp_path, monkeypatch):
    authority = Authority(tmp_path)
    other = Authority(tmp_path, "other")
    own = authority.issue("server")
    client = authority.issue("certified", mutual=True)
    client.key.chmod(0o600)
    server = Postgres(tmp_path, "ssl=on", f"ssl_ca_file={authority.ca.name}")
    for file in (own.cert, own.key, authority.ca):
        shutil.copy(file, server.home)
    with running(server):
        server.sql("CREATE USER certified SUPERUSER")
        url = server.url.replace("postgres@", "certified@")
        assert get(url, tls=client) is None
        assert (
            get(f"{url}?sslmode=verify-full&sslrootcert={client.ca}&sslcert={client.cert}&sslkey={client.key}") is None
        )
        with pytest.raises(LockError, match="requires a valid client certificate"):
            get(url, tls=Tls(ca=authority.ca))
        with pytest.raises(LockError, match="certificate verify failed"):
            get(f"{url}?sslmode=disable", tls=replace(client, ca=other.ca))
        with pytest.raises(LockError, match="does not match host name"):
            get(f"{server.url}?host=db.example&hostaddr=127.0.0.1", tls=client)

        by_scheme = server.url.replace("://", "+tls://")
        monkeypatch.setenv("SSL_CERT_FILE", str(other.ca))
        with pytest.raises(LockError, match="certificate verify failed"):
            get(by_scheme)
        monkeypatch.setenv("SSL_CERT_FILE", str(authority.ca))
        assert get(by_scheme) is None


def test_tls_options_never_fall_back_to_clear_text(start, tmp_path):
    with pytest.raises(LockError, match="does not support SSL"):
        get(start(Postgres).url, tls=Tls(ca=Authority(tmp_path).ca))
