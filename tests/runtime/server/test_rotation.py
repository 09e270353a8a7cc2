"""The secret changes while the replicas run."""

import asyncio
import itertools
import logging
import os
from contextlib import AsyncExitStack

import pytest
from tests.runtime.server.embedded import sees
from tests.runtime.server.secured import SECRET, WAIT_S, cli, http, replica, scoped_token

from actonce import WAN, Client, ConfigError
from actonce.core.auth.secret_list import parse_secrets
from actonce.core.http_protocol import hook_token, http_token
from actonce.server import credentials

pytestmark = pytest.mark.anyio

NEW = b"the secret that replaces the first"
BOTH = b"# actonce secrets\n%s\n%s\n" % (SECRET, NEW)


@pytest.fixture(autouse=True)
def quick_polls(monkeypatch):
    monkeypatch.setattr(credentials, "POLL_S", 0.01)


def holds(count):
    return lambda engine: engine.world.transport.security().secrets == count


@pytest.mark.parametrize(
    ("content", "secrets"),
    [
        (b"one\n", [b"one"]),
        (b"wrapped\nbase64\n", [b"wrapped\nbase64"]),
        (b"# a comment\none\n", [b"# a comment\none"]),
        (b"# actonce secrets\none\n\n# new\n two \none\n", [b"one", b"two"]),
        (b"\xef\xbb\xbf# Actonce secrets \r\none\r\ntwo\r\n", [b"one", b"two"]),
        (b"# actonce secrets\nhex:" + b"wrapped\nbase64\n".hex().encode(), [b"wrapped\nbase64"]),
    ],
)
def test_only_the_header_makes_a_list(content, secrets):
    assert list(parse_secrets(content)) == secrets


@pytest.mark.parametrize("lines", [b"", b"a\nb\nc\nd\ne", b"hex:hunter2", b"hex:", b"hex:\xff"])
def test_a_malformed_list_is_refused_without_quoting_it(lines):
    with pytest.raises(ConfigError) as refused:
        parse_secrets(b"# actonce secrets\n" + lines)
    assert "hunter2" not in str(refused.value)


@pytest.mark.slow
async def test_rotation_under_load_ends_no_link_and_fails_no_call(tmp_path, caplog):
    files = [tmp_path / f"{name}.secret" for name in "abc"]
    async with AsyncExitStack() as stack:
        replicas = []
        for file in files:
            file.write_bytes(SECRET)
            join = {"join": [other.address for other in replicas]} if replicas else {}
            made = replica(tmp_path, file.stem, secret=None, secret_file=file, settings=WAN, **join)
            replicas.append(await stack.enter_async_context(made))
        for each in replicas:
            await sees(each, lambda engine: len(engine.membership.view.members) == 3)
            await sees(each, lambda engine: len(engine.world.transport.security().links) == 2)
        a, b, c = replicas
        token = await scoped_token(a.address)
        clients = [Client(a.address, token=token), Client(b.address, secret=BOTH), Client(c.address, secret=BOTH)]
        done = asyncio.Queue()

        async def load(client):
            async with client:
                for number in itertools.count():
                    assert await (await client.submit("echo", number)).result(WAIT_S) == number
                    done.put_nowait(client)

        async def each_client_completes_a_task():
            while not done.empty():
                done.get_nowait()
            waiting = set(clients)
            while waiting:
                waiting.discard(await done.get())

        async with asyncio.timeout(3 * WAIT_S), asyncio.TaskGroup() as group:
            loads = [group.create_task(load(client)) for client in clients]
            await each_client_completes_a_task()
            caplog.set_level(logging.INFO, "actonce.transports")
            caplog.clear()
            for content in (BOTH, NEW):
                for each, file in zip(replicas, files, strict=True):
                    file.write_bytes(content)
                    await sees(each, holds(len(parse_secrets(content))))
                    await each_client_completes_a_task()
                    if (content, each) == (BOTH, a):
                        assert "a secret of this replica is missing at: b, c" in "".join((await a.status())["degraded"])
                for each in replicas:
                    while (await each.status())["encryption"]["lacking_secret"]:
                        pass
            await each_client_completes_a_task()
            for task in loads:
                task.cancel()
        assert [
            text for text in caplog.messages if text.startswith("link with") and ("lost" in text or "eof" in text)
        ] == []

        async with replica(tmp_path, "d", secret=SECRET, join=[a.address]) as late:
            await sees(late, lambda engine: engine.views.denials.get(a.address) == "wrong secret")
        async with Client(c.address, token=token) as client:
            assert (await client.status())["encryption"]["encrypted"] == ["a", "b"]


