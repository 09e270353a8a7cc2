"""Sends requests to the HTTP API of a simulated replica."""

import json
from typing import Any

from tests.runtime.harness import Lab

from actonce.server.http.api import HttpApi
from actonce_transports import HttpRequest

SECRET = b"a secret of the mesh"
JSON = {"content-type": "application/json"}
LOCAL = {"host": "127.0.0.1:7420"}


class Api:
    """Asks a replica as a program on its own host does."""

    def __init__(self, lab: Lab, secret: bytes | None = None) -> None:
        self.lab, self.it = lab, HttpApi(lab.engine("a"), secret)

    async def ask(
        self,
        method: str,
        path: str,
        body: Any = b"",
        *,
        query: dict[str, str] | None = None,
        headers: dict[str, str] | None = None,
        loopback: bool = True,
        crowded: bool = False,
    ) -> tuple[int, Any]:
        data = body if isinstance(body, bytes) else json.dumps(body).encode()
        request = HttpRequest(method, path, query or {}, {**LOCAL, **(headers or {})}, data, loopback, crowded)
        response = await self.it(request)
        return response.status, json.loads(response.body)

    async def submit(self, body: Any, **headers: str) -> tuple[int, Any]:
        named = {name.replace("_", "-"): value for name, value in headers.items()}
        return await self.ask("POST", "/submit", body, headers={**JSON, **named})
