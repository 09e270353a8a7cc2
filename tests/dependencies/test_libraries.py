"""Private parts of libraries, and their error texts, that no test of a feature would miss."""

import asyncio
import contextlib
import io
import socket
import subprocess
import sys

import httpcore
import pytest
import uvicorn
from nats.js.errors import APIError
from pycrdt import Array, Doc
from tests.marks import first_is_quick, require
from tests.nats_cluster import WAIT_S, NatsCluster
from tests.release.program import CURRENT

from actonce.client.network import Fault, Message, NoAnswer, _translated
from actonce.features.changes import http
from actonce.server.host_process import SERVERS
from actonce_crdt import DocumentPoisoned, TextDocument
from actonce_transports.nats_client import create_replicated, is_refusal, open_client


@pytest.mark.parametrize(
    ("answer", "fault"),
    [
        (b"", Fault.CLOSED),
        (b"HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nhalf", Fault.CLOSED),
        (b"SSH-2.0-OpenSSH\r\n\r\n", Fault.FOREIGN),
    ],
    ids=["nothing", "half a body", "another protocol"],
)
def test_a_closed_connection_is_told_from_another_protocol(answer, fault):
    message = Message(address="a:1", method="GET", target="/", headers={}, body=b"", connect_s=1, timeout_s=1)
    pool = httpcore.ConnectionPool(network_backend=httpcore.MockBackend([answer]))
    with pool, pytest.raises(NoAnswer) as raised, _translated(message):
        pool.request("GET", "http://a:1/")
    assert raised.value.fault is fault


@pytest.mark.parametrize("package", first_is_quick(["httpx", "httpx2", "requests"]))
def test_a_stored_response_keeps_the_body_that_was_read(package):
    if package == "requests":
        response = require(package).Response()
        response.raw = io.BytesIO(b"slow down")
    else:
        response = require(package).Response(429, content=b"slow down")
    assert response.content == b"slow down"
    assert http.decode(*http.encode(response)).content == b"slow down"


DJANGO_ROW = """
import django.conf
django.conf.settings.configure(INSTALLED_APPS=["django.contrib.contenttypes"])
django.setup()
from django.contrib.contenttypes.models import ContentType
from actonce.features.changes.objects import is_row
assert is_row(ContentType())
"""


@pytest.mark.slow
def test_an_instance_of_a_django_model_is_a_row():
    """In a process of its own, since Django's settings are global."""
    require("django")
    subprocess.run([sys.executable, "-c", DJANGO_ROW], env=CURRENT.environment(), check=True)


@pytest.mark.parametrize("imported", first_is_quick(["uvicorn", "sse_starlette"]))
def test_the_signal_handler_of_uvicorn_is_recognised_by_its_module(imported):
    """The MCP SDK imports sse_starlette, which replaces that handler."""
    require(imported)
    assert uvicorn.Server.handle_exit.__module__.startswith(SERVERS)


def test_a_panic_of_pycrdt_poisons_a_text_document(monkeypatch):
    def panic(*_):
        Doc()["numbers"] = Array([2**70])

    document = TextDocument(1)
    version = document.read("name")
    update = document.edit("name", version.text, version.number, ("x",)).update
    receiver = TextDocument(2)
    monkeypatch.setattr(Doc, "apply_update", panic)
    with pytest.raises(DocumentPoisoned, match="Panic"):
        receiver.take(receiver.parse(update))


@contextlib.asynccontextmanager
async def nats_client_and_its_peer():
    """Yield a connected client, and the socket of a server that reads nothing more."""
    loop = asyncio.get_running_loop()
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.setblocking(False)
        hosts = [f"127.0.0.1:{listener.getsockname()[1]}"]
        opening = asyncio.create_task(open_client(hosts, tls=None, user="", password="", within_s=WAIT_S))
        peer, _ = await loop.sock_accept(listener)
    with peer:
        await loop.sock_sendall(peer, b'INFO {"max_payload": 100000000}\r\n')
        received = b""
        while not received.endswith(b"PING\r\n"):
            received += await loop.sock_recv(peer, 4096)
        await loop.sock_sendall(peer, b"PONG\r\n")
        client = await opening
        try:
            yield client, peer
        finally:
            await client.abort()


@pytest.mark.anyio
async def test_a_nats_command_reaches_the_socket_before_the_event_loop_turns():
    async with nats_client_and_its_peer() as (client, peer):
        await client.publish("subject", b"x")
        peer.settimeout(5)  # blocks the loop
        assert peer.recv(4096).startswith(b"PUB subject")


@pytest.mark.anyio
async def test_an_aborted_nats_client_drops_its_unsent_bytes_and_ends_its_tasks():
    payload = bytes(32 * 2**20)
    before = asyncio.all_tasks()
    async with nats_client_and_its_peer() as (client, peer):
        await client.subscribe("subject", cb=asyncio.Queue().put)
        client.publish_now("subject", payload)
        await client.abort()
        assert asyncio.all_tasks() <= before
        received = 0
        with contextlib.suppress(ConnectionResetError):
            while part := await asyncio.get_running_loop().sock_recv(peer, 2**20):
                received += len(part)
    assert received < len(payload)


@pytest.mark.anyio
async def test_a_stream_gets_no_fewer_copies_because_a_nats_node_is_offline():
    """The error is made up, because the current server places a stream although one of three nodes is down."""

    async def create(copies):
        assert copies == 3
        raise APIError(code=400, err_code=10005, description="no suitable peers for placement, peer offline")

    with pytest.raises(APIError):
        await create_replicated(create)


def test_a_nats_server_that_gets_no_credentials_in_time_refuses_in_words_that_we_know(tmp_path):
    config = "authorization { user: me, password: sesame, timeout: 0.05 }"
    with (
        NatsCluster(tmp_path, config=config) as server,
        socket.create_connection(("127.0.0.1", server.ports[0]), WAIT_S) as connection,
        connection.makefile() as lines,
    ):
        assert is_refusal(Exception(next(line for line in lines if line.startswith("-ERR"))))
