"""Two cells that callers reach over HTTP, in virtual time."""

import json
from contextlib import suppress
from types import SimpleNamespace

from tests.simulation.cells.deployment import SECRET, Deployment
from tests.simulation.cells.network import SimNetwork

from actonce.client.http_backend import HttpBackend
from actonce.client.network import Message
from actonce.client.operations import Operations, TaskOperations
from actonce.client.session import Session
from actonce.core.http_protocol import http_token
from actonce_transports.address import parse_address

ADMIN = http_token(SECRET)


class TwoCells(Deployment):
    """The replicas a and b are the home cell, and d and e the second."""

    def __init__(self, make_agent, **options):
        super().__init__(make_agent, **options)
        self.network = SimNetwork(self, "user")

    async def begin(self, *, split=True):
        self.home = await self.add("home", "ab")
        self.two = await self.add("two", "de")
        if split:
            await self.split()
        return self

    def client(self, name, session=Session):
        http = HttpBackend.from_options(f"{name}:1", secret=SECRET, timeout_s=15, network=self.network)
        return Operations(session(http), TaskOperations)

    async def open(self, name, line, body=None, token=ADMIN):
        method, target = line.split()
        headers = {"content-type": "application/json", "authorization": f"Bearer {token}"}
        data = b"" if body is None else json.dumps(body).encode()
        return await self.network.send(Message(parse_address(f"{name}:1"), method, target, headers, data, 1, 100))

    async def http(self, name, line, body=None, token=ADMIN):
        """One request, which is never repeated."""
        response = await self.open(name, line, body, token)
        answer = SimpleNamespace(status=response.status, text="")
        while (part := await response.read()) is not None:
            answer.text += part.decode()
        with suppress(ValueError):
            answer.json = json.loads(answer.text)
        return answer
