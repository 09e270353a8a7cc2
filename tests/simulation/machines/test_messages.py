"""What an operator reads while a guarded agent pays through a cut."""

import anyio
from tests.agents import new_agent
from tests.runtime.harness import Lab, run

from actonce import CallableSink
from actonce.cli import report
from actonce.cli.show import status_lines
from actonce.facade.queries import Queries
from actonce.facade.status import partition_report


def test_a_deduplicated_resend_is_explained_and_needs_no_operator():
    senders = []

    def make_agent(world, feed):
        async def pay(body, key):
            senders.append(world.name)
            if len(senders) == 2:
                raise ConnectionResetError
            await anyio.sleep(0.5)
            return "payment 1"

        async def order(ctx, payload):
            await ctx.post("bank", 40)

        agent = new_agent("shop", guard="majority")
        agent.sink("bank", CallableSink(pay, dedupe_window_s="24h", dedupe_concurrent=True))
        agent.task("order")(order)
        return agent

    async def scenario():
        def status(name):
            return "\n".join(status_lines(Queries(lab.engine(name)).status()))

        lab = Lab(make_agent, "abc")
        await lab.form()
        await lab.lapse(3)
        lab.put("order")
        await lab.sure(lambda: senders)
        lab.isolate(senders[0])
        await lab.sure(lambda: len(senders) == 2)
        await lab.lapse(0.2)
        assert "guarded tasks wait for a majority" in status(senders[0]).splitlines()[0]
        assert "guarded tasks wait" not in status(senders[1])
        assert "waits until a lookup or a safe resend resolves it" in status(senders[1])
        await lab.lapse(2)
        lab.heal()
        assert await lab.done()
        assert "doubts 1 (including settled ones)" in status("a")
        return list(report._lines(partition_report.report(lab.engine("a").ledger.state)))

    assert run(scenario)[1].startswith("1 of the doubled effects got the same receipt")


def test_a_newcomer_that_has_reached_others_is_told_to_wait():
    async def scenario():
        lab = Lab(new_agent("shop"), "ab")
        lab.start("a")
        lab.start("b")
        await lab.lapse(0.5)
        return Queries(lab.engine("b")).warnings()[0]

    assert "Wait for the replicas that it has reached" in run(scenario)
