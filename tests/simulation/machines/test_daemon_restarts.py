"""The backoff of a daemon begins anew after a healthy run. The simulation leaves out the wait for a predecessor."""

import asyncio

import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, run

from actonce.model.run import Run

DAEMON = {"executor": "process", "exclusive": True, "timeout": None}


async def pauses_after(lives_s, **options):
    """Return the pause after each failed attempt, with the longest jitter."""
    agent = new_agent("ops")
    starts, ends = [], []

    @agent.task("gateway", retries=100, **options)
    async def gateway(ctx, payload):
        starts.append(lab.loop.time())
        if len(ends) < len(lives_s):
            await asyncio.sleep(lives_s[len(ends)])
            ends.append(lab.loop.time())
            raise ConnectionError

    lab = Lab(agent)
    lab.wait_s = 200
    await lab.form()
    lab.world().rng.uniform = max
    assert await lab.outcome("gateway") == (True, None)
    return [start - end for end, start in zip(ends, starts[1:], strict=True)]


def test_the_backoff_grows_again_from_its_start():
    assert run(lambda: pauses_after([0, 0, 31, 0, 0], **DAEMON)) == pytest.approx([0.8, 3.2, 0.8, 3.2, 12.8], abs=0.2)


def test_a_backoff_that_never_resets_is_caught(bug_patch):
    bug_patch.setattr(Run, "is_healthy_daemon", lambda *_: False)
    assert run(lambda: pauses_after([0, 31], **DAEMON))[-1] > 3


def test_a_slow_failure_of_another_task_resets_nothing():
    assert run(lambda: pauses_after([0, 31], timeout=None)) == pytest.approx([0.8, 3.2], abs=0.2)


def test_a_healthy_run_ends_an_outage():
    assert run(lambda: pauses_after([0, 31], retry_for="20s", **DAEMON)) == pytest.approx([0.8, 0.8], abs=0.2)
