"""The examples of "Middleware and tracing". `tests/integrations` runs its recipes for databases and Sentry."""

import json

import pytest
from tests.docs.examples import command, load, start

from actonce import Client, NonRetryable

WAIT_S = 60


@pytest.fixture
def example(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    return load("hooks", without=["@transaction"])


@pytest.mark.anyio
async def test_the_replica_prints_the_step_and_then_the_attempt(example, capsys):
    _, _, kind, payload, _, key, *_ = command("hooks", "actonce submit")
    async with start(example["agent"]) as replica:
        task = await replica.submit(kind, json.loads(payload), key=key)
        assert await task.result(WAIT_S) == 6
    lines = [line.partition(" took ")[0] for line in capsys.readouterr().out.splitlines()]
    assert lines == ["count/herons: step length", "count/herons: attempt count"]


def test_a_blocked_user_is_refused(example, run_agent):
    @example["agent"].around
    def refuse_blocked_users(call):
        if call.conversation == "mallory":
            raise NonRetryable("this user is blocked")
        yield

    bot = run_agent(example["agent"])
    assert bot.submit("count", "herons", conversation="ada").result() == 6
    assert bot.submit("count", "herons", conversation="mallory").state == "failed"


@pytest.mark.anyio
async def test_a_traced_request_gets_its_result(example):
    async with start(example["agent"]) as replica, Client(replica.address) as client:
        assert await example["handle_request"](client, "herons") == 6
