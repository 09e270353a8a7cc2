"""An agent whose tasks fail until the test lets them succeed."""

from tests.agents import new_agent

from actonce.core.errors import ActonceError
from actonce.engine.context import Context, SyncContext
from actonce_crdt import Json


class Flaky:
    """Fails until it is told not to."""

    def __init__(self) -> None:
        self.agent, self.fails, self.attempts = new_agent("kevin"), True, list[int]()
        self.agent.task("flaky", retries=1)(self.flaky)
        self.agent.task("parent", timeout=5.0, retries=0)(self.parent)
        self.agent.task("plain", retries=0)(self.plain)
        self.agent.task("slow")(self.slow)

    async def flaky(self, ctx: Context, payload: Json) -> str:
        self.attempts.append(ctx.attempt)
        if self.fails:
            raise ValueError("not yet")
        return "now"

    async def slow(self, ctx: Context, payload: Json) -> str:
        return "slow"

    async def parent(self, ctx: Context, what: str) -> Json:
        match what:
            case "fails":
                return await ctx.gather(await ctx.spawn("flaky", None))
            case "kept":
                found = await ctx.gather(
                    await ctx.spawn("slow", None), await ctx.spawn("flaky", None), return_exceptions=True
                )
                return [str(value) for value in found]
            case "late":
                return await ctx.gather(await ctx.spawn("slow", None, key="mine", delay="20s"))
            case "one key":
                children = [await ctx.spawn("slow", payload, key="mine") for payload in (1, 1, 2)]
                return await ctx.gather(*children)
            case _:
                raised = "nothing"
                try:
                    await ctx.spawn("nobody", None)
                except ActonceError as error:
                    raised = f"{type(error).__name__}: {error}"
                return raised

    def plain(self, ctx: SyncContext, payload: Json) -> Json:
        return ctx.gather(*(ctx.spawn("slow", number) for number in range(3)))
