"""Plays the outside services. Each call is a point for faults, and gets an answer that no other call gets.

So a model never says the same twice, and the first call for an action, its lookup and its resend have three receipts.
A *request* is an action's word, and in most retry loops also `~` and the number of its attempt.
"""

import asyncio
import itertools
import random
import re
from collections import Counter
from contextlib import asynccontextmanager
from enum import StrEnum

from tests.simulation.search.evidence import KEY_PREFIX, Action, Answer
from tests.simulation.search.plans import Kind, Place
from tests.simulation.search.setups import Quirk

from actonce import Effect, SinkRefused, SinkUnknown
from actonce.core.hooks import HandlerRestarts
from actonce.core.sending import judged

CALL_S = 0.02
SLOW_S = 0.15
OFFLINE_TIMEOUT_S = 0.25
LATE = 0.9
"""The share of its declared timeout after which a late action happens."""
ASSUMED_LAG_S = 1.5
"""Stands for the 15 minutes of an undeclared lag, and is scaled down like the times of `mesh.SETTINGS`."""
HANG_S = 0.35
DEDUPE_WINDOW_S = 3600.0
UNRELIABLE_CALLS = 5
"""After this many calls for one action, its service works."""
WARM_UP = "warm-up"
"""The post that precedes the program. Without a known post, nobody can tell that a lookup always misses."""


class Acts(StrEnum):
    NOW = "acts"
    SLOWLY = "acts slowly"
    LATE = "acts late"
    AFTER_TIMEOUT = "acts long after its timeout"
    NEVER = "does nothing"


class Ends(StrEnum):
    WELL = "answers"
    RESET = "hangs up"
    GARBLED = "answers nonsense"
    HANGS = "stays silent"
    UNREACHED = "refuses the connection"
    TIMED_OUT = "answers 408"


STEADY = {(Acts.NOW, Ends.WELL): 3, (Acts.SLOWLY, Ends.WELL): 3}
"""The weight of each way that a call can go."""
FLAKY = STEADY | {(Acts.NEVER, Ends.UNREACHED): 4}
FLAKY |= dict.fromkeys(itertools.product((Acts.NOW, Acts.LATE, Acts.NEVER), (Ends.RESET, Ends.GARBLED, Ends.HANGS)), 1)
QUIRKY = {
    Quirk.TWO_REQUESTS: {(Acts.NOW, Ends.UNREACHED): 10},
    Quirk.ANSWERS_408: {(acts, Ends.TIMED_OUT): 4 for acts in (Acts.NOW, Acts.LATE, Acts.NEVER)},
    Quirk.UNDECLARED_LAG: {(Acts.AFTER_TIMEOUT, ends): 4 for ends in (Ends.RESET, Ends.HANGS, Ends.TIMED_OUT)},
}
"""The further ways of a service with a quirk."""


class RequestTimeout(Exception):
    """What a client raises for a 408."""

    status_code = 408


