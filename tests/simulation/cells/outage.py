"""A shop with a source, chats and approvals, whose second cell goes down or runs other code."""

import json
from collections import defaultdict
from dataclasses import dataclass
from types import SimpleNamespace

import anyio
from tests.agents import new_agent
from tests.simulation.cells.chatting import MOVING, STAYING
from tests.simulation.cells.deployment import AGENT, SECRET, Deployment
from tests.simulation.cells.network import SimNetwork

from actonce.client.network import Message
from actonce.core.http_protocol import http_token
from actonce.model.errands import ERRAND
from actonce.sim.cluster import simulate
from actonce.sim.feed import FeedSink
from actonce_transports.address import parse_address

HERE, AWAY = STAYING[0], MOVING[0]
ADMIN = http_token(SECRET)


@dataclass
class OldOrder:
    count: int


@dataclass
class NewOrder:
    count: int | str


class Shop(Deployment):
    """A message that the source has acknowledged is not delivered again. Those in `outdated` run the older code."""

    def __init__(self, source="poll", **options):
        super().__init__(self._agent, **options)
        self.source = source
        self.outdated = set()
        self.items = []
        self.acknowledged = 0
        self.said = defaultdict(list)
        self.network = SimNetwork(self, "user")

    def _agent(self, world, feed):
        agent = new_agent(AGENT)
        agent.sink("room", FeedSink(feed, world))
        is_outdated = world.name in self.outdated

        @agent.task("chat", conversation=lambda message: message["chat"])
        async def chat(ctx, message):
            text = message["text"]
            if "child" in message:
                kind, payload = message["child"]
                await ctx.gather(await ctx.spawn(kind, payload, conversation=AWAY))
            if "gathers" in message:
                await ctx.gather(message["gathers"])
            if "waits" in message:
                await ctx.wait_for("approval")
            if "forgets" in message:
                await ctx.erase_conversation()
            await ctx.post("room", [message.get("chat"), text])
            return text

        async def order(ctx, order):
            await ctx.post("room", ["order", order.count])

        order.__annotations__["order"] = OldOrder if is_outdated else NewOrder
        agent.task("order", conversation=lambda order: AWAY)(order)
        if not is_outdated:

            @agent.task("refund", conversation=lambda count: AWAY)
            async def refund(ctx, count):
                await ctx.post("room", ["refund", count])

        async def listen(ctx):
            while True:
                while (number := self.acknowledged) < len(self.items):
                    key, payload, kind = self.items[number]
                    await ctx.submit(kind, payload, key=key)
                    self.acknowledged = max(self.acknowledged, number + 1)
                await anyio.sleep(0.2)

        async def poll(ctx, cursor):
            self.acknowledged = first = max(self.acknowledged, cursor or 0)
            return self.items[first:], len(self.items)

        agent.chat("chat")
        if self.source == "poll":
            agent.poll(0.2, kind="chat")(poll)
        else:
            agent.source(listen)
        return agent

    async def begin(self, home, two):
        self.home = await self.add("home", home)
        self.two = await self.add("two", two)
        await self.split()
        return self

    def put(self, kind, payload):
        self.items.append((len(self.items), payload, kind))
        return f"{kind}/{len(self.items) - 1}"

    def say(self, person, **more):
        text = f"text {person} {len(self.said[person])};"
        self.said[person].append(text)
        return self.put("chat", {"chat": person, "text": text, **more})

    def answers(self, person):
        return [post.body[1] for post in self.posts if post.body[0] == person]

    async def answered(self, *people, within_s=60):
        await self.home.until(lambda: all(len(self.answers(one)) >= len(self.said[one]) for one in people), within_s)
        for person in people:
            assert self.answers(person) == self.said[person], f"wrong answers: {self.answers(person)}"

    async def stored(self):
        await self.home.sure(lambda: self.acknowledged == len(self.items))

    def errands(self):
        return max(engine.ledger.tasks.counts()[ERRAND] for engine in self.home.live())

    async def deploy_two(self, *, is_outdated):
        self.outdated = {"d"} if is_outdated else set()
        self.two.restart("d")
        await self.two.formed()

    def stop_two(self):
        for name in self.two.nodes:
            self.two.kill(name)

    def start_two(self):
        for name in self.two.nodes:
            self.two.start(name)

    async def http(self, name, line, body=None, token=ADMIN):
        """One request, which is never repeated."""
        method, target = line.split()
        headers = {"content-type": "application/json", "authorization": f"Bearer {token}"}
        data = b"" if body is None else json.dumps(body).encode()
        response = await self.network.send(Message(parse_address(f"{name}:1"), method, target, headers, data, 1, 100))
        return SimpleNamespace(status=response.status, json=json.loads(await response.read()))

    async def erased(self, name, person):
        with anyio.fail_after(120):
            while (await self.http(name, f"GET /erasures/chat/{person}")).json["pending"]:  # noqa: ASYNC110
                await anyio.sleep(0.25)


def run(scenario, home="a", two="d", **options):
    async def main():
        shop = await Shop(**options).begin(home, two)
        await scenario(shop)
        assert shop.failures == []

    simulate(main)
