"""A shop whose effects and posts end in doubt, and which a client reaches through its network in virtual time."""

from tests.agents import new_agent
from tests.simulation.cells.deployment import AGENT
from tests.simulation.tasks import bulk

from actonce import EffectFailed
from actonce.client.router import GaveUp


class Shop(bulk.Shop):
    """Each request of an effect or a post ends in doubt, until `is_down` is cleared. `runs` counts the requests."""

    def _agent(self, world, feed):
        agent = new_agent(AGENT, guard=self.guard)

        async def request(task):
            self.runs[task] += 1
            if self.is_down:
                raise TimeoutError("no answer")

        async def call(ctx, name):
            try:
                await ctx.effect(name, request, ctx.task)
            except EffectFailed:
                return "given up"
            return "done"

        class Bank:
            dedupe_window_s, publish_timeout_s, can_lookup = 0.0, 1.0, False

            async def publish(self, body, key, fence, gate):
                gate()
                await request(body)

        agent.sink("charge", Bank())

        async def post(ctx, _):
            await ctx.post("charge", ctx.task)
            return "done"

        agent.task("call")(call)
        agent.task("post")(post)
        agent.task("careless", on_doubt="skip")(post)
        return agent

    async def status_of(self, token, line, body=None):
        try:
            return (await self.send(token, line, body)).status
        except GaveUp as gave_up:
            return gave_up.problems[0].status

    async def results(self, tasks, at="a"):
        return [await self.client(at).result(task, 60) for task in tasks]


async def start(names="a", *, two="", guard=None):
    shop = Shop(guard)
    await shop.add("home", names)
    if two:
        await shop.add("two", two)
        await shop.split()
    return shop
