"""The scripted server does what the tests that rely on it expect."""

import http.client
import threading
from contextlib import closing

import pytest
from tests.scripted_server import Response, ScriptedServer, event_stream, json_response

WAIT_S = 30


def connect(server):
    return closing(http.client.HTTPConnection(server.address, timeout=WAIT_S))


def ask(connection, path="/", method="GET", body=None):
    connection.request(method, path, body)
    return connection.getresponse()


def test_connections_are_refused_until_it_starts():
    server = ScriptedServer(lambda request: json_response([request.method, request.path, request.json()], 201))
    with closing(server), connect(server) as early, connect(server) as later:
        with pytest.raises(ConnectionRefusedError):
            ask(early)
        server.start()
        with ask(later, "/orders", "POST", "7") as response:
            assert (response.status, response.read()) == (201, b'["POST", "/orders", 7]')


def test_a_stream_sends_each_piece_at_once_and_holds_up_no_other_caller():
    goes_on = threading.Event()

    def pieces():
        yield b"first\n"
        assert goes_on.wait(WAIT_S)
        yield b"second\n"

    def script(request):
        return event_stream(pieces()) if request.path == "/stream" else Response(204)

    with (
        ScriptedServer(script, concurrent=True) as server,
        connect(server) as reader,
        connect(server) as other,
        ask(reader, "/stream") as stream,
    ):
        assert stream.readline() == b"first\n"
        with ask(other) as response:
            assert response.status == 204
        goes_on.set()
        assert stream.read() == b"second\n"


def test_a_script_can_hang_up():
    def script(request):
        raise ConnectionError

    with ScriptedServer(script) as server, connect(server) as connection, pytest.raises(ConnectionError):
        ask(connection)


def test_keep_alive_leaves_the_connection_open():
    with ScriptedServer(lambda request: json_response(1), keep_alive=True) as server, connect(server) as connection:
        assert ask(connection).read() == b"1"
        first_socket = connection.sock
        assert ask(connection).read() == b"1"
        assert connection.sock is first_socket is not None
