"""Every way in which work enters or crosses cells, over a network that can be cut anywhere."""

import asyncio
import itertools
import random
from collections import Counter
from contextlib import asynccontextmanager, suppress

import anyio
from tests.agents import new_agent
from tests.simulation.cells.chatting import people
from tests.simulation.cells.deployment import AGENT, SECRET, Deployment, SimCell
from tests.simulation.cells.network import SimNetwork

from actonce.client.http_backend import HttpBackend
from actonce.client.network import Fault, NoAnswer
from actonce.client.operations import Operations, TaskOperations
from actonce.client.session import Session
from actonce.core.errors import NoSuchTask, NotSettled, Overloaded, WrongState
from actonce.sim.feed import FeedSink

MOVING, STAYING = people(4, range(130, 256)), people(3, range(120))
CALLERS = (*MOVING[:2], STAYING[0])
TOLD = {CALLERS[0]: STAYING[1], CALLERS[1]: STAYING[1], CALLERS[2]: MOVING[2]}
"""To whose conversation the turns of each caller send children."""
FED = (MOVING[3], STAYING[2])
"""The conversations of the sources."""
COMMAND = "command"


class CutNetwork(SimNetwork):
    """A cut loses the request, or its answer."""

    async def send(self, message):
        self._check(message, Fault.NOT_CONNECTED)
        response = await super().send(message)
        self._check(message, Fault.CLOSED)
        return response

    def _check(self, message, fault):
        if self.deployment.is_cut(self.name, message.address.host):
            raise NoAnswer(message.address, fault)


class CutCell(SimCell):
    def start(self, name, *, new=False):
        engine = super().start(name, new=new)
        engine.cell.calls.make_network = lambda: CutNetwork(self.deployment, name, engine.world)
        return engine


class Traffic(Deployment):
    """Each text in `due` must be posted. A turn also posts how many turns its conversation remembers."""

    def __init__(self, *, guard, **options):
        super().__init__(self._agent, **options)
        self.guard = guard
        self.rng = random.Random(f"{self.seed}/traffic")
        self.due = set()
        self.items = []
        self.apart = set()
        """The replicas, and perhaps the command, that reach only each other over HTTP. Users reach all."""

    def _agent(self, world, feed):
        agent = new_agent(AGENT, guard=self.guard)
        agent.sink("room", FeedSink(feed, world))

        @agent.task("chat", conversation=lambda message: message["chat"], guard=self.guard)
        async def chat(ctx, message):
            person, text, how = message["chat"], message["text"], message.get("how")
            await ctx.step("think", anyio.sleep, 0.2)
            if how == "reminds":
                due = await ctx.step("due", lambda: world.wall() + 5)
                await ctx.schedule(text, "chat", {"chat": person, "text": f"{text} reminds"}, at=due)
            elif how == "tells":
                child = await ctx.spawn("chat", {"chat": TOLD[person], "text": f"{text} tells"})
                await ctx.sleep(1)
                assert await ctx.gather(child) == [f"{text} tells"]
            elif how == "waits":
                await ctx.wait_for("go")
            await ctx.post("room", {"chat": person, "text": text, "seen": len(ctx.conversation.list("history"))})
            ctx.conversation.list("history").append(text)
            return text

        @agent.source
        async def listen(ctx):
            for number in itertools.count(max(0, len(self.items) - 100)):  # a queue delivers again what it is unsure of
                while number >= len(self.items):  # noqa: ASYNC110
                    await anyio.sleep(0.2)
                if number % 2:
                    await ctx.submit("chat", self.items[number], key=f"item{number}")

        @agent.poll(0.5, kind="chat")
        async def poll(ctx, cursor):
            numbers = range(cursor or 0, len(self.items))
            return [(f"item{number}", self.items[number]) for number in numbers if number % 2 == 0], len(self.items)

        return agent

    async def add(self, cell, names, *, is_cell=True):
        roster = tuple(names) if self.guard == "majority" else ()
        mesh = self.cells[cell] = CutCell(self, cell if is_cell else "", names, roster=roster)
        await mesh.form()
        return mesh

    def is_cut(self, caller, name):
        return caller != "user" and (caller in self.apart) != (name in self.apart)

    async def ask(self, address, request, answer):
        def check():
            if self.is_cut(COMMAND, address.removesuffix(":1")):
                raise NotSettled(f"{address} is unreachable")

        check()
        found = await super().ask(address, request, answer)
        check()
        return found

    def client(self, name):
        http = HttpBackend.from_options(f"{name}:1", secret=SECRET, timeout_s=1, network=CutNetwork(self, "user"))
        return Operations(Session(http), TaskOperations)

    async def insist(self, call):
        """Repeat a call at any replica until it is acknowledged."""
        with anyio.fail_after(200):
            while True:
                name = self.rng.choice([name for mesh in self.cells.values() for name in mesh.nodes])
                with suppress(NotSettled, Overloaded, NoSuchTask):
                    return await call(self.client(name))
                await anyio.sleep(0.1)

    async def _say(self, person, text):
        how = self.rng.choice([None, "reminds", "tells", "waits"])
        message = {"chat": person, "text": text, "how": how}
        handle = await self.insist(lambda client: client.submit("chat", message, key=text))
        self.due |= {text, f"{text} {how}"} if how in ("reminds", "tells") else {text}
        await anyio.sleep(self.rng.uniform(0.5, 3))
        if how == "waits":
            with suppress(WrongState):
                await self.insist(lambda client: client.signal(handle.id, "go", key="k"))

    async def _feed(self, text):
        self.items.append({"chat": self.rng.choice(FED), "text": text})
        self.due.add(text)
        await anyio.sleep(1)

    @asynccontextmanager
    async def load(self):
        async def repeat(name, act, *arguments):
            for number in itertools.takewhile(lambda _: not over.is_set(), itertools.count()):
                await act(*arguments, f"{name}-{number}")

        over = asyncio.Event()
        async with anyio.create_task_group() as group:
            group.start_soon(repeat, "item", self._feed)
            for person in CALLERS:
                group.start_soon(repeat, person, self._say, person)
            await anyio.sleep(3)
            yield
            over.set()

    async def check(self, *, may_double=False):
        """Without a guard, both sides of a partition inside a mesh may run a turn."""
        mesh = self.cells["home"]
        await mesh.until(lambda: len(self.posts) >= len(self.due) and self.due <= self._posted().keys(), 60)
        await anyio.sleep(2)
        assert self.failures == []
        assert self.due <= self._posted().keys(), f"lost: {sorted(self.due - self._posted().keys())}"
        if not may_double:
            assert self._posted() == Counter(self.due), f"doubled: {self._posted() - Counter(self.due)}"
            for person in {post.body["chat"] for post in self.posts}:
                seen = [post.body["seen"] for post in self.posts if post.body["chat"] == person]
                assert seen == list(range(len(seen))), f"the memory of {person} is wrong"

    def _posted(self):
        return Counter(post.body["text"] for post in self.posts)
