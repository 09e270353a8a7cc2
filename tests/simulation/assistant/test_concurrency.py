"""`concurrency=` on one replica, as users write it. Its clock is virtual."""

import asyncio

import pytest
from tests.agents import new_agent

from actonce import Concurrency, ConfigError, PayloadInvalid, TaskFailed

PER_USER = Concurrency(2, key=lambda job: job["user"])


def worker(concurrency, seen=None):
    agent = new_agent("kevin")
    running = []

    @agent.task("job", concurrency=concurrency, retries=0)
    async def job(ctx, payload):
        if payload.get("waits"):
            await ctx.wait_for("go")
        if payload.get("splits"):
            await ctx.gather(await ctx.spawn("job", {"user": payload["splits"]}))
        running.append(payload["user"])
        if seen is not None:
            seen.append("".join(running))
        await asyncio.sleep(1)
        running.remove(payload["user"])

    return agent


@pytest.mark.parametrize(("concurrency", "most"), [(PER_USER, "aab"), (2, "aa"), (None, "aaaaab")])
def test_each_key_has_its_limit(run_agent, concurrency, most):
    seen = []
    harness = run_agent(worker(concurrency, seen))
    for user in "aaaaab":
        harness.submit("job", {"user": user}, run=False)
    harness.skip(0)
    assert (len(seen), "".join(sorted(max(seen, key=len)))) == (6, most)


def test_priority_counts_within_a_limit(run_agent):
    seen = []
    harness = run_agent(worker(1, seen))
    for user, priority in zip("abcd", [9, 0, 5, 0], strict=True):
        harness.submit("job", {"user": user}, priority=priority, run=False)
    harness.skip(0)
    assert seen == list("acbd")


def test_a_waiting_task_gives_its_place_up(run_agent):
    harness = run_agent(worker(1))
    waiting = harness.submit("job", {"user": "a", "waits": True})
    assert harness.submit("job", {"user": "a"}).state == "done"
    waiting.signal("go")
    assert waiting.state == "done"


def test_a_deploy_limits_the_tasks_that_have_not_begun(run_agent):
    seen = []
    harness = run_agent(worker(None))
    for _ in range(4):
        harness.submit("job", {"user": "a"}, delay="1h")
    harness.deploy(worker(PER_USER, seen))
    harness.skip("2h")
    assert (len(seen), max(seen)) == (4, "aa")


def test_a_deploy_lifts_a_limit(run_agent):
    seen = []
    harness = run_agent(worker(1))
    for _ in range(3):
        harness.submit("job", {"user": "a"}, delay="1h")
    harness.deploy(worker(None, seen))
    harness.skip("2h")
    assert max(seen) == "aaa"


def test_a_parent_cannot_wait_for_its_own_place(run_agent):
    harness = run_agent(worker(PER_USER))
    assert harness.submit("job", {"user": "a", "splits": "b"}).state == "done"
    with pytest.raises(TaskFailed, match="shares its concurrency limit"):
        harness.submit("job", {"user": "a", "splits": "a"}).result()


@pytest.mark.parametrize(
    ("payload", "says"), [({}, "function of 'job' raised KeyError"), ({"user": None}, "of a 'job'")]
)
def test_a_bad_key_refuses_the_submission(run_agent, payload, says):
    harness = run_agent(worker(PER_USER))
    with pytest.raises(PayloadInvalid, match=f"the concurrency key {says}"):
        harness.submit("job", payload)
    assert harness.tasks() == []


@pytest.mark.parametrize("concurrency", [0, True, "2", lambda job: job["user"]])
def test_a_bad_limit_shows_the_right_form(concurrency):
    with pytest.raises(ConfigError, match=r"Concurrency\(2, key="):
        worker(concurrency)
