"""A tool's own key that changes in a rerun stops the task in every adapter, and the key of skipped work does not."""

from uuid import uuid4

import pytest
from tests.agents import new_agent
from tests.integrations.parallel.services import refund, services
from tests.marks import require

from actonce import Effect, current_context
from actonce.testing import explore

pytestmark = pytest.mark.slow


async def pay(person: str) -> str:
    """Refund a person."""
    return await current_context().effect(Effect("refund", key=uuid4()), refund, person)


def left_out(loop, trial, text="ann"):
    clerk = require(f"tests.integrations.parallel.with_{loop}").assistant("clerk", pay)
    agent = new_agent("shop")

    @agent.task("work")
    async def work(ctx, _):
        return await clerk(text)

    def scenario(bot):
        services.reset(is_steady=True)
        bot.submit("work", conversation="desk").result()

    return explore(agent, scenario, only=trial, timeout=300).left_out.get(trial, [])


@pytest.mark.parametrize("loop", ["langgraph", "openai_agents", "pydantic_ai"])
def test_a_key_is_named_only_if_its_tool_runs_again(loop):
    with pytest.raises(AssertionError, match="the same call under another key"):
        left_out(loop, "crash during effect refund")
    assert len(services.receipts) <= 1
    assert left_out(loop, "crash before return work", "ann stumble") == []
    assert services.receipts == ["ann-0"]
