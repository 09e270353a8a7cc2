"""Servers that answer as no lock service does: each request ends, in time, and nothing ends the loop of the engine."""

import asyncio
import gc
import logging
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any
from unittest.mock import AsyncMock

import pytest

from actonce.locks import LockConflict, LockError, LockUnreachable, Register, open_locks
from actonce.locks import etcd as etcd_locks
from actonce.locks import nats as nats_locks
from actonce.server.locks import EdgeLocks
from actonce.sim.loop import VirtualLoop

Serve = Callable[[asyncio.StreamReader, asyncio.StreamWriter], Awaitable[None]]

INFO = b'INFO {"server_id":"x","version":"2.10.0","max_payload":1048576,"headers":true}\r\n'
COUNTS = b'"messages":0,"bytes":0,"first_seq":0,"last_seq":0,"consumer_count":0'
STREAM = b'{"config":{"name":"KV_x","storage":"file","max_age":0},"state":{%s}}' % COUNTS
DEEP = b"[" * 100_000
WORDS = (
    *(b"", b"\r\n", b"\xff\xfe\r\n", b"-ERR 'x'\r\n", b"-ERR '\xff'\r\n", b"-ERR\r\n", b"-ERR 'stale connection'\r\n"),
    *(b"INFO {\r\n", b"INFO null\r\n", b"INFO [1]\r\n", b'INFO {"connect_urls":[1]}\r\n', b"INFO \xff\r\n"),
    *(b'INFO {"connect_urls":["["]}\r\n', b'INFO {"connect_urls":5,"ldm":true}\r\n', b'INFO {"tls_required":true}\r\n'),
    *(b'INFO {"max_payload":"x","nonce":5,"auth_required":1}\r\n', b"INFO " + DEEP + b"\r\n", b"INFO " + DEEP),
    *(b"MSG x y z\r\n", b"MSG a 1 99999999999999999999\r\n", b"MSG a 7 1\r\nx\r\n", b"HMSG a 1 9 3\r\nNATS/1.0\r\n"),
    *(b"HMSG a 1 12 12\r\nNATS/1.0\r\n\xff\xff\r\n", b"PONG\r\nPONG\r\nPONG\r\n", b"HTTP/1.1 400 Bad Request\r\n\r\n"),
)
BODIES = (
    *(b"", b"null", b"[]", b"{}", b"5", b"\xff", b"{", DEEP, b'{"error":null}', b'{"error":5}', b'{"error":{}}'),
    *(b'{"error":{"code":"x","err_code":[],"description":5}}', b'{"error":{"code":404}}', b'{"config":5}'),
    *(b'{"config":{"name":5,"storage":5,"max_age":"x"}}', b'{"message":5}', b'{"message":{}}', b'{"message":null}'),
    *(b'{"message":{"data":"!","seq":"x","hdrs":"!"}}', b'{"message":{"data":5,"seq":-1}}', b'{"seq":"x","stream":5}'),
    *(b'{"kvs":null}', b'{"kvs":5}', b'{"kvs":[5]}', b'{"kvs":[{}]}', b'{"kvs":[{"mod_revision":"x","value":5}]}'),
    *(b'{"kvs":[{"mod_revision":[],"value":"!"}]}', b'{"succeeded":true}', b'{"succeeded":1,"header":{"revision":{}}}'),
    *(b'{"ID":{}}', b'{"message":"auth token"}', b'{"error":{"a":[]}}', b'{"kvs":[{"mod_revision":1e999}]}'),
)


def nats_says(word: bytes, instead_of: str, *, then_close: bool) -> Serve:
    """Says `word` in place of one of its ordinary answers: "INFO", "PONG", or that to a request."""

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        async def hostile() -> None:
            writer.write(word)
            if then_close:
                await writer.drain()
                writer.close()

        if instead_of == "INFO":
            await hostile()
        else:
            writer.write(INFO)
        while line := await reader.readline():
            if line.startswith(b"PING"):
                await (hostile() if instead_of == "PONG" else _write(writer, b"PONG\r\n"))
            elif line.startswith((b"PUB", b"HPUB")):
                await hostile()

    return serve


def nats_answers(body: bytes, *, bucket: bool) -> Serve:
    """Answers requests with `body`; all of them, or all but the one whether there is a bucket."""

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(INFO)
        while line := await reader.readline():
            if line.startswith(b"PING"):
                writer.write(b"PONG\r\n")
            elif line.startswith((b"PUB", b"HPUB")):
                _, subject, reply, *_ = line.split()
                said = STREAM if bucket and b"STREAM.INFO" in subject else body
                writer.write(b"MSG %s 1 %d\r\n%s\r\n" % (reply, len(said), said))

    return serve