class Services:
    def __init__(self, mesh):
        self.mesh = mesh
        self.setup = mesh.setup
        self.evidence = mesh.evidence
        self.faults = mesh.faults
        self.numbers = itertools.count(1)
        self.calls = Counter()
        self.done = {}
        """By key, the first action that was carried out."""
        self.accepted = set()
        """The requests that have been carried out, or will be."""
        self.under_way = Counter()
        """By key, the number of the latter. The operator waits for them."""
        self.declined = set()
        """The keys that were declined. A declined resend proves nothing about the first request."""
        self.stored_refusals = set()
        """The keys under which a service has stored a refusal. Its repeat does prove that."""

    def dice(self, *about):
        return random.Random(repr((self.mesh.seed, *about)))

    def answer(self, caller, word, *, is_error=False):
        text = f"{'error' if is_error else 'answer'}{next(self.numbers)}{caller}"
        self.evidence.answers[word].append(Answer(text, is_error, caller))
        self.mesh.note(f"{caller} gets {text} for {word}")
        return text

    def receipt(self, caller, key):
        return self.answer(caller, self.done[key].word)

    async def fail_if_offline(self, world, error_type, word=None):
        """Raise if the replica has lost its services. With a `word`, a handler may rightly see that error."""
        await world.alive()
        kind = self.faults.kind_at(world.name)
        if kind is Kind.TIMEOUT:
            await asyncio.sleep(OFFLINE_TIMEOUT_S)
            await world.alive()
        if kind in (Kind.OFFLINE, Kind.TIMEOUT):
            raise error_type(f"<{self.answer(world.name, word, is_error=True)}>" if word else "offline")

    @asynccontextmanager
    async def request(self, world, unsent, word=None, place=Place.CALL):
        """Carry a request to the service, which acts in the block, and carry its answer back.

        No process falls asleep between its gate and its request. The guarantees exclude that.
        """
        fault = self.faults.pass_point(world, place)
        strikes_first = fault and fault.reach is None and fault.kind is not Kind.SLEEP
        if strikes_first:
            self.faults.strike(world, fault)
        await self.fail_if_offline(world, unsent, word)
        yield
        if fault and not strikes_first:
            self.faults.strike(world, fault)
        await asyncio.sleep(CALL_S)
        await world.alive()

    async def ask(self, world, word, failing_calls=()):
        """Call the model."""
        async with self.request(world, ConnectionRefusedError, word):
            self.calls[word] += 1
            is_error = self.calls[word] in failing_calls
            text = self.answer(world.name, word, is_error=is_error)
        await asyncio.sleep(max(0.0, self.faults.slow_until - world.loop.time()))
        await world.alive()
        if is_error:
            raise OSError(f"<{text}>")
        return text

    def behaviour(self, word, quirk, *, is_post):
        """Choose how a call goes. That depends on the statement which makes it, and not on earlier answers."""
        self.calls[word] += 1
        count = self.calls[word]
        statement = re.sub(r"(answer|error)\w+", "", word)
        if count <= len(self.setup.script):
            return self.setup.script[count - 1]
        if count > UNRELIABLE_CALLS:
            return Acts.NOW, Ends.WELL
        if self.setup.is_flaky and count > 1 and self.dice("outage", statement).random() < 0.25:
            return Acts.NEVER, Ends.UNREACHED
        weights = FLAKY if self.setup.is_flaky else STEADY
        if not (is_post and quirk is Quirk.TWO_REQUESTS):  # a sink makes one request
            weights = weights | QUIRKY.get(quirk, {})
        return self.dice(statement, count).choices(list(weights), list(weights.values()))[0]

    async def call(self, world, name, request, key, *, is_post):
        """Ask a service to act, and return its receipt."""
        key = key.removeprefix(KEY_PREFIX)
        word = request.partition("~")[0]
        unsent, lost = (SinkRefused, SinkUnknown) if is_post else (ConnectionRefusedError, ConnectionResetError)
        service = self.setup.services[name]
        is_declined = word.startswith("declined")
        place = Place.ACTION if key.startswith("turn/") else Place.CALL
        async with self.request(world, unsent, place=place):
            acts, ends = self.behaviour(word, service.quirk, is_post=is_post)
            self.mesh.note(f"{world.name} sends {request} as {key}: {name} {acts} and {ends}")
            if acts is not Acts.NEVER and not is_declined:
                self.accepted.add(request)
                self.accept(service, acts, word, key, is_post=is_post)
            is_replayed = key in self.stored_refusals
            if acts is not Acts.NEVER and is_declined and service.quirk is Quirk.STORES_REFUSALS:
                self.stored_refusals.add(key)
        if ends is Ends.UNREACHED:
            raise unsent(ends.value)
        if acts is Acts.SLOWLY or ends is Ends.HANGS:
            await asyncio.sleep(HANG_S if ends is Ends.HANGS else SLOW_S)
        await self.fail_if_offline(world, lost)
        if ends is Ends.TIMED_OUT:
            raise judged(RequestTimeout()) if is_post else RequestTimeout()  # a sink judges it, as `CallableSink` does
        if ends is not Ends.WELL:
            raise (KeyError if ends is Ends.GARBLED else lost)(ends.value)
        if is_declined:
            if service.quirk is not Quirk.STORES_REFUSALS:
                self.declined.add(key)
            refusal = PermissionError(f"<{self.answer(world.name, word, is_error=True)}>")
            refusal.headers = {"Idempotent-Replayed": "true"} if is_replayed else {}
            raise refusal
        return self.receipt(world.name, key)

    def accept(self, service, acts, word, key, *, is_post):
        """Carry a request out in due time, whatever becomes of its sender."""
        loop = self.mesh.loop
        sent_at = loop.time()

        def carry_out():
            self.under_way[key] -= 1
            if not (service.dedupes_concurrent and key in self.done):
                action = Action(word, key, is_post, sent_at, loop.time())
                self.evidence.actions.append(action)
                self.done.setdefault(key, action)

        if not (service.dedupes and key in self.done):
            self.under_way[key] += 1
            delays_s = {Acts.NOW: 0, Acts.SLOWLY: SLOW_S, Acts.LATE: LATE * service.timeout_s}
            delays_s[Acts.AFTER_TIMEOUT] = service.timeout_s + LATE * (ASSUMED_LAG_S - service.lookup_lag_s)
            loop.call_later(delays_s[acts], carry_out)

    async def look_up(self, world, name, key):
        key = key.removeprefix(KEY_PREFIX)
        await world.alive()
        self.calls[key] += 1
        if self.setup.is_flaky and self.calls[key] <= self.dice("lookups", key).choice((0, 0, 0, 0, 1, 3)):
            self.mesh.note(f"{world.name} cannot look up {key}")
            raise ConnectionRefusedError("the search is down")
        async with self.request(world, SinkUnknown):
            indexed_until = world.loop.time() - self.setup.services[name].lookup_lag_s
            is_found = key in self.done and self.done[key].at <= indexed_until
            self.mesh.note(f"{world.name} looks up {key}: {'found' if is_found else 'absent'}")
        if not is_found and self.setup.services[name].quirk is Quirk.FINDS_ANYTHING:
            return "the receipt of somebody else"
        return self.receipt(world.name, key) if is_found else None

    def report_failure(self, world, request, error):
        """Note an error that a handler has caught. What a dead or cut-off replica believes does not count."""
        if world.dead or isinstance(error, HandlerRestarts):  # nothing that such a run does counts
            return
        self.mesh.note(f"{world.name} is told that {request} failed: {error!r}")
        if request in self.accepted and world.name not in self.faults.minority:
            self.evidence.false_failures.append(f"{request}: {error!r}")


