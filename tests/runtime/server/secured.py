"""Real replicas with a secret, and the clients and commands that reach them."""

import asyncio

import httpx
from click.testing import CliRunner
from tests.agents import new_agent

from actonce import Client, Replica, SyncClient
from actonce.cli.main import commands
from actonce.core.http_protocol import http_token

SECRET = b"a secret of thirty-two bytes ..."
ADMIN = http_token(SECRET)
TEXT = "the minutes of the board meeting"
WAIT_S = 60


def replica(folder, name="a", **options):
    agent = new_agent("pond")

    @agent.task("echo")
    async def echo(ctx, payload):
        return payload

    agent.webhook("in", kind="echo", id_header="X-Id")
    options = {"secret": SECRET, "listen": "127.0.0.1:0", "new": "join" not in options, **options}
    return Replica(agent, name=name, data=folder / name, **options)


async def http(url, *, token=ADMIN, verify=False, method="GET", **request):
    headers = {"authorization": f"Bearer {token}"} if token else {}
    async with httpx.AsyncClient(headers=headers, verify=verify, trust_env=False, timeout=WAIT_S) as client:
        return await client.request(method, url, **request)


async def scoped_token(at):
    return (await http(f"https://{at}/tokens", method="POST", json={"scopes": ["submit", "read"]})).json()["token"]


async def cli(*arguments, **variables):
    return await asyncio.to_thread(CliRunner().invoke, commands, list(map(str, arguments)), env=variables)


async def echo_with_both_clients(at, **options):
    def blocking():
        with SyncClient(at, **options) as client:
            return client.submit("echo", TEXT).result(WAIT_S)

    async with Client(at, **options) as client:
        assert await (await client.submit("echo", TEXT)).result(WAIT_S) == TEXT
    assert await asyncio.to_thread(blocking) == TEXT