def etcd_answers(raw: bytes) -> Serve:
    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        writer.write(raw)
        await writer.drain()
        writer.close()

    return serve


def over_http(body: bytes, status: bytes = b"200 OK") -> bytes:
    return b"HTTP/1.1 %s\r\nContent-Length: %d\r\n\r\n%s" % (status, len(body), body)


async def _write(writer: asyncio.StreamWriter, data: bytes) -> None:
    writer.write(data)


async def ask(scheme: str, serve: Serve) -> list[Any]:
    """What a read and a write came to."""

    connections: list[asyncio.Task[Any] | None] = []

    async def serving(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        connections.append(asyncio.current_task())
        with suppress(OSError, asyncio.IncompleteReadError):
            await serve(reader, writer)
        writer.close()
        with suppress(OSError):
            await writer.wait_closed()

    server = await asyncio.start_server(serving, "127.0.0.1", 0)
    port = server.sockets[0].getsockname()[1]
    locks = EdgeLocks(open_locks(f"{scheme}://127.0.0.1:{port}/x"))
    answers: list[Any] = []
    got, put = asyncio.Event(), asyncio.Event()

    def keep(answer: Any, done: asyncio.Event) -> None:
        answers.append(answer)
        done.set()

    locks.get("key", lambda answer: keep(answer, got))
    await got.wait()
    locks.put("key", b"value", 0, lambda answer: keep(answer, put))
    await put.wait()
    await locks.aclose()
    server.close()
    await asyncio.gather(*filter(None, connections))
    return answers


def all_end(cases: list[tuple[str, Serve]]) -> None:
    raised: list[Any] = []

    async def go() -> list[list[Any]]:
        asyncio.get_running_loop().set_exception_handler(lambda loop, context: raised.append(context))
        found = await asyncio.wait_for(asyncio.gather(*(ask(*case) for case in cases)), 60.0)
        gc.collect()  # a task says when it is freed that nobody asked for its exception
        return found

    for got, put in asyncio.run(go()):
        assert got is None or isinstance(got, LockError | Register)
        assert got is None or isinstance(got, LockError) or type(got.revision) is int
        assert isinstance(put, LockError | int)
    assert not raised


class Unclosed:
    """A service of a user, whose connection breaks or hangs when it is closed."""

    where = "here"

    def __init__(self, *, hangs: bool) -> None:
        self.hangs = hangs

    async def get(self, key: str) -> Register | None:
        return None

    async def put(self, key: str, value: bytes, expected: int) -> int:
        return 1

    async def aclose(self) -> None:
        if self.hangs:
            await asyncio.Event().wait()
        raise OSError("the pipe is gone")


@pytest.mark.parametrize("hangs", [False, True])
def test_one_that_cannot_be_closed_does_not_keep_a_replica_from_its_end(
    hangs: bool, caplog: pytest.LogCaptureFixture
) -> None:
    """What comes after it says goodbye to the others, and lets go of the port."""

    async def end() -> None:
        await EdgeLocks(Unclosed(hangs=hangs)).aclose()

    with caplog.at_level(logging.WARNING, "actonce"), asyncio.Runner(loop_factory=VirtualLoop) as runner:
        runner.run(end())
    assert ["could not be closed" in record.getMessage() for record in caplog.records] == [True]


@pytest.fixture(autouse=True)
def soon(monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level("CRITICAL", "nats")
    for module in (nats_locks, etcd_locks):
        monkeypatch.setattr(module, "REQUEST_S", 1.0)


@pytest.mark.slow
def test_a_nats_server_that_talks_nonsense() -> None:
    places = [(word, at, close) for word in WORDS for at in ("INFO", "PONG", "answer") for close in (False, True)]
    places = [place for place in places if place[2] or place[1] == "answer"]
    all_end([("nats", nats_says(word, at, then_close=close)) for word, at, close in places])


@pytest.mark.slow
def test_answers_of_nats_that_are_no_answers() -> None:
    all_end([("nats", nats_answers(body, bucket=bucket)) for body in BODIES for bucket in (False, True)])


@pytest.mark.slow
def test_a_permission_that_is_missing_at_nats_is_told() -> None:
    refusal = b"-ERR 'Permissions Violation for Publish to \"$JS.API\"'\r\n"
    for answer in asyncio.run(ask("nats", nats_says(refusal, "request", then_close=False))):
        assert "permissions violation for publish" in str(answer).lower()


@pytest.mark.parametrize("code", [10071, 10164])
def test_whoever_comes_second_at_nats_is_told_so(code: int) -> None:
    """By another code where the bucket has replicas. Any other error ends the connection, and all that is under way."""
    said = b'{"error":{"code":400,"err_code":%d,"description":"wrong last sequence"}}' % code
    _, put = asyncio.run(ask("nats", nats_answers(said, bucket=True)))
    assert isinstance(put, LockConflict)


@pytest.mark.slow
def test_answers_of_etcd_that_are_no_answers() -> None:
    said = [over_http(body, status) for body in BODIES for status in (b"200 OK", b"503 No", b"999 \xff")]
    cut = [b"", b"\xff", b"HTTP/1.1", b"HTTP/1.1 200 OK\r\n\xff: x\r\n\r\n", over_http(b"{}")[:-1]]
    all_end([("etcd", etcd_answers(raw)) for raw in (*said, *cut)])


def test_a_write_of_which_only_a_proxy_tells_may_have_been_done() -> None:
    page = etcd_answers(over_http(b"<html>", b"502 Bad Gateway"))
    assert [type(answer) for answer in asyncio.run(ask("etcd", page))] == [LockUnreachable, LockUnreachable]


def test_etcd_is_logged_in_to_anew_when_its_users_have_changed(monkeypatch: pytest.MonkeyPatch) -> None:
    """Tokens that are JWT say of which revision of the users they are, and no other one is good."""
    users = 1

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        nonlocal users
        while True:
            head = (await reader.readuntil(b"\r\n\r\n")).lower()  # after the body of the request before
            if b"/auth/authenticate" in head:
                writer.write(over_http(b'{"token":"%d"}' % users))
            elif b"authorization: %d\r\n" % users in head:
                writer.write(over_http(b'{"ID":"1","succeeded":true,"header":{"revision":"7"}}'))
                users += b"/kv/range" in head
            else:
                why = b"revision of auth store is old" if b"authorization:" in head else b"user name is empty"
                writer.write(over_http(b'{"message":"etcdserver: %s"}' % why, b"400 Bad Request"))

    monkeypatch.setenv("ACTONCE_LOCK_USER", "me")
    assert asyncio.run(ask("etcd", serve)) == [None, 7]


def test_a_nats_server_without_tls_is_not_told_the_password(monkeypatch: pytest.MonkeyPatch) -> None:
    """Nor is somebody who answers in the place of one that has it."""
    heard: list[bytes] = []

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(INFO)
        heard.append(await reader.read(1_000))

    monkeypatch.setenv("ACTONCE_LOCK_USER", "me")
    monkeypatch.setenv("ACTONCE_LOCK_PASSWORD", "secret")
    for answer in asyncio.run(ask("nats+tls", serve)):
        assert "it does not ask for TLS" in str(answer)
    assert not any(heard)


def test_why_there_is_no_tls_with_etcd_is_told(monkeypatch: pytest.MonkeyPatch) -> None:
    """In words of OpenSSL, whose numbers are other errors elsewhere; or why there is nothing to trust."""

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.read(1)
        writer.write(over_http(b"{}"))

    monkeypatch.setattr(etcd_locks, "REQUEST_S", 60.0)  # a busy machine may take long to read all authorities
    assert "[SSL" in str(asyncio.run(ask("etcd+tls", serve))[0])
    monkeypatch.setenv("SSL_CERT_FILE", "/nowhere")
    assert str(asyncio.run(ask("etcd+tls", serve))[0]) == "no such file or directory"


def test_a_nats_request_is_answered_if_both_of_its_timeouts_expire_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """The request has a timeout, and so has the attempt to connect. A stalled loop fires both in one turn."""

    async def connect(*_: Any, **options: Any) -> None:
        loop = asyncio.get_running_loop()
        clock = loop.time
        monkeypatch.setattr(loop, "time", lambda: clock() + 2 * nats_locks.REQUEST_S)
        for _turn in range(10):
            await asyncio.sleep(0)

    monkeypatch.setattr(nats_locks.NatsClient, "connect", connect)
    monkeypatch.setattr(nats_locks.NatsClient, "abort", AsyncMock())
    with pytest.raises(LockUnreachable, match="no answer within"):
        asyncio.run(open_locks("nats://127.0.0.1:1/x").get("key"))
