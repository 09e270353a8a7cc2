"""Without a secret, a listener trusts only its own user and root. These tests connect only to their own listeners."""

import asyncio
import socket
import sys

import pytest
from tests.users import needs_root, socket_of

from actonce_transports import HttpResponse, Identity, WebsocketTransport, local_users
from actonce_transports.address import parse_address
from actonce_transports.contract_tools import Recorder
from actonce_transports.local_users import is_other_user
from actonce_transports.websocket_messages import LINK_PATH, SUBPROTOCOL

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="only Linux names the user of a socket")

OTHER = 54321
UPGRADE = (
    "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n"
    "Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Protocol: {protocol}\r\n"
)


@pytest.fixture(params=["kernel", "tables"])
def source(request, monkeypatch, tmp_path):
    """Leave only one of the two ways to find a socket."""
    if request.param == "kernel":
        monkeypatch.setattr(local_users, "TABLES", tmp_path)
    else:
        monkeypatch.setattr(local_users, "_ask_kernel", lambda *_: None)


@pytest.fixture
def server():
    with socket.create_server(("127.0.0.1", 0)) as listening:
        yield listening


@needs_root
@pytest.mark.parametrize(
    ("listen", "dial"), [("127.0.0.1", "127.0.0.1"), ("::1", "::1"), ("127.0.0.1", "::ffff:127.0.0.1")]
)
@pytest.mark.parametrize(("user", "is_other"), [(0, False), (OTHER, True), (OTHER + 1, False)])
def test_only_the_own_user_and_root_are_trusted(source, monkeypatch, listen, dial, user, is_other):
    def family(host):
        return socket.AF_INET6 if ":" in host else socket.AF_INET

    try:
        socket.create_server((dial if listen == dial else "::1", 0), family=family(dial)).close()
    except OSError:
        pytest.skip("this host has no IPv6")
    with socket.create_server((listen, 0), family=family(listen)) as server, socket_of(user, family(dial)) as client:
        monkeypatch.setattr(local_users.os, "geteuid", lambda: OTHER + 1)
        client.connect((dial, server.getsockname()[1]))
        with server.accept()[0] as accepted:
            assert is_other_user(accepted) is is_other


def test_a_client_may_close_its_sending_half(source, server):
    with socket.create_connection(server.getsockname()) as client, server.accept()[0] as accepted:
        client.shutdown(socket.SHUT_WR)
        assert accepted.recv(1) == b""
        assert not is_other_user(accepted)


def test_a_client_that_has_left_is_not_taken_for_root(source, server):
    socket.create_connection(server.getsockname()).close()
    with server.accept()[0] as accepted:
        assert accepted.recv(1) == b""
        assert is_other_user(accepted)


def test_a_system_that_cannot_tell_trusts_whoever_is_connected(server, monkeypatch, tmp_path):
    monkeypatch.setattr(local_users, "TABLES", tmp_path)
    monkeypatch.setattr(local_users, "_ask_kernel", lambda *_: None)
    with socket.create_connection(server.getsockname()) as client, server.accept()[0] as accepted:
        assert not is_other_user(accepted)
        client.close()
        assert accepted.recv(1) == b""
        assert is_other_user(accepted)


async def only_local(request):
    return HttpResponse(200 if request.loopback else 403)


@needs_root
@pytest.mark.anyio
@pytest.mark.parametrize(
    ("user", "secret", "page", "link"), [(0, None, 200, 101), (OTHER, None, 403, 403), (OTHER, b"s" * 32, 200, 101)]
)
async def test_another_user_needs_a_secret_for_a_link_and_for_a_local_request(user, secret, page, link):
    async def status(path, headers=""):
        client = socket_of(user)
        client.connect(("127.0.0.1", parse_address(transport.listen_address).port))
        reader, writer = await asyncio.open_connection(sock=client)
        writer.write(f"GET {path} HTTP/1.1\r\nHost: localhost\r\n{headers}\r\n".encode())
        line = await reader.readline()
        writer.close()
        return int(line.split()[1])

    transport = WebsocketTransport("127.0.0.1:0", secret=secret, http=only_local)
    await transport.start(Identity("a"), Recorder())
    try:
        assert await status("/") == page
        assert await status(LINK_PATH, UPGRADE.format(protocol=SUBPROTOCOL)) == link
    finally:
        await transport.stop()
