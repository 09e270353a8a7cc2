"""People who chat with the cells of an agent that stores each message in every way."""

import asyncio
import itertools
import random
from collections import Counter, defaultdict
from contextlib import suppress

import anyio
from tests.agents import new_agent
from tests.simulation.cells.deployment import AGENT, Deployment

from actonce.core.cells import HOME_SLOT, slot_of
from actonce.core.errors import NoSuchTask, NotInCell, NotSettled, Overloaded, WrongState
from actonce.core.values.payloads import pack_payload
from actonce.facade.commands import Commands
from actonce.sim.feed import FeedSink
from actonce.tasks.readiness import Terms
from actonce_crdt import unpack_value


def people(count, slots):
    names = (f"p{number}" for number in itertools.count())
    return list(itertools.islice((one for one in names if slot_of(f"chat/{one}") in {*slots} - {HOME_SLOT}), count))


MOVING = people(4, range(130, 256))
STAYING = people(2, range(120))


class Chats(Deployment):
    def __init__(self, *, guard=None, **options):
        super().__init__(self._agent, **options)
        self.guard = guard
        self.rng = random.Random(self.seed)
        self.said = defaultdict(list)
        self.longest_s = 0.0

    def _agent(self, world, feed):
        agent = new_agent(AGENT, guard=self.guard)
        agent.sink("room", FeedSink(feed, world))

        @agent.task("chat", conversation=lambda message: message["chat"], guard=self.guard)
        async def chat(ctx, message):
            async def think():
                await anyio.sleep(message.get("work_s", 0.1))
                await world.alive()
                return text * message.get("times", 1)

            text, memory = message["text"], ctx.conversation
            if message.get("is_reminder"):
                await ctx.post("room", {"reminder": text})
                return None
            thought = await ctx.step("think", think)
            if message.get("reminds"):
                reminder = {"chat": message["chat"], "text": text, "is_reminder": True}
                await ctx.schedule(text, "chat", reminder, at=message["reminds"])
            if message.get("waits"):
                await ctx.wait_for("go")
            if message.get("spawns"):
                assert await ctx.gather(await ctx.spawn("child", text)) == [text]
            found = [list(memory.list("history")), memory.counter("count").value, str(memory.text("notes"))]
            await ctx.post("room", {"chat": message["chat"], "text": text, "found": found})
            memory.list("history").append(text)
            memory.counter("count").add(1)
            memory.text("notes").append(text)
            before, memory["last"] = memory.get("last", ""), thought
            return len(before)

        @agent.task("child")
        async def child(ctx, text):
            await anyio.sleep(0.2)
            return text

        return agent

    async def add(self, cell, names):
        return await super().add(cell, names, roster=tuple(names) if self.guard == "majority" else ())

    async def begin(self, home="abc", two="def"):
        self.home = await self.add("home", home)
        self.two = await self.add("two", two)
        self.watching = asyncio.create_task(self._watch_slots())
        return self

    async def _watch_slots(self):
        while not self.failures:
            acting = [one.ledger.slots for one in self.live() if one.world.now() < one.gate.until]
            if any(a.cell != b.cell and a.served & b.served for a, b in itertools.combinations(acting, 2)):
                self.failures.append("two cells act for one slot")
            await anyio.sleep(0.05)

    async def anywhere(self, person, send):
        """Try replicas of all cells at random, as a caller with a stale directory does."""
        slot = slot_of(f"chat/{person}")

        def guarded(engine, reply):
            if slot not in engine.ledger.slots.served:
                raise NotInCell(slot)
            engine.cell.watch(slot, lambda: reply(NotInCell(slot)))
            send(Commands(engine), reply)

        names = [name for mesh in self.cells.values() for name in mesh.nodes]
        with anyio.fail_after(200):
            while True:
                with suppress(NotSettled, Overloaded, NoSuchTask):
                    return await self.call(self.rng.choice(names), guarded)
                await anyio.sleep(0.02)

    async def deliver(self, message):
        options = {"kind": "chat", "payload": pack_payload("it", message), "key": message["text"].replace("text", "")}
        terms = Terms(conversation=f"chat/{message['chat']}")
        return await self.anywhere(message["chat"], lambda to, reply: to.submit(reply, terms=terms, **options))

    async def say(self, person, **fields):
        message = {"chat": person, "text": f"text{person}-{len(self.said[person])};", **fields}
        began = anyio.current_time()
        submitted = await self.deliver(message)
        self.longest_s = max(self.longest_s, anyio.current_time() - began)
        self.said[person].append(message)
        return submitted.task

    async def result(self, person, task):
        done = await self.anywhere(person, lambda to, reply: to.result(task, reply))
        assert done.ok, unpack_value(done.result)
        return unpack_value(done.result)

    async def approve(self, person, task):
        signal = {"task": task, "name": "go", "value": pack_payload("it", True), "key": "k"}
        with suppress(WrongState):
            await self.anywhere(person, lambda to, reply: to.signal(reply, **signal))

    def in_s(self, seconds):
        return self.engine("a").world.wall() + seconds

    async def chat(self, person, is_over):
        while not is_over():
            extra = self.rng.choice([{}, {"times": 3000}, {"spawns": 1}, {"waits": 1}, {"reminds": self.in_s(8)}])
            task = await self.say(person, **extra)
            await anyio.sleep(self.rng.uniform(0, 2))
            if "waits" in extra:
                await self.approve(person, task)

    async def check(self):
        """Each message was answered once, in order and with its memory, also when it is delivered again."""
        messages = [message for said in self.said.values() for message in said]
        for message in messages:
            again = await self.deliver(message)
            assert not again.new, "an acknowledged message is unknown"
            await self.result(message["chat"], again.task)
        reminders = Counter(message["text"] for message in messages if "reminds" in message)

        def fired():
            return Counter(post.body["reminder"] for post in self.posts if "reminder" in post.body)

        await self.home.until(lambda: fired() >= reminders, 60)
        await anyio.sleep(1)
        assert self.failures == []
        assert fired() == reminders, "a reminder did not fire once"
        for person, said in self.said.items():
            texts = [message["text"] for message in said]
            answers = [(one.body["text"], one.body["found"]) for one in self.posts if one.body.get("chat") == person]
            expected = [(text, [texts[:n], n, "".join(texts[:n])]) for n, text in enumerate(texts)]
            assert answers == expected, "the answers are wrong"

    def check_disks(self):
        layout = max((one.ledger.slots.layout for one in self.live()), key=lambda one: one.version)
        for person in self.said:
            owner = self.cells[layout.owners[slot_of(f"chat/{person}")]]
            assert self.holders(f"text{person}-") == list(owner.nodes), "a text is in the wrong cell"
