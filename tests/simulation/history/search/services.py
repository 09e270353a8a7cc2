"""Plays the outside services. Each call is a point for faults, and gets an answer that no other call gets."""

import asyncio
import itertools
from collections import Counter
from contextlib import asynccontextmanager

from tests.simulation.history.search.evidence import Answer
from tests.simulation.history.search.plans import Kind, Place

from actonce import SinkRefused, SinkUnknown

CALL_S = 0.02
TIMEOUT_S = 0.25


class Services:
    def __init__(self, mesh, *, loses_answers):
        """With `loses_answers`, a call also fails if its replica goes offline after the service has acted."""
        self.mesh = mesh
        self.evidence = mesh.evidence
        self.faults = mesh.faults
        self.loses_answers = loses_answers
        self.numbers = itertools.count(1)
        self.calls = Counter()
        self.receipts = {}

    def answer(self, world, word, *, is_error=False):
        text = f"{'error' if is_error else 'answer'}{next(self.numbers)}{world.name}"
        self.evidence.answers[word].append(Answer(text, is_error))
        self.mesh.note(f"{world.name} calls with {word}: {text}")
        return text

    async def fail_if_offline(self, world, word, error_type):
        await world.alive()
        kind = self.faults.kind_at(world.name)
        if kind is Kind.TIMEOUT:
            await asyncio.sleep(TIMEOUT_S)
            await world.alive()
        if kind in (Kind.OFFLINE, Kind.TIMEOUT):
            raise error_type(f"<{self.answer(world, word, is_error=True)}>")

    @asynccontextmanager
    async def request(self, world, word, unsent=ConnectionRefusedError, lost=ConnectionResetError):
        """Carry a request to the service, which acts in the block, and carry its answer back."""
        fault = self.faults.pass_point(world, Place.CALL)
        if fault and fault.reach is None:
            self.faults.strike(world, fault)
        await self.fail_if_offline(world, word, unsent)
        yield
        if fault and fault.reach is not None:
            self.faults.strike(world, fault)
        await asyncio.sleep(CALL_S)
        await world.alive()
        if self.loses_answers:
            await self.fail_if_offline(world, word, lost)

    async def ask(self, world, word, failing_calls):
        async with self.request(world, word):
            self.calls[word] += 1
            is_error = self.calls[word] in failing_calls
            text = self.answer(world, word, is_error=is_error)
        await asyncio.sleep(max(0.0, self.faults.slow_until - world.loop.time()))
        await world.alive()
        if is_error:
            raise OSError(f"<{text}>")
        return text

    async def act(self, world, word, key):
        async with self.request(world, word):
            self.evidence.effects.append(word)
            receipt = self.answer(world, word)
            self.receipts[key] = receipt
        return receipt

    async def post(self, world, body, key):
        async with self.request(world, body, SinkRefused, SinkUnknown):
            self.mesh.note(f"{world.name} posts {body} as {key}")
            self.evidence.posts.append(body)
            self.receipts[key] = "posted"
        return "posted"

    async def look_up(self, world, key):
        async with self.request(world, key, SinkUnknown, SinkUnknown):
            return self.receipts.get(key)


class ServiceSink:
    """Posts for one process. It has a lookup but does not deduplicate, so both a loss and a repeat are wrong."""

    can_lookup = True
    dedupe_window_s = 0.0
    publish_timeout_s = 0.1

    def __init__(self, services, world):
        self.services = services
        self.world = world

    async def publish(self, body, key, fence, gate):
        await self.world.alive()
        gate()
        return await self.services.post(self.world, body, key)

    async def lookup(self, key):
        return await self.services.look_up(self.world, key)

    async def aclose(self):
        pass