async def test_derived_tokens_are_valid_while_their_secret_is_listed(tmp_path):
    file = tmp_path / "secret"
    file.write_bytes(SECRET)

    async def accepted(secret):
        admin = await http(f"http://{a.address}/status", token=http_token(secret))
        hook = await http(f"http://{a.address}/hook/in", token=hook_token(secret, "in"))
        return admin.status_code != 401, hook.status_code != 401

    async with replica(tmp_path, secret=None, secret_file=file) as a:
        assert [await accepted(SECRET), await accepted(NEW)] == [(True, True), (False, False)]
        file.write_bytes(BOTH)
        await sees(a, holds(2))
        assert [await accepted(SECRET), await accepted(NEW)] == [(True, True), (True, True)]
        assert hook_token(NEW, "in") in (await cli("hook", "in", "--secret-file", file)).stdout
        assert "2 secrets" in (await cli("status", "--at", a.address, "--secret-file", file)).stdout
        file.write_bytes(NEW)
        await sees(a, holds(1))
        assert [await accepted(SECRET), await accepted(NEW)] == [(False, False), (True, True)]


async def test_a_file_that_would_cut_the_replica_off_changes_nothing(tmp_path, caplog):
    file = tmp_path / "secret"
    file.write_bytes(SECRET)
    async with replica(tmp_path, secret=None, secret_file=file) as a:
        for content, said in ((NEW, "only at a restart"), (b"# actonce secrets", "lists 0"), (None, "cannot be read")):
            file.unlink() if content is None else file.write_bytes(content)
            await sees(a, lambda _, said=said: said in caplog.text)
            assert (await http(f"http://{a.address}/status")).status_code == 200


async def test_a_file_that_outgrows_its_limit_changes_nothing(tmp_path, caplog):
    file = tmp_path / "secret"
    file.write_bytes(SECRET)
    async with replica(tmp_path, secret=None, secret_file=file) as a:
        file.write_bytes(BOTH)
        await sees(a, holds(2))
        os.truncate(file, credentials.FILE_BYTES_MAX + 1)
        await sees(a, lambda _: "exceeds the limit of 64 MiB" in caplog.text)
        await sees(a, holds(2))


async def test_a_pipe_is_not_read_again(tmp_path, caplog):
    os.mkfifo(tmp_path / "pipe")
    async with replica(tmp_path, secret_file=tmp_path / "pipe") as a:
        assert await (await a.submit("echo", 1)).result(WAIT_S) == 1
    assert credentials._read_again(tmp_path / "pipe") is None
    assert "secret file" not in caplog.text


@pytest.mark.parametrize("line_end", ["\n", "\r\n", "\r"])
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
def test_a_list_is_read_as_any_editor_saves_it(encoding, line_end):
    content = f"# actonce secrets{line_end}old{line_end}new{line_end}".encode(encoding)
    assert parse_secrets(content) == parse_secrets(content.rstrip(b"\r\n")) == (b"old", b"new")


@pytest.mark.parametrize("line_end", ["\n", "\r\n", "\r"])
@pytest.mark.parametrize("encoding", ["utf-16", "utf-16-le", "utf-16-be", "utf-32"])
def test_a_list_in_utf_16_is_not_taken_for_one_secret(encoding, line_end):
    content = f"# actonce secrets{line_end}old{line_end}new{line_end}".encode(encoding)
    with pytest.raises(ConfigError, match=r"^the secret is a list, but is not UTF-8 text: save it as UTF-8$"):
        parse_secrets(content)
