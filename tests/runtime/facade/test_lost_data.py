"""What a pair says when its only voter comes back without its data."""

import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, run

from actonce.facade.queries import Queries
from actonce.facade.status import reporting
from actonce.facade.status.steps import finish
from actonce.guards.recovery import recover


async def noop(ctx, payload): ...


def keys(engine):
    return {problem.key for problem in finish(reporting.read_problems(engine))}


@pytest.mark.parametrize("new", [False, True])
def test_both_replicas_name_the_loss_and_the_recovery(new):
    async def scenario():
        agent = new_agent("kevin")
        agent.task("noop")(noop)
        lab = Lab(agent, "ab")
        await lab.form()
        lab.kill("a")
        await lab.lapse(10)
        b = lab.engine("b")
        assert "no majority" in keys(b)
        assert "lost its data" not in str(reporting.degraded(b))

        lab.wipe("a")
        lab.start("a", new=new)
        await lab.lapse(10)
        for engine in lab.live():
            assert "voter lost its data" in keys(engine), "a log tells only of a new key"
            for text in (" ".join(reporting.degraded(engine)), Queries(engine).with_ways_on("refused")):
                assert "The voter a has lost its data" in text
                assert "`actonce roster recover`" in text
                assert "operations/replicas.md" in text
                assert "Start the missing voters" not in text

        recover(ledger=b.ledger, membership=b.membership, electorate=b.electorate, lost=["a"], now=b.world.now())
        await lab.sure(lambda: all(engine.electorate.is_stable for engine in lab.live()))
        assert await lab.outcome("noop") == (True, None)
        assert "voter lost its data" not in keys(b)

    run(scenario)
