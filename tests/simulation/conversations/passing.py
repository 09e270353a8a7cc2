"""A simulated chat whose turns wait while reminders run, with scenarios and a seeded run under faults."""

import asyncio
from collections import defaultdict
from dataclasses import replace

import anyio
from tests.agents import new_agent
from tests.runtime.harness import broken, dice
from tests.simulation.mesh import GIVEN_UP_S
from tests.simulation.schedules.reminders import ADA, Reminders

from actonce import WaitTimeout
from actonce.core.settings import EAGER_ARCHIVE, LAN
from actonce.features.memory.scopes import scope_of
from actonce.sim.feed import FeedSink
from actonce_crdt import place, unpack_value


class Waiting(Reminders):
    """Turns and reminders have one handler. Each appends its text to two lists, and does what its "do" says."""

    def __init__(self, *names, guard=None, **options):
        super().__init__(*names, guard=guard, roster=tuple("abc") if guard == "majority" else (), **options)
        self.views = defaultdict(list)
        """What each run of a turn that got past its wait had read, after what the turn's step had recorded."""
        self.sent = {}

    def _agent(self, world, feed):
        agent = new_agent("assistant", guard=self._guard)
        agent.sink("room", FeedSink(feed, world))

        async def think(view):
            await anyio.sleep(0.3)
            await world.alive()
            return view

        async def handle(ctx, payload):
            text, do = payload["text"], payload["do"]
            self.began.append(text)
            recent = ctx.conversation.list("recent")
            log = ctx.conversation.get("log", []) if "log" in do else None
            view = [list(recent), log]
            with ctx.may_differ():  # so that the checks, and no stop, show what a replay sees
                recorded = await ctx.step("think", think, view)
            await ctx.post("room", text)
            answer = None
            try:
                if "approval" in do:
                    wait = ctx.wait_for("approval", timeout=2 if "briefly" in do else None, returns=object)
                    answer = await (asyncio.gather(wait) if self.seed % 4 == 3 else wait)
                if "message" in do:
                    answer = (await ctx.next_message())["text"]
            except WaitTimeout:
                pass
            await world.alive()
            if ctx.task.startswith("chat/") and do:
                self.views[text] += [recorded, view]
            ctx.conversation.list("all").append(text)
            recent.append(text)
            recent.trim(2)
            if log is not None:
                ctx.conversation["log"] = [*log, text]
            return answer

        agent.task("chat", guard=self._guard)(handle)
        agent.task("remind", guard=self._guard)(handle)
        return agent

    async def tell(self, text, *do, on="a"):
        self.sent[text] = do
        self.submit(on, "chat", {"text": text, "do": list(do)}, text, conversation="ada")
        await self.sure(lambda: f"chat/{text}" in self.acknowledged)

    async def remind(self, text, *do, in_s=2):
        self.sent[text] = do
        await self.create(text, at=self.now() + in_s, do=list(do))

    async def has_posted(self, text, limit_s=None):
        await self.sure(lambda: text in self.texts(), limit_s)

    def items(self):
        states = self.live()[0].memory.store.scan("l", scope_of(ADA) + "all")
        return [unpack_value(write.value) for _, state in states for write in state.values(0)]

    def log(self):
        writes = self.live()[0].memory.store.place_state(place("r", scope_of(ADA) + "log")).values(0)
        return unpack_value(writes[0].value) if writes else []

    async def violations(self):
        await self.quiet()
        await self.lapse(1)
        found = broken(self)
        found += [f"{text} saw {views}" for text, views in self.views.items() if views.count(views[0]) < len(views)]
        if sorted(self.items()) != sorted(self.sent):
            found.append(f"the list holds {self.items()}")
        if sorted(self.log()) != sorted(text for text, do in self.sent.items() if "log" in do):
            found.append(f"the value holds {self.log()}")
        return found


async def answer_arrives_during_a_reminder(guard="available", wait="approval", *, kills=False):
    """The turn is still loaded when the first reminder is due."""
    lab = Waiting(guard=guard)
    await lab.form()
    await lab.lapse(1)
    for text in "12":
        await lab.tell(text)
    await lab.tell("buy", wait, "log")
    await lab.remind("logs", "log", in_s=3)
    await lab.remind("tea", in_s=6)
    await lab.has_posted("logs", 5)
    await lab.sure(lambda: "tea" in lab.began, 5)
    owner = lab.owner()
    if wait == "message":
        await lab.tell("yes", on=lab.other(owner))
        del lab.sent["yes"]
    else:
        lab.signal(lab.other(owner), "chat/buy", "approval", "yes")
    if kills:
        lab.kill(owner)
    found = await lab.violations()
    if not found:
        assert (lab.items(), lab.log()) == (["1", "2", "tea", "buy", "logs"], ["buy", "logs"])
        assert lab.texts() == ["1", "2", "buy", "logs", "tea"]
    return found


async def under_faults(seed):
    """Three turns wait in a row, while reminders fall due and replicas die, or are cut off."""
    rng = dice(seed, "passing")
    guard = "majority" if seed % 3 else "available"
    settings = replace(EAGER_ARCHIVE if seed % 2 else LAN, unload_after_s=rng.choice([0.1, 10]))
    lab = Waiting(seed=seed, guard=guard, settings=settings)
    lab.skew(rng.choice("abc"), rng.choice([-3, 0, 3]))
    await lab.form()
    await lab.lapse(1)
    for number in range(3):
        await lab.tell(f"turn{number}", "approval", *rng.choice([(), ("log",)]))
    for number in range(6):
        await lab.remind(f"r{number}", *rng.choice([(), ("log",), ("approval", "briefly")]), in_s=rng.uniform(5, 14))
    await lab.lapse(3)
    for number in range(6):
        await lab.lapse(rng.uniform(0, 1.5))
        victim = rng.choice([lab.owner(), *"abc"])
        if number in (2, 4):
            lab.signal(lab.other(victim), f"chat/turn{number // 2 - 1}", "approval", key="once")
            await lab.lapse(rng.uniform(0, 0.3))
        if rng.random() < 0.4:
            lab.isolate(victim)
            await lab.lapse(rng.uniform(0, GIVEN_UP_S + 1 if guard == "majority" else 0.4))
        lab.kill(victim)
        lab.heal()
        await lab.lapse(rng.uniform(0, 1.5))
        await lab.come_back(victim)
    await lab.sure(lambda: all(f"r{number}" in lab.began for number in range(6)))
    for number in range(3):
        lab.signal("a", f"chat/turn{number}", "approval", True, key="once")
    await lab.quiet()
    for task in lab.turns.conversations[ADA].written:
        if (done := lab.engine("a").ledger.task(task).done) and done.how == "aside":  # three kills have hit it
            lab.engine("a").commands.retry(task, lambda answer: None)
    return await lab.violations()
