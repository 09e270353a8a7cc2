"""The one address that the browser of `actonce demo --ui` talks to, so that the page outlives any replica.

It serves the dashboard with an added panel, answers that panel under `/demo`, and passes all other requests on to a
replica that runs. The faults exist only here: a replica has no route for them.
"""

from __future__ import annotations

import asyncio  # noqa: TID251 - the demo runs in real time, on a loop of its own
import json
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable
from contextlib import aclosing, asynccontextmanager, suppress
from importlib.resources import files
from typing import TypeVar
from urllib.parse import quote, urlencode

import httpx

from actonce.core.errors import ConfigError, WrongState
from actonce.lab.demo.ui.mesh import Fault, FaultyMesh, Process
from actonce.server.http import ui
from actonce_transports import HttpRequest, HttpResponse, Timings
from actonce_transports.listener_http import HttpConnection

HOST = "127.0.0.1"
PANEL = b'  <link rel="stylesheet" href="demo/panel.css">\n    <script type="module" src="demo/panel.js"></script>\n  '
ANSWER_LIMIT_S = 60.0
CHECK_EVERY_S = 0.1
"""How often a request that waits looks whether its replica was frozen."""
RETURNED_HEADERS = ("content-type", "link", "retry-after")

_Result = TypeVar("_Result")


class Gateway:
    """Answers the browser. `viewed` names the replica that is asked first."""

    def __init__(self, mesh: FaultyMesh, client: httpx.AsyncClient) -> None:
        self._mesh = mesh
        self._names = [replica.name for replica in mesh.replicas]
        self._client = client
        self._viewed = mesh.replicas[0].name
        self._assets = {**ui.dashboard_assets(), **dict(ui.read_assets(files(__package__) / "static", "demo/"))}
        self._assets[ui.INDEX] = self._assets[ui.INDEX].replace(b"</head>", PANEL + b"</head>")

    async def __call__(self, request: HttpRequest) -> HttpResponse:
        if (refusal := refuse(request)) is not None:
            return refusal
        if ui.is_ui_request(request):
            return ui.respond(request, self._assets)
        match request.method, request.path.split("/")[1:]:
            case "GET", [""]:
                return HttpResponse(307, headers={"location": "ui/"})
            case "GET", ["demo"]:
                return self._state()
            case "POST", ["demo", action, name] if name in self._names and action in ("view", *Fault):
                return await self._act(action, name)
            case _, ["demo", *_]:
                return _error(404, f"use GET /demo, or POST /demo/ACTION/REPLICA with view, {', '.join(Fault)}")
        return await self._forward(request)

    async def _act(self, action: str, name: str) -> HttpResponse:
        if action == "view":
            self._viewed = name
        else:
            try:
                await self._mesh.apply(Fault(action), name)
            except WrongState as error:
                return _error(409, str(error))
        return self._state()

    def _candidates(self) -> list[str]:
        """The running replicas, the viewed one first. If that has stopped, the view moves on and stays there."""
        names = [replica.name for replica in self._mesh.running()]
        if names and self._viewed not in names:
            self._viewed = min(names, key=lambda name: name in self._mesh.network.cut_off)
        return sorted(names, key=lambda name: name != self._viewed)

    def _state(self) -> HttpResponse:
        mesh = self._mesh
        viewed = next(iter(self._candidates()), None)
        replicas = [
            {"name": name, "process": mesh.process(name), "cut": name in mesh.network.cut_off} for name in self._names
        ]
        return _answer(200, {"viewed": viewed, "replicas": replicas})

    async def _forward(self, request: HttpRequest) -> HttpResponse:
        """A change goes to a second replica only if it certainly did not reach the first."""
        for name in self._candidates():
            try:
                answer = await self._ask(name, request, is_stream=request.path.startswith("/chat-stream/"))
            except httpx.TransportError as error:
                if request.method == "GET" or isinstance(error, httpx.ConnectError):
                    continue
                return _error(503, f"replica {name} did not answer: the action may have taken effect")
            headers = {key: answer.headers[key] for key in RETURNED_HEADERS if key in answer.headers}
            if not answer.is_closed:
                return HttpResponse(answer.status_code, headers=headers, stream=self._relay(name, answer))
            return HttpResponse(answer.status_code, answer.content, headers)
        return _error(503, "no replica is running. Restart or resume one.")

    async def _ask(self, name: str, request: HttpRequest, *, is_stream: bool) -> httpx.Response:
        path = quote(request.path.removeprefix("/"), safe="")  # with its slashes, since a key may hold "/../"
        sent = self._client.build_request(
            request.method,
            f"http://{self._mesh.named(name).address}/{path}?{urlencode(request.query)}",
            content=request.body,
            headers={"content-type": "application/json"},
            timeout=ANSWER_LIMIT_S,
        )
        return await self._while_running(name, self._client.send(sent, stream=is_stream))

    async def _relay(self, name: str, answer: httpx.Response) -> AsyncGenerator[bytes]:
        """It ends when its replica stops, and the page then connects again."""
        parts = answer.aiter_bytes()
        async with aclosing(answer):
            with suppress(httpx.TransportError):
                while part := await self._while_running(name, anext(parts, b"")):
                    yield part

    async def _while_running(self, name: str, work: Awaitable[_Result]) -> _Result:
        asking = asyncio.ensure_future(work)
        try:
            while not asking.done():
                if self._mesh.process(name) is not Process.RUNNING:
                    raise httpx.ReadError(f"replica {name} has stopped")
                await asyncio.wait([asking], timeout=CHECK_EVERY_S)
            return asking.result()
        finally:
            asking.cancel()


def refuse(request: HttpRequest) -> HttpResponse | None:
    """Keeps other sites out: by the host against DNS rebinding, and by the origin and content type of a change."""
    host = request.headers.get("host", "")
    if host.rsplit(":", 1)[0] not in (HOST, "localhost"):
        return _error(403, f"the demo answers only as {HOST} or localhost")
    if request.method == "GET":
        return None
    if request.headers.get("origin", f"http://{host}") != f"http://{host}":
        return _error(403, "the demo takes commands only from its own page")
    if not request.headers.get("content-type", "").lower().startswith("application/json"):
        return _error(415, "send Content-Type: application/json")
    return None


@asynccontextmanager
async def serve(mesh: FaultyMesh, port: int) -> AsyncIterator[str]:
    """Run a gateway, and yield the address of its dashboard. Port 0 takes any free one.

    Raises:
        ConfigError: the port cannot be used.
    """
    connections: set[HttpConnection] = set()
    async with httpx.AsyncClient(trust_env=False) as client:
        gateway = Gateway(mesh, client)

        def connect() -> HttpConnection:
            connection = HttpConnection(
                gateway, refuse, loopback=True, timings=Timings(), gone=lambda: connections.discard(connection)
            )
            connections.add(connection)
            return connection

        try:
            server = await asyncio.get_running_loop().create_server(connect, HOST, port)
        except OSError as error:
            raise ConfigError(f"port {port} cannot be used ({error.strerror}): choose another with --port") from None
        try:
            yield f"http://{HOST}:{server.sockets[0].getsockname()[1]}/ui/"
        finally:
            server.close()
            for connection in list(connections):
                connection.cut()


def _answer(status: int, body: object) -> HttpResponse:
    return HttpResponse(status, json.dumps(body).encode() + b"\n", {"content-type": "application/json"})


def _error(status: int, reason: str) -> HttpResponse:
    return _answer(status, {"error": reason})
