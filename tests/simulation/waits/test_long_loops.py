"""The warning about a sleeping loop with a long history."""

import asyncio
from dataclasses import replace

import pytest
from tests.agents import new_agent
from tests.docs.pages import DOCS
from tests.runtime.harness import Lab, run

from actonce.core.settings import LAN
from actonce.features.waits import long_loops


@pytest.mark.parametrize(("limit", "warnings"), [(40, 0), (10, 1)])
@pytest.mark.modes(guard="available")
def test_a_long_loop_gets_one_warning_on_all_replicas_together(limit, warnings, monkeypatch, caplog):
    monkeypatch.setattr(long_loops, "RECORDS_MAX", limit)
    agent = new_agent("watcher")

    @agent.task("watch")
    async def watch(ctx, _):
        for _ in range(12):
            await ctx.step("check", asyncio.sleep, 0)
            await ctx.sleep(2)

    async def scenario():
        lab = Lab(agent, "ab", replace(LAN, unload_after_s=0.5))
        await lab.form()
        lab.put("watch")
        await asyncio.sleep(17)
        lab.kill(lab.engine("a").ledger.task("watch/k").claim.claimant[0])
        assert await lab.outcome("watch", name=lab.live()[0].me.name) == (True, None)

    run(scenario)
    assert caplog.messages == [f"task watch/k: {long_loops.ADVICE}"] * warnings


def test_the_warning_names_a_section_of_the_manual():
    assert "guide/waits.md" in long_loops.ADVICE
    assert "\n## {}\n".format(long_loops.ADVICE.split('"')[1]) in (DOCS / "guide/waits.md").read_text()
