"""An HTTP server that answers each request with what a test's script returns.

    with ScriptedServer(lambda request: json_response({"path": request.path})) as server:
        assert httpx.get(f"{server.url}/orders").json() == {"path": "/orders"}

It has threads of its own, so it serves blocking clients, event loops and other processes alike.
"""

import contextlib
import json
import socketserver
import threading
from collections.abc import Iterable
from dataclasses import dataclass, field
from email.message import Message
from http.server import BaseHTTPRequestHandler

STOP_POLL_S = 0.01
"""How often the server looks whether it should stop. Each test that has a server waits for that once."""


@dataclass
class Request:
    method: str
    path: str
    headers: Message
    body: bytes

    def json(self):
        return json.loads(self.body)


@dataclass
class Response:
    """No `Content-Length` is added. Without one, the body ends where the connection closes."""

    status: int = 200
    headers: dict = field(default_factory=dict)
    body: bytes | Iterable[bytes] = b""
    """An iterable is a stream. The headers are sent first, and then each piece as soon as it is yielded."""


def json_response(value, status=200, headers=None):
    body = json.dumps(value).encode()
    return Response(status, {"Content-Type": "application/json", "Content-Length": len(body), **(headers or {})}, body)


def event_stream(pieces):
    return Response(200, {"Content-Type": "text/event-stream"}, pieces)


def data_event(value):
    """A server-sent event with this value as JSON."""
    return f"data: {json.dumps(value)}\n\n".encode()


class ScriptedServer:
    """`script(request)` returns a `Response`, or the bytes to send in its place.

    A script or a stream that raises `ConnectionError` hangs up. The server has its port from the beginning, but refuses
    connections until it is started or entered. It serves one connection at a time, unless it is `concurrent`. With
    `keep_alive` it speaks HTTP/1.1 and leaves connections open, so each response needs a `Content-Length`.
    """

    def __init__(self, script, *, host="127.0.0.1", concurrent=False, keep_alive=False):
        listener = socketserver.ThreadingTCPServer if concurrent else socketserver.TCPServer
        self._listener = listener((host, 0), _KeepAliveHandler if keep_alive else _Handler, bind_and_activate=False)
        self._listener.script = script
        self._listener.daemon_threads = True
        self._listener.request_queue_size = 128
        self._listener.server_bind()
        self._thread = threading.Thread(target=self._listener.serve_forever, args=(STOP_POLL_S,), daemon=True)
        self.port = self._listener.server_address[1]
        self.address = f"{host}:{self.port}"
        self.url = f"http://{self.address}"

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_):
        self.close()

    def start(self):
        self._listener.server_activate()
        self._thread.start()

    def close(self):
        if self._thread.is_alive():
            self._listener.shutdown()
            self._thread.join()
        self._listener.server_close()


class _Handler(BaseHTTPRequestHandler):
    wbufsize = -1
    disable_nagle_algorithm = True

    def handle(self):
        with contextlib.suppress(ConnectionError):  # the caller was killed, or the script hangs up
            super().handle()

    def finish(self):
        with contextlib.suppress(ConnectionError):
            super().finish()

    def do_GET(self):
        length = int(self.headers.get("Content-Length", 0))
        body = self.rfile.read(length)
        if len(body) < length:
            raise ConnectionAbortedError
        response = self.server.script(Request(self.command, self.path, self.headers, body))
        if isinstance(response, bytes):
            self.wfile.write(response)
        else:
            self._send(response)

    do_POST = do_PUT = do_DELETE = do_GET

    def _send(self, response):
        self.send_response(response.status)
        for name, value in response.headers.items():
            self.send_header(name, value)
        self.end_headers()
        if isinstance(response.body, bytes):
            self.wfile.write(response.body)
            return
        self.wfile.flush()
        for piece in response.body:
            self.wfile.write(piece)
            self.wfile.flush()

    def log_message(self, *_):
        pass


class _KeepAliveHandler(_Handler):
    protocol_version = "HTTP/1.1"
