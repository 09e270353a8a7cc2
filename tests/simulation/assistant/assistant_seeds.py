"""Short runs of an assistant with a fault about every 0.5 s, and wrong clocks.

Turns merge and steer, some fail, and some messages interrupt. Odd seeds archive eagerly, every third has
guard="majority", and every fifth a replica that joins late. Of every four, two allow one turn at a time in all chats.
"""

import random
from collections import Counter
from dataclasses import replace
from itertools import combinations

import anyio
from tests.agents import new_agent, with_drawn_properties
from tests.simulation.assistant.assisting import acting_runs

from actonce.core.settings import EAGER_ARCHIVE, LAN
from actonce.sim.cluster import simulate
from actonce.sim.feed import FeedSink
from actonce.sim.plan import Burst, Join, Mix, Skew, draw
from actonce.sim.run import Run, Scenario, Work, quiet_handlers
from actonce_crdt import unpack_value

SECONDS = 1.6
NAMES = "abc"


def message(number):
    return {"chat": number % 7 // 5, "n": number}


class Trial:
    def __init__(self, seed):
        rng = random.Random(f"assistant/{seed}")
        self.stops = set(rng.sample(range(12), 2))
        self.fails = set(rng.sample(range(12), 3))
        self.guard = "majority" if seed % 3 == 2 else "available"
        self.limit = 1 if seed % 4 < 2 else None
        self.violations = []
        mix = Mix(between_s=(0.15, 0.8), down_s=(0.0, 1.0), pause_s=(0.05, 2.0))
        plan = [Skew(0.0, name, rng.choice([0.0, -3600.0, -10.0, 10.0, 3600.0])) for name in NAMES]
        plan += [replace(one, count=3) if isinstance(one, Burst) else one for one in draw(rng, NAMES, SECONDS, mix)]
        if seed % 5 == 0:
            plan.append(Join(round(rng.uniform(0.2, SECONDS - 0.5), 3), "c"))
        settings = EAGER_ARCHIVE if seed % 2 else LAN
        scenario = Scenario(seconds=SECONDS, tasks=10, settings=settings, work=(Work("chat", message),), cancels=0.1)
        self.run = Run(seed, scenario, self.agent, tuple(plan))
        self.cluster = self.run.cluster

    def agent(self, world, feed):
        agent = new_agent("kevin", guard=self.guard)
        agent.sink("room", with_drawn_properties(FeedSink(feed, world)))

        async def think():
            if self.limit is not None and len(runs := acting_runs(self.cluster, "chat")) > self.limit:
                self.violations.append(f"{[run.task for run in runs]} ran at once")
            await anyio.sleep(world.rng.uniform(0.0, 0.2))
            await world.alive()

        @agent.task(
            "chat",
            conversation=lambda message: message["chat"],
            interrupt=lambda message: message["n"] in self.stops,
            concurrency=self.limit,
            guard=self.guard,
            retries=0,
        )
        async def chat(ctx, message):
            messages = [message, *await ctx.take_messages(quiet=0.05, limit=2)]
            await ctx.step("think", think)
            messages += await ctx.take_messages(limit=1)
            if message["n"] in self.fails:
                raise ValueError("this turn fails")
            numbers = [one["n"] for one in messages]
            await ctx.post("room", {"answers": numbers})
            return numbers

        @agent.on_failure("chat")
        async def apologise(ctx, failure):
            await ctx.post("room", {"regrets": [one["n"] for one in failure.messages]})

        return agent

    def check(self):
        """In the room, a turn that succeeded has answered its messages, and any other has regretted them."""
        ledger = self.cluster.live()[0].ledger
        written = {task: one for log in self.cluster.turns.conversations.values() for task, one in log.written.items()}
        states = [state for state in map(ledger.task, written) if state.task is not None and state.task.kind == "chat"]
        turns = {unpack_value(state.task.payload)["n"]: state for state in states}
        acknowledged = {str(event.facts[1]): event.at for event in list(self.cluster.history.of("acknowledged"))[::-1]}
        handled = Counter()
        for post in self.cluster.feed.posts:
            [(what, numbers)] = post.body.items()
            done = turns[numbers[0]].done
            if done is not None and done.ok == (what == "answers"):
                handled.update(numbers)
                yield from self.check_outcomes(done, [turns[number].done for number in numbers[1:]])
            elif what == "regrets":
                self.cluster.history.sometimes["regretted a success"] += 1
            tasks = [turns[number].task.key for number in numbers if number not in self.stops]
            for first, second in combinations(tasks, 2):
                if acknowledged.get(second, written[first].at) < written[first].at:
                    yield f"{first} was handled before {second}, which was acknowledged first"
        for number, state in turns.items():
            if state.task.key in acknowledged and handled[number] != 1:
                yield f"message {number} was handled {handled[number]} times"

    def check_outcomes(self, done, merged):
        for other in merged:
            if other is None or other.ok != done.ok or (done.ok and other.result != done.result):
                yield f"a message of {done.key} has another outcome: {other}"


def run(seed):
    async def trial():
        made = Trial(seed)
        outcome = await made.run.outcome()
        outcome.violations += [*made.violations, *made.check()]
        return outcome

    with quiet_handlers():
        return simulate(trial)
