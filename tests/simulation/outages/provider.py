"""A model provider that can be down, and a mesh whose task asks it."""

import asyncio
from dataclasses import replace
from itertools import pairwise

import httpx
from tests.agents import new_agent
from tests.runtime.harness import Lab

from actonce.core.settings import LAN
from actonce.model.outages import outage_of

SETTINGS = replace(LAN, tick_s=0.5, heartbeat_s=1.0, contact_window_s=4.0, suspicion_s=4.0, grace_s=2.0, pulse_s=4.0)


def refusal(status=503, retry_after=None, body=None):
    """The error that `raise_for_status` raises."""
    request = httpx.Request("POST", "https://provider.example/v1/chat")
    headers = {} if retry_after is None else {"Retry-After": str(retry_after)}
    response = httpx.Response(status, headers=headers, json=body, request=request)
    return httpx.HTTPStatusError(f"status {status}", request=request, response=response)


class Provider:
    """Refuses all calls while `is_down`, and notes their times by prompt."""

    def __init__(self, retry_after=None):
        self.is_down = True
        self.retry_after = retry_after
        self.calls = {}

    async def ask(self, prompt):
        self.calls.setdefault(prompt, []).append(asyncio.get_running_loop().time())
        if self.is_down:
            raise refusal(retry_after=self.retry_after)
        return f"[{prompt}]"

    def gaps(self, prompt, after_s=0.0):
        """The times between the calls that came at least this long after the first."""
        calls = self.calls[prompt]
        return [later - earlier for earlier, later in pairwise(calls) if earlier >= calls[0] + after_s]


def asking(provider, step="model", **options):
    """An agent whose task `ask` makes one call."""
    agent = new_agent("asking")

    @agent.task("ask", **{"retry_for": "2h", **options})
    async def ask(ctx, prompt):
        return await ctx.step(step, provider.ask, prompt)

    return agent


async def waiting_mesh(agent, names="abc", **options):
    """Start a mesh, and wait until `ask/k` has met the outage."""
    lab = Lab(agent, names, **{"settings": SETTINGS, **options})
    await lab.form()
    lab.put("ask", "hi")
    await lab.sure(lambda: all(outage_of(engine.ledger.task("ask/k")) for engine in lab.live()))
    return lab
