"""A deployment for bulk actions, which a client reaches through its network in virtual time."""

import asyncio
import json
from collections import Counter
from dataclasses import replace

import pytest
from tests.agents import new_agent
from tests.simulation.cells.deployment import AGENT, SECRET, Deployment
from tests.simulation.cells.network import SimNetwork

from actonce import NonRetryable
from actonce.client.http_backend import HttpBackend
from actonce.client.network import Fault, NoAnswer
from actonce.client.operations import Operations, TaskOperations
from actonce.client.session import RouteCall, Session
from actonce.core.settings import LAN

SETTINGS = replace(LAN, compact_after_entries=16, archive_after_s=0.1)


class Shop(Deployment):
    """A `job` fails with its payload as the error, until `is_down` is cleared."""

    def __init__(self, guard=None):
        super().__init__(self._agent, settings=SETTINGS)
        self.guard = guard
        self.is_down = True
        self.runs = Counter()

    def _agent(self, world, feed):
        agent = new_agent(AGENT, guard=self.guard)
        agent.chat("reply", history="client")

        async def job(ctx, payload):
            self.runs[ctx.task] += 1
            if self.is_down:
                raise NonRetryable(payload)

        @agent.task("reply", retries=0)
        async def reply(ctx, message):
            await job(ctx, message["text"])

        @agent.task("parent", retries=0)
        async def parent(ctx, payload):
            await ctx.gather(await ctx.spawn("job", "down"))

        @agent.task("patient", retries=1000)
        async def patient(ctx, payload):
            raise ConnectionError(payload)

        agent.task("job")(job)
        agent.task("other")(job)
        return agent

    def backend(self, names="a", *, network=SimNetwork, timeout_s=30):
        addresses = [f"{name}:1" for name in names]
        return HttpBackend.from_options(addresses, secret=SECRET, timeout_s=timeout_s, network=network(self, "me"))

    def client(self, names="a", **options):
        return Operations(Session(self.backend(names, **options)), TaskOperations)

    async def fail(self, count, kind="job", error="down", **options):
        tasks = [(await self.client().submit(kind, error, key=f"{error}{n}", **options)).id for n in range(count)]
        await asyncio.sleep(3)
        return tasks

    async def send(self, token, line, body=None):
        method, path = line.split()
        headers = {"authorization": f"Bearer {token}", "content-type": "application/json"}
        data = b"" if body is None else json.dumps(body).encode()
        request = RouteCall(method=method, path=path, body=data, headers=headers, is_forwarded=True)
        return await self.backend().router.send(request)

    async def say(self, user, chat, text, trigger="submit-message"):
        """Send a message as a page does, which also sends the history: here, only this message."""
        message = {"id": text, "role": "user", "parts": [{"type": "text", "text": text}]}
        body = {"id": chat, "messages": [message], "trigger": trigger}
        answer = await self.send(await self.client().user_token("reply", user), "POST /ai-sdk/reply", body)
        while await answer.stream.read() is not None:
            pass
        await asyncio.sleep(1)


def states(rows):
    return Counter((row["state"], row["reason"]) for row in rows)


@pytest.fixture(autouse=True)
def small_pages(monkeypatch):
    monkeypatch.setattr("actonce.client.bulk.PAGE_ROWS", 3)
    monkeypatch.setattr("actonce.client.bulk.BATCH_MAX", 4)


class LosesAnswers(SimNetwork):
    """The first answer to each batch is lost, after its tasks have had time to fail again."""

    def __init__(self, deployment, name):
        super().__init__(deployment, name)
        self.seen = set()

    async def send(self, message):
        response = await super().send(message)
        if message.target.startswith("/bulk/") and message.body not in self.seen:
            self.seen.add(message.body)
            await asyncio.sleep(3)
            raise NoAnswer(message.address, Fault.CLOSED)
        return response
