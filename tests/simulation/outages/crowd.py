"""Many people chat with a shop while its model's provider is down, a replica is killed, and new code is deployed.

    python -m tests.simulation.outages.crowd [--people 2000] [--minutes 60] [--without] [--seed 1] [--guard majority]

Each person asks for one item. With `retry_for` no operator acts; `--without` has one follow the runbook instead.
"""

import argparse
import asyncio
import json
import logging
from collections import Counter, defaultdict
from contextlib import suppress
from dataclasses import dataclass
from itertools import pairwise

from tests.agents import new_agent
from tests.runtime.harness import dice, run
from tests.simulation.cells.deployment import AGENT, SECRET, Deployment
from tests.simulation.cells.network import SimNetwork
from tests.simulation.chats.chatting import User
from tests.simulation.outages.provider import SETTINGS, refusal

from actonce import Step
from actonce.client.http_backend import HttpBackend
from actonce.client.operations import Operations, TaskOperations
from actonce.client.session import Session

NAMES = "abc"
HABITS = ("waits", "waits", "waits", "regenerates", "restarts", "stops", "insists", "rephrases")
"""Who restarts stops and regenerates. Who insists or rephrases does so after the outage, if the turn has failed."""
REFUSE_S = 0.2
THINK_S = 2.0
FIRST_MINUTE_S = 60.0
CALL_GAP_S_MIN = 60.0
ANSWER_S_MAX = 120.0
LOST_S = 1.0
"""A replica that is killed this soon after a call may not have recorded its failure, so its successor calls at once."""


@dataclass(frozen=True)
class ModelCall:
    at: float
    replica: str
    retry_after: int | None = None


