"""Without the guard, both sides of a partition may end a task, and a failure may keep writes. Each counts once."""

import pytest
from tests.agents import new_agent
from tests.runtime.features.memory.mesh import MemoryLab
from tests.runtime.harness import run

from actonce import CallableSink, NonRetryable
from actonce.core.settings import EAGER_ARCHIVE, LAN
from actonce.core.world import nothing
from actonce.features.endings.keeping import Keeping

pytestmark = pytest.mark.modes(guard="available")


def memory_after(first, second, settings=LAN):
    """Let each side fail, succeed, or fail and succeed after a retry. Return what each replica holds after the heal."""
    agent = new_agent("shop")
    agent.sink("bank", CallableSink(lambda body, key: None))
    is_broken = [False]

    async def receipt():
        if is_broken[0]:
            raise NonRetryable("the printer is down")

    @agent.task("pay")
    async def pay(ctx, _):
        ctx.memory.counter("paid").add(1)
        ctx.memory.list("log").append("paid")
        await ctx.post("bank", 1)
        await ctx.step("receipt", receipt)
        ctx.memory.counter("paid").add(10)

    async def scenario():
        lab = MemoryLab("abc", settings, agent=agent)
        await lab.form()
        lab.split("a", "bc")
        await lab.lapse(10.0)
        for name, plan in zip("ab", (first, second), strict=True):
            is_broken[0] = plan != "succeeds"
            await lab.outcome("pay", name=name)
            if plan == "is retried":
                is_broken[0] = False
                lab.engine(name).commands.retry("pay/k", nothing)
                await lab.sure(lambda name=name: (done := lab.state("pay/k", name).done) and done.ok)
        if settings is EAGER_ARCHIVE:
            await lab.archived("a")
            await lab.archived("b", "c")
        await lab.healed()
        return [(lab.view(name).counter("paid").value, list(lab.view(name).list("log"))) for name in "abc"]

    return run(scenario)


@pytest.mark.parametrize("settings", [LAN, EAGER_ARCHIVE], ids=["document", "archive"])
@pytest.mark.parametrize("second", ["fails", "succeeds", "is retried"])
@pytest.mark.parametrize("first", ["fails", "is retried"])
def test_a_write_counts_once_however_both_sides_end(first, second, settings):
    total = 1 if first == second == "fails" else 11
    assert memory_after(first, second, settings) == [(total, ["paid"])] * 3


def test_a_success_that_leaves_a_rival_keep_standing_is_caught(bug_patch):
    bug_patch.setattr(Keeping, "state_generation", nothing)
    assert memory_after("fails", "succeeds") == [(12, ["paid", "paid"])] * 3
