"""`guard="fenced"` is the majority guard with a required tie-breaker."""

import pytest
from tests.agents import new_agent
from tests.marks import require

from actonce import ConfigError
from actonce.model.cell_refusals import declared_refusals

URL = "etcd://simulated/shop"


async def handler(ctx, payload):
    pass


def fenced_kinds(agent):
    return {kind for kind, spec in agent.tasks.items() if spec.is_fenced and spec.guard == "majority"}


def test_every_kind_of_a_fenced_agent_needs_the_tie_breaker_unless_it_names_another_guard():
    agent = new_agent("shop", guard="fenced")
    agent.task("pay")(handler)
    agent.task("count", guard="majority")(handler)
    agent.poll("1s", kind="pay", name="orders")(handler)
    agent.merge("mood", name="moods")(handler)
    assert fenced_kinds(agent) == {"pay", "poll:orders", "merge:moods"}
    with pytest.raises(ConfigError, match="merge:moods, pay, poll:orders: guard='fenced' needs a tie-breaker"):
        agent.check()
    agent.lock(URL)
    agent.check()


def test_a_failure_hook_is_fenced_with_its_kind():
    agent = new_agent("shop", guard="available")
    agent.task("pay", guard="fenced")(handler)
    agent.on_failure("pay")(handler)
    assert fenced_kinds(agent) == {"pay", "failure:pay"}


@pytest.mark.slow
def test_the_poll_of_a_channel_is_fenced_with_its_handler():
    agent = new_agent("shop", guard="available")
    telegram = require("actonce.channels.telegram").Telegram(agent, "123456:ABC", allow=[7])
    telegram.on_message(guard="fenced")(handler)
    assert fenced_kinds(agent) == {"telegram", "poll:telegram"}


def test_a_fenced_kind_may_be_exclusive_and_run_in_a_cell():
    agent = new_agent("shop", guard="fenced")
    agent.lock(URL)
    agent.task("serve", executor="process", exclusive=True)(handler)
    assert agent.tasks["serve"].is_exclusive
    assert list(declared_refusals(agent, per_cell_limits=False)) == []
