"""Replicas of an assistant that sets reminders, and a seeded run of them under faults."""

import asyncio
from collections import Counter, defaultdict
from dataclasses import replace
from functools import partial
from itertools import count

import anyio
from tests.agents import new_agent
from tests.runtime.harness import Lab, broken, dice

from actonce.core.errors import raise_if_error
from actonce.core.settings import EAGER_ARCHIVE, LAN
from actonce.facade.commands import Commands
from actonce.facade.queries import Queries
from actonce.facade.status.steps import finish
from actonce.features.schedules.definitions import Arguments
from actonce.features.schedules.occurrences import read_occurrence
from actonce.sim.feed import FeedSink
from actonce.sim.world import EPOCH_S

ADA = "chat/ada"


class Reminders(Lab):
    """A turn of `chat` takes a list of actions. `remind` posts its payload's "text", after the actions in "do"."""

    def __init__(self, names="abc", *, seed=1, settings=LAN, guard=None, idle=None, **options):
        super().__init__(self._agent, names, replace(settings, schedule_period_min_s=1), seed, **options)
        self._guard = guard
        self._idle = idle
        self._keys = count()
        self.began = []
        """(time, text) of each start of a reminder's handler."""
        self.deleted = {}
        """Name -> when its deletion was first acknowledged."""

    def _agent(self, world, feed):
        agent = new_agent("assistant", guard=self._guard)
        agent.sink("room", FeedSink(feed, world))

        async def perform(ctx, actions):
            for verb, argument in actions:
                await world.alive()
                if verb == "set":
                    await ctx.schedule(**reminder(**argument))
                elif verb == "unset":
                    await ctx.unschedule(argument)
                    self.deleted.setdefault(argument, self.loop.time())
                elif verb == "tool":
                    await ctx.step("tool", perform, ctx, argument)
                else:
                    await {"work": anyio.sleep, "sleep": ctx.sleep}[verb](argument)
            await world.alive()

        agent.task("chat", guard=self._guard, conversation_idle=self._idle)(perform)

        @agent.task("remind", guard=self._guard)
        async def remind(ctx, payload):
            self.began.append((self.loop.time(), payload["text"]))
            await perform(ctx, payload["do"])
            await ctx.post("room", payload["text"])

        return agent

    def now(self):
        return EPOCH_S + self.loop.time()

    def say(self, *actions, on="a", user="ada"):
        key = f"m{next(self._keys)}"
        self.submit(on, "chat", list(actions), key, conversation=user)
        return f"chat/{key}"

    async def ask(self, on, command, *arguments, **options):
        replies = []
        self.world(on).call_soon(partial(command, Commands(self.engine(on)), *arguments, replies.append, **options))
        await self.sure(lambda: bool(replies))
        return raise_if_error(replies[0])

    async def create(self, name, *, on="a", conversation=ADA, **options):
        definition = Queries(self.engine(on)).define_schedule(Arguments(**reminder(name, **options)), conversation)
        return await self.ask(on, Commands.schedule, conversation, definition)

    async def delete(self, name, *, on="a", conversation=ADA):
        found = await self.ask(on, Commands.unschedule, conversation, name)
        self.deleted.setdefault(name, self.loop.time())
        return found

    def listed(self, on="a"):
        return [row["name"] for row in finish(Queries(self.engine(on)).created_schedules(None, "", 1000))]

    def texts(self):
        return [post.body for post in self.feed.posts]

    def keeper(self):
        return next(engine.me.name for engine in self.live() if engine.scheduler.is_keeper("remind"))

    def owner(self):
        return next(engine.me.name for engine in self.live() if engine.claims.owns(ADA, "chat"))

    def other(self, name):
        return next(one for one in self.names if one != name)

    async def die_unheard(self, name, when):
        """Kill a replica once an entry for which `when` holds is on its disk, and has reached nobody."""
        ledger = self.engine(name).ledger
        seen = []

        def written(record):
            if not seen and when(record):
                seen.append(ledger.next_clock)
                self.isolate(name)

        ledger.written.subscribe(written)
        await self.sure(lambda: bool(seen) and ledger.durable_clock >= seen[0])
        self.kill(name)

    async def come_back(self, name):
        self.heal()
        self.start(name)
        assert await self.whole()

    def after_deletion(self):
        sent = {post.key: post.body for post in self.feed.posts}
        left = [(event.at, sent.get(event.facts[1])) for event in self.history.of("publish")]
        return [
            f"{text} fired at {at:.3f}, after its deletion at {self.deleted[text]:.3f}"
            for at, text in [*self.began, *left]
            if at > self.deleted.get(text, at)
        ]


