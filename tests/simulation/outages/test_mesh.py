"""A task that waits an outage out on three replicas, and what their operator is told."""

import re

import pytest
from tests.runtime.harness import run
from tests.simulation.outages.provider import Provider, asking, waiting_mesh

from actonce.cli.show import status_lines
from actonce.facade.queries import Queries
from actonce.facade.status import reporting
from actonce.facade.status.steps import finish
from actonce.server.http.metrics import metrics

CONVERSATIONS = pytest.mark.parametrize("conversation", [None, str], ids=["task", "turn"])


def claimant(lab):
    return lab.live()[0].ledger.task("ask/k").claim.claimant[0]


def gauges(engine, *names):
    text = finish(metrics(Queries(engine)))
    return [float(re.search(rf'^actonce_{name}\{{kind="ask"\}} (.*)$', text, re.M)[1]) for name in names]


@CONVERSATIONS
def test_a_takeover_keeps_the_next_attempt_and_the_time(conversation):
    async def scenario():
        provider = Provider(retry_after=100)
        lab = await waiting_mesh(asking(provider, retry_for="200s", conversation=conversation))
        for _ in range(2):
            victim = claimant(lab)
            lab.kill(victim)
            await lab.lapse(140)
            lab.start(victim)
            await lab.lapse(5)
        assert not lab.live()[0].ledger.task("ask/k").done.ok
        assert 100 <= min(provider.gaps("hi")) <= max(provider.gaps("hi")) <= 131

    run(scenario)


@CONVERSATIONS
def test_a_shutdown_does_not_wait_for_the_next_attempt(conversation):
    async def scenario():
        provider = Provider(retry_after=100)
        lab = await waiting_mesh(asking(provider, conversation=conversation))
        leaver = claimant(lab)
        began = lab.loop.time()
        await lab.leave(leaver)
        assert lab.loop.time() - began < 3
        provider.is_down = False
        await lab.sure(lambda: bool(lab.knows_outcome("ask/k")), 135)
        assert provider.gaps("hi")[0] >= 100

    run(scenario)


def test_a_clock_that_was_an_hour_ahead_does_not_delay_the_next_attempt():
    async def scenario():
        provider = Provider(retry_after=100)
        lab = await waiting_mesh(asking(provider))
        victim = claimant(lab)
        lab.force_skew(victim, 3600)
        await lab.sure(lambda: len(provider.calls["hi"]) == 2, 135)
        await lab.lapse(1)
        lab.kill(victim)
        await lab.sure(lambda: len(provider.calls["hi"]) == 3, 140)

    run(scenario)


@CONVERSATIONS
@pytest.mark.parametrize("is_claimant_dead", [False, True])
def test_every_replica_reports_the_outage_and_nothing_as_overdue(conversation, is_claimant_dead):
    async def scenario():
        lab = await waiting_mesh(asking(Provider(retry_after=600), conversation=conversation))
        if is_claimant_dead:
            lab.kill(claimant(lab))
        await lab.lapse(30)
        for engine in lab.live():
            status = reporting.status(engine)
            explained = reporting.explain(engine, "ask/k")
            state = engine.ledger.task("ask/k")
            assert re.fullmatch(
                r"waits out an outage since .*Z: HTTPStatusError: status 503\. Its next attempt is at .*Z, "
                r"and it gives up after .*Z",
                explained["held"],
            )
            assert reporting.task_row(engine, state.task, state)["waits"] == explained["held"]
            assert "retry_for {" not in str(explained)
            notice = f"notice: in an outage: 1 of kind ask, such as ask/k, which {explained['held']}"
            assert notice in status_lines(status)
            assert status["overdue"] == []
            assert is_claimant_dead or status["degraded"] == []
            assert gauges(engine, "mesh_outage_tasks", "mesh_queue_age_seconds") == [1, 0]

    run(scenario)


def test_a_turn_behind_a_waiting_turn_names_the_outage():
    async def scenario():
        lab = await waiting_mesh(asking(Provider(retry_after=600), conversation=lambda payload: "ada"), "a")
        lab.put("ask", "more", key="next")
        await lab.lapse(15)
        [row] = reporting.status(lab.engine("a"))["overdue"]
        assert (row["cause"], row["task"]) == ("earlier_turn", "ask/next")
        assert "which waits out an outage" in row["reason"]

    run(scenario)
