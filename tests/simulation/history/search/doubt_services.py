"""Plays services that fail before or after they act, and an operator who can see what they did."""

import asyncio
import random
from contextlib import suppress
from enum import StrEnum
from functools import partial

from tests.simulation.history.search.services import Services, ServiceSink

from actonce import SinkRefused, SinkUnknown
from actonce.core.errors import WrongState
from actonce.core.values.payloads import pack_payload

LATE = 0.9
"""The share of its declared timeout after which a late action happens."""
HANG_S = 0.35
UNRELIABLE_CALLS = 5
"""After this many calls for one action, its service works."""
OPERATOR_S = 0.2


class Acts(StrEnum):
    NOW = "acts"
    LATE = "acts late"
    NEVER = "does nothing"


class Ends(StrEnum):
    WELL = "answers"
    RESET = "hangs up"
    GARBLED = "answers nonsense"
    HANGS = "stays silent"
    UNREACHED = "refuses the connection"


BEHAVIOURS = {(acts, ends): 1 for acts in Acts for ends in (Ends.RESET, Ends.GARBLED, Ends.HANGS)}
BEHAVIOURS |= {(Acts.NOW, Ends.WELL): 4, (Acts.NEVER, Ends.UNREACHED): 4}
"""The weight of each way that a call can go."""


class UnreliableServices(Services):
    """A request is an action's word, and in most loops also `~` and the number of its attempt."""

    def __init__(self, mesh, seed):
        super().__init__(mesh, loses_answers=False)
        self.seed = seed
        self.accepted = set()
        """The requests that have been carried out, or will be."""
        self.under_way = set()
        """The keys of the latter. The operator waits for them."""
        self.declined = set()
        """The keys that the deduplicating service has declined. A declined resend proves nothing, so a person must."""

    def dice(self, *about):
        return random.Random(repr((self.seed, *about)))

    def behaviour(self, word):
        self.calls[word] += 1
        count = self.calls[word]
        if count > UNRELIABLE_CALLS:
            return Acts.NOW, Ends.WELL
        if count > 1 and self.dice("outage", word).random() < 0.25:
            return Acts.NEVER, Ends.UNREACHED
        return self.dice(word, count).choices(list(BEHAVIOURS), list(BEHAVIOURS.values()))[0]

    async def call(self, world, service, request, key, *, is_post):
        word = request.partition("~")[0]
        unsent, lost = (SinkRefused, SinkUnknown) if is_post else (ConnectionRefusedError, ConnectionResetError)
        is_declined = word.startswith("declined")
        carry_out = partial(self.carry_out, world, service, word, key, is_post=is_post)
        async with self.request(world, key, unsent=lambda text: unsent("offline")):
            acts, ends = self.behaviour(word)
            self.mesh.note(f"{world.name} sends {request} as {key}: {service} {acts} and {ends}")
            if acts is not Acts.NEVER and not is_declined:
                self.accepted.add(request)
                self.under_way.add(key)
                world.loop.call_later(LATE * self.mesh.program.timeout_s if acts is Acts.LATE else 0, carry_out)
        if ends is Ends.UNREACHED:
            raise unsent(ends.value)
        await self.fail_if_offline(world, key, lambda text: lost("offline"))
        if ends is Ends.HANGS:
            await asyncio.sleep(HANG_S)
            await world.alive()
        if ends is not Ends.WELL:
            raise (KeyError if ends is Ends.GARBLED else lost)(ends.value)
        if is_declined:
            if service == "deduplicating":
                self.declined.add(key)
            raise PermissionError(f"<{self.answer(world, word, is_error=True)}>")
        return self.receipts[key]

    def carry_out(self, world, service, word, key, *, is_post):
        self.under_way.discard(key)
        if service != "deduplicating" or key not in self.receipts:
            (self.evidence.posts if is_post else self.evidence.effects).append(word)
            self.receipts[key] = self.answer(world, word)

    async def look_up(self, world, key):
        self.calls[key] += 1
        if self.calls[key] <= self.dice("lookups", key).choice((0, 0, 0, 0, 1, 3)):
            await world.alive()
            self.mesh.note(f"{world.name} cannot look up {key}")
            raise ConnectionRefusedError("the search is down")
        try:
            receipt = await super().look_up(world, key)
        except SinkUnknown:
            raise SinkUnknown("offline") from None
        self.mesh.note(f"{world.name} looks up {key}: {receipt}")
        return receipt

    def report_failure(self, world, request, error):
        """Note an error that a handler has caught. What a dead or cut-off replica believes does not count."""
        if world.dead:
            return
        self.mesh.note(f"{world.name} is told that {request} failed: {error!r}")
        if request in self.accepted and world.name not in self.faults.minority:
            self.evidence.false_failures.append(f"{request}: {error!r}")

    async def operate(self):
        """Settle the doubts that need a person, once all replicas in reach have listed them for a while.

        No other doubt gets an answer, so a task that waits for one never ends.
        """
        earlier = set()
        while True:
            await asyncio.sleep(OPERATOR_S)
            engines = [self.mesh.engine(name) for name in self.mesh.reachable()]
            listed = set.intersection(*map(self.doubts_for_a_person, engines)) if engines else set()
            for key, _ in sorted(listed & earlier):
                engine = self.mesh.rng.choice(engines)
                engine.world.guard(partial(self.settle, engine, key))
            earlier = listed

    def settle(self, engine, key):
        if key in self.under_way:
            return
        program = self.mesh.program
        may_skip = program.gives_up and program.numbers_attempts  # an equal post keeps its key, and so stays given up
        answer = self.dice("operator", key).choice(("resend", "skip")) if may_skip else "resend"
        result = None
        if key in self.receipts:
            answer = "posted"
            result = pack_payload("the result", self.receipts[key])
        self.mesh.note(f"the operator says at {engine.me.name}: {answer} {key}")
        with suppress(WrongState):
            engine.doubts.resolve(key, answer, lambda resolution: None, result=result)

    def doubts_for_a_person(self, engine):
        """Return the key and the state of each doubt that only a person can settle."""
        return {
            (doubt.key, repr(doubt.effect.doubt))
            for doubt in engine.doubts.open()
            if doubt.waits == "person" and ("plain" in doubt.effect.intent.sink or doubt.key in self.declined)
        }


class UnreliableSink(ServiceSink):
    def __init__(self, services, world, service):
        super().__init__(services, world)
        self.service = service
        self.publish_timeout_s = services.mesh.program.timeout_s
        self.can_lookup = service == "searchable"
        self.dedupe_window_s = 3600.0 if service == "deduplicating" else 0.0

    async def publish(self, body, key, fence, gate):
        await self.world.alive()
        gate()
        return await self.services.call(self.world, self.service, body, key, is_post=True)
