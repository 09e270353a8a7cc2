"""A scripted bank, and a shop that pays there. Tests judge by the bank's books."""

import asyncio

import httpx
from tests.agents import new_agent

from actonce import CallableSink, Effect, EffectFailed, idempotency_key
from actonce.features.effects.doubts import error_of
from actonce.testing import Harness

TIMEOUT_S = 10


def status(code, **headers):
    """Return the error that `raise_for_status` gives for this response."""
    request = httpx.Request("POST", "http://bank.example")
    response = httpx.Response(code, headers={name.replace("_", "-"): value for name, value in headers.items()})
    return httpx.HTTPStatusError(str(code), request=request, response=response)


class Bank:
    """Each request takes the next item of `script`: a pair of when it is booked (None for never), and its error."""

    def __init__(self, *script, deduplicates=False):
        self.script = list(script)
        self.deduplicates = deduplicates
        self.booked = []
        self.requests = 0

    async def transfer(self, body, key):
        self.requests += 1
        booked_in_s, error = self.script.pop(0) if self.script else (0, None)
        if booked_in_s == 0:
            self.book(key)
        elif booked_in_s is not None:
            asyncio.get_running_loop().call_later(booked_in_s, self.book, key)
        if error is not None:
            raise error
        return "paid"

    def book(self, key):
        if not (self.deduplicates and key in self.booked):
            self.booked.append(key)

    async def find(self, key):
        return "paid" if key in self.booked else None

    def shop(self, via, *, lookup=None, lag=None, atomic=None, on_doubt="pause"):
        """Return an agent that pays by a `"post"` or an `"effect"`, and declares the bank's deduplication truly."""
        agent = new_agent("shop", on_doubt=on_doubt)
        window = "1d" if self.deduplicates else None
        sink = CallableSink(
            self.transfer, lookup=lookup, lookup_lag_s=lag, dedupe_window_s=window or 0, publish_timeout_s=TIMEOUT_S
        )
        agent.sink("bank", sink)
        effect = Effect("pay", lookup=lookup, lookup_lag=lag, dedupe_window=window, timeout=TIMEOUT_S, atomic=atomic)

        async def transfer(euros):
            return await self.transfer(euros, idempotency_key())

        @agent.task("pay", retries=0)
        async def pay(ctx, euros):
            try:
                return await (ctx.post("bank", euros) if via == "post" else ctx.effect(effect, transfer, euros))
            except EffectFailed, httpx.HTTPStatusError:
                return "not paid"

        return agent

    def harness(self, via, **options):
        agent = self.shop(via, **options)
        return Harness(agent, sinks=agent.sinks)


def end_of(task):
    return task.result() if task.state == "done" else "waits"


def pay_timed(bot, **options):
    """Submit a payment. Return its result, and the virtual seconds that it has taken."""
    began = bot.now
    return bot.submit("pay", 40, **options).result(within="1h"), (bot.now - began).total_seconds()


def reasons(bot):
    """Return what operators are told about the open doubts."""
    engine = bot._replica.engine
    return " ".join(error_of(engine.ledger, doubt.key) or "" for doubt in engine.doubts.open())