class ServiceSink:
    """Posts to one service for one process."""

    def __init__(self, services, world, name):
        self.services = services
        self.world = world
        self.name = name
        service = services.setup.services[name]
        self.publish_timeout_s = service.timeout_s
        self.can_lookup = service.can_lookup
        self.quirk = service.quirk
        self.lookup_lag_s = None if service.quirk is Quirk.UNDECLARED_LAG else service.lookup_lag_s
        self.dedupe_window_s = DEDUPE_WINDOW_S if service.dedupes else 0.0
        self.dedupe_concurrent = service.dedupes_concurrent

    def effect(self, name, key):
        """Declare the same properties for a function."""
        atomic = True
        if self.quirk is Quirk.TWO_REQUESTS:
            atomic = False if self.dedupe_window_s else None  # a window would imply one request
        return Effect(
            name,
            key=key,
            timeout=self.publish_timeout_s,
            atomic=atomic,
            lookup=self.find if self.can_lookup else None,
            lookup_lag=self.lookup_lag_s,
            dedupe_window=self.dedupe_window_s or None,
            dedupe_concurrent=self.dedupe_concurrent,
            refusals=(PermissionError,),
        )

    async def publish(self, body, key, fence, gate):
        await self.world.alive()
        gate()
        if body == WARM_UP:
            return True
        return await self.services.call(self.world, self.name, str(body), key, is_post=True)

    async def lookup(self, key):
        receipt = await self.find(key)
        return None if self.quirk is Quirk.FINDS_NOTHING else receipt

    async def find(self, key):
        return await self.services.look_up(self.world, self.name, key)

    async def aclose(self):
        pass
