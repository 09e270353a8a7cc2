"""An effect that has returned is known to the successor, even if its replica dies in the handler's next line."""

import asyncio

from tests.agents import new_agent
from tests.runtime.harness import Lab, run


def test_the_peers_have_the_receipt_when_an_effect_returns():
    async def scenario():
        agent = new_agent("shop")
        returned = asyncio.get_running_loop().create_future()

        async def pay():
            return "paid"

        @agent.task("order")
        async def order(ctx, _):
            await ctx.effect("pay", pay)
            effects = [lab.engine(name).ledger.tasks.effect(f"{ctx.task}/pay#0") for name in "abc"]
            returned.set_result(sum(effect is not None and effect.receipt is not None for effect in effects))

        lab = Lab(agent, "abc", roster=tuple("abc"))
        await lab.form()
        lab.network.delay_s = (0.05, 0.05)
        lab.put("order")
        await lab.sure(returned.done)
        return returned.result()

    assert run(scenario) >= 2