class Crowd(Deployment):
    """One run. `violations` and `figures` judge it after `play`."""

    def __init__(self, *, people, outage_s, retry_for, seed=1, guard="majority"):
        super().__init__(self._agent, settings=SETTINGS, seed=seed)
        self.people = [f"person-{number}" for number in range(people)]
        self.outage_s = outage_s
        self.retry_for = retry_for
        self.guard = guard
        self.is_deployed = False
        self.calls = defaultdict(list)
        """By task."""
        self.orders = Counter()
        self.ordered_at = []
        self.stopped = set()
        self.regenerated = set()
        self.retried = []
        self.transcripts = {}

    def now(self):
        return asyncio.get_running_loop().time()

    # The shop

    def _agent(self, world, feed):
        agent = new_agent(AGENT, guard=self.guard)
        model = Step("model", retries=2)

        async def ask(task, text):
            return await self._model(world.name, task, text)

        async def reply(ctx, message):
            person = await ctx.step(model, ask, ctx.task, message["text"])
            await ctx.effect("order", self._order, person)
            return "Ordered."

        async def edited_reply(ctx, message):
            person = await ctx.step(model, ask, ctx.task, message["text"])
            await ctx.effect("order", self._order, person)
            return "Ordered. Thank you!"

        agent.task("reply", retry_for=self.retry_for)(edited_reply if self.is_deployed else reply)
        agent.chat("reply", history="client")
        return agent

    async def _model(self, replica, task, text):
        """In the first third of the outage, the provider asks everybody to wait for the same time."""
        left_s = self.back_at - self.now()
        retry_after = int(self.outage_s / 3) if left_s > self.outage_s * 2 / 3 else None
        self.calls[task].append(ModelCall(self.now(), replica, retry_after))
        await asyncio.sleep(REFUSE_S if left_s > 0 else THINK_S)
        if left_s > 0:
            raise refusal(503 if retry_after is None else 429, retry_after)
        return text.split()[-1]

    async def _order(self, person):
        self.orders[person] += 1
        self.ordered_at.append(self.now())

    # The people

    async def _request(self, rng, line, body=None):
        """Send a request to any replica until one takes it. Returns its JSON, or None for a stream."""
        while True:
            self.user.at = rng.choice(self.mesh.live()).me.name
            with suppress(TimeoutError):
                async with asyncio.timeout(15):
                    response = await self.user.request(line, body)
                if response.stream is not None:
                    return await response.stream.aclose()
                if response.status != 503:
                    assert response.status == 200, response.body
                    return json.loads(response.body)
            await asyncio.sleep(1)

    async def _turns(self, rng, person):
        return (await self._request(rng, f"GET /chat/reply/{person}"))["turns"]

    async def _chat(self, person):
        rng = dice(self.seed, person)
        habit = rng.choice(HABITS)
        messages = []

        async def send(text=None):
            """Without a text, regenerate the answer."""
            if text is not None:
                messages.append({"id": f"m{len(messages)}", "role": "user", "parts": [{"type": "text", "text": text}]})
            trigger = "regenerate-message" if text is None else "submit-message"
            body = {"id": person, "messages": messages, "trigger": trigger}
            await self._request(rng, "POST /ai-sdk/reply?failover=true", body)

        await asyncio.sleep(rng.uniform(0, 0.8 * self.outage_s))
        await send(f"a lamp for {person}")
        if habit in ("regenerates", "restarts", "stops"):
            await asyncio.sleep(rng.uniform(1, 0.1 * self.outage_s))
            if habit != "regenerates":
                await self._request(rng, f"POST /ai-sdk/reply/{person}/stop")
                await asyncio.sleep(2)
            if habit != "stops":
                self.regenerated.add(person)
                await send()
            elif await self._settled_state(rng, person) == "stopped":
                self.stopped.add(person)
        elif habit != "waits":
            await asyncio.sleep(self.back_at - self.now() + rng.uniform(0, 20))
            if (await self._turns(rng, person))[-1]["state"] == "failed":
                self.regenerated.add(person)
                await send(None if habit == "insists" else f"please, I need that lamp for {person}")

    async def _settled_state(self, rng, person):
        await asyncio.sleep(15)
        return (await self._turns(rng, person))[-1]["state"]

    # The operator

    async def _disturb(self):
        await asyncio.sleep(0.4 * self.outage_s)
        self.killed_at = self.now()
        self.mesh.kill("b")
        await asyncio.sleep(20)
        self.mesh.start("b")
        await asyncio.sleep(0.2 * self.outage_s)
        self.is_deployed = True
        for name in NAMES:
            await self.mesh.leave(name)
            self.mesh.start(name)
            await self.mesh.sure(self.mesh.is_formed)

    def client(self):
        addresses = [f"{name}:1" for name in NAMES]
        backend = HttpBackend.from_options(addresses, secret=SECRET, timeout_s=60, network=SimNetwork(self, "me"))
        return Operations(Session(backend), TaskOperations)

    async def follow_runbook(self, **options):
        """Make the calls of the runbook's commands, and repeat the last as after an interruption."""
        options = {"kind": "reply", "since": "2h", "skip_continued": True, **options}
        for dry_run in (True, False, False):
            rows = await self.client().retry_tasks(dry_run=dry_run, **options)
            self.retried += [] if dry_run else [row["task"] for row in rows if row["state"] == "retried"]

    async def play(self):
        self.mesh = await self.add("home", NAMES, roster=tuple(NAMES))
        self.user = User(self.mesh)
        self.back_at = self.now() + self.outage_s
        await asyncio.gather(self._disturb(), *map(self._chat, self.people))
        if self.retry_for is None:
            await asyncio.sleep(self.back_at + 40 - self.now())
            await self.follow_runbook()
        await asyncio.sleep(self.back_at + ANSWER_S_MAX + 30 - self.now())
        rng = dice(self.seed, "reader")
        self.transcripts = {person: await self._turns(rng, person) for person in self.people}
        self.dead_letters = await self._request(rng, "GET /dead")
        return self

    # The verdict

    def _pairs_of_calls(self):
        """Yield each turn's first call with two of its calls in a row, unless the kill came between those."""
        for calls in self.calls.values():
            for earlier, later in pairwise(calls):
                if not (earlier.replica == "b" and 0 <= self.killed_at - earlier.at < LOST_S):
                    yield calls[0], earlier, later

    def figures(self):
        pairs = list(self._pairs_of_calls())
        gaps = [later.at - one.at for first, one, later in pairs if one.at - first.at >= FIRST_MINUTE_S]
        every = [call for calls in self.calls.values() for call in calls]
        returning = Counter(int(call.at) for call in every if call.at >= self.back_at)
        return {
            "people": len(self.people),
            "stopped": len(self.stopped),
            "regenerated or rephrased": len(self.regenerated),
            "retried by the operator": len(self.retried),
            "orders": self.orders.total(),
            "model calls": len(every),
            "calls that the kill made repeat": len(every) - len(self.calls) - len(pairs),
            "calls before Retry-After": sum(later.at - one.at < (one.retry_after or 0) for _, one, later in pairs),
            "least gap after the first minute, s": round(min(gaps, default=float("inf")), 1),
            "most calls in a second after the return": max(returning.values(), default=0),
            "last order after the return, s": round(max(self.ordered_at, default=self.back_at) - self.back_at, 1),
        }

    def violations(self):
        found = list(self.failures)
        for person, turns in self.transcripts.items():
            wanted = 0 if person in self.stopped else 1
            answers = sum(turn["state"] == "done" for turn in turns)
            if (self.orders[person], answers) != (wanted, wanted):
                found.append(f"{person} has {self.orders[person]} orders and {answers} answers, not {wanted}")
        if self.retry_for is None:
            return found + [f"{task} was retried twice" for task, count in Counter(self.retried).items() if count > 1]
        figures = self.figures()
        if self.dead_letters:
            found.append(f"{len(self.dead_letters)} turns need an operator")
        if figures["calls before Retry-After"]:
            found.append("a turn called before Retry-After")
        if figures["least gap after the first minute, s"] < CALL_GAP_S_MIN:
            found.append("a turn called twice in a minute")
        if figures["last order after the return, s"] > ANSWER_S_MAX:
            found.append("a turn was answered late")
        return found


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--people", type=int, default=2000)
    parser.add_argument("--minutes", type=float, default=60)
    parser.add_argument("--without", action="store_true")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--guard", default="available", choices=["available", "majority"])
    given = parser.parse_args()
    logging.disable(logging.ERROR)
    retry_for = None if given.without else "2h"
    crowd = Crowd(
        people=given.people, outage_s=60 * given.minutes, retry_for=retry_for, seed=given.seed, guard=given.guard
    )
    run(crowd.play)
    for name, figure in crowd.figures().items():
        print(f"{name}: {figure}")
    violations = crowd.violations()
    print(*violations[:20], f"{len(violations)} violations", sep="\n")
    return bool(violations)


if __name__ == "__main__":
    raise SystemExit(main())
