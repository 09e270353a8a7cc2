"""What a replica without a secret answers to another user of its host."""

import asyncio
import hashlib
import hmac
from http.client import HTTPConnection

import pytest
from tests.agents import new_agent
from tests.users import needs_root, socket_of

from actonce import Replica
from actonce_transports.address import parse_address

pytestmark = [pytest.mark.anyio, needs_root]

OTHER = 54321
BODY = b'{"order": 7}'


def ask(address, user, method, path, headers=None):
    connection = HTTPConnection(address)
    with socket_of(user) as connection.sock:
        connection.sock.connect(("127.0.0.1", parse_address(address).port))
        body = BODY if method == "POST" else None
        connection.request(method, path, body, {"content-type": "application/json"} | (headers or {}))
        response = connection.getresponse()
        return response.status, response.read().decode()


async def test_another_user_reaches_only_health_checks_and_signed_webhooks(tmp_path):
    agent = new_agent("shop")

    @agent.task("note")
    async def note(ctx, text):
        return text

    agent.webhook("plain", kind="note")
    agent.webhook("signed", kind="note", signature="github", secret="signing secret")
    signature = hmac.new(b"signing secret", BODY, hashlib.sha256).hexdigest()
    signed = {"x-hub-signature-256": f"sha256={signature}", "x-github-delivery": "2", "x-github-event": "push"}

    async with Replica(agent, data=tmp_path, listen="127.0.0.1:0", new=True) as replica:

        def as_user(user, *request):
            return asyncio.to_thread(ask, replica.address, user, *request)

        await (await replica.submit("note", "The door code is 4711.", key=1)).result(30)
        assert "4711" in (await as_user(0, "GET", "/result/note/1"))[1]
        for request in ("GET /result/note/1", "GET /status", "GET /metrics", "POST /submit", "POST /hook/plain"):
            status, text = await as_user(OTHER, *request.split())
            assert status == 403
            assert "only its own user and root" in text
        assert (await as_user(OTHER, "GET", "/healthz"))[0] == 200
        status, text = await as_user(OTHER, "GET", "/readyz")
        assert status == 200
        assert "degraded" not in text
        assert (await as_user(OTHER, "POST", "/hook/signed", signed))[0] == 202