def reminder(name, *, do=(), text=None, **timing):
    return {"name": name, "kind": "remind", "payload": {"text": text or name, "do": do}, **timing}


async def _faults(lab, random):
    for _ in range(2):
        await asyncio.sleep(random.uniform(0.0, 1.0))
        await asyncio.sleep(-lab.now() % 1 + random.choice([0.0, random.uniform(0.0, 0.08)]))  # as they are due
        name = random.choice("abc")
        fault = random.choice(["kill", "unheard", "freeze"])
        if fault == "unheard":
            lab.isolate(name, both_ways=False)
            await asyncio.sleep(random.uniform(0.05, 0.3))
        (lab.pause if fault == "freeze" else lab.kill)(name)
        await asyncio.sleep(random.uniform(0.1, 3.0))
        lab.heal()
        (lab.resume if fault == "freeze" else lab.start)(name)
        assert await lab.whole(), lab.story()


async def _user(lab, random, user):
    async def say(key, *actions):
        await asyncio.sleep(random.uniform(0.0, 2.0))
        actions = [["tool", actions]] if random.random() < 0.5 else list(actions)
        while f"chat/{user}-{key}" not in lab.acknowledged:
            lab.submit(random.choice(lab.live()).me.name, "chat", actions, f"{user}-{key}", conversation=user)
            await asyncio.sleep(0.5)

    tick = {"name": f"{user} tick", "cron": "* * * * * *", "overlap": "queue"}
    once = {"name": f"{user} once", "at": lab.now() + random.uniform(0.0, 5.0)}
    await say("set", ["set", tick], ["set", once], ["work", random.uniform(0.0, 1.0)])
    await asyncio.sleep(random.uniform(0.0, 2.0))
    await say("unset", ["work", random.uniform(0.0, 1.5)], ["unset", tick["name"]])


async def violations(seed):
    """Two users set and delete reminders while replicas die and freeze. One schedule has no conversation."""
    random = dice(seed, "reminders")
    guard = random.choice(["available", "available", "majority"])
    lab = Reminders(seed=seed, settings=random.choice([LAN, EAGER_ARCHIVE]), guard=guard, roster=tuple("abc"))
    await lab.form()
    await lab.create("shared", conversation=None, every=2, overlap="queue", do=[["work", 0.5]])
    users = ("ada", "bob")
    await asyncio.gather(_faults(lab, random), *(_user(lab, dice(seed, user), user) for user in users))
    await lab.sure(lambda: "shared" in lab.texts())
    await lab.delete("shared", on=random.choice("abc"), conversation=None)
    has_ended = await lab.until(lambda: len(lab.deleted) == 3 and not lab.listed(), 15) and await lab.quiet(15)
    found = [] if has_ended else [f"schedules go on: {lab.listed()}"]
    slots = defaultdict(list)
    for post in lab.feed.posts:
        slots[post.body].append(read_occurrence(post.key.rpartition("/")[0]).unix_s)
    for text, fired in slots.items():
        if sorted(fired) != list(range(min(fired), max(fired) + 1, 2 if text == "shared" else 1)):
            found.append(f"{text} fired for {fired}")
    posted = Counter(lab.texts())
    found += [f"the single reminder of {user} did not fire once" for user in users if posted[f"{user} once"] != 1]
    return [*found, *lab.after_deletion(), *broken(lab)]
