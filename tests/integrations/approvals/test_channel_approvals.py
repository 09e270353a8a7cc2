"""Each adapter puts its tool approvals to a chat's buttons, with a restart while the question is open."""

import asyncio

import pytest
from tests.agents import new_agent
from tests.integrations.approvals.approving_agents import langgraph, openai_agents, pydantic_ai
from tests.runtime.channels.bots import running
from tests.runtime.channels.services import serving

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("is_async", [True, False])
@pytest.mark.parametrize("framework", [langgraph, openai_agents, pydantic_ai])
def test_only_the_approved_call_runs(framework, is_async, tmp_path):
    paid = []

    def pay(euros: int) -> str:
        paid.append(euros)
        return "paid"

    def handle(ctx, message):
        with asyncio.Runner():  # closes the event loop that PydanticAI would leave to the thread
            run(channel.approver(ctx, message), False)

    async def handle_async(ctx, message):
        await run(channel.approver(ctx, message), True)

    run = framework(pay)
    agent = new_agent("bot")
    with serving("telegram") as server:
        channel = server.declare(agent)
        channel.on_message(retries=0)(handle_async if is_async else handle)
        with running(agent, tmp_path / "a") as client:
            denied, approved = (f"telegram/{server.key(chat, server.say(chat, 'go'))}" for chat in ("101", "101"))
            server.click(server.question(1), "Deny")
            client.result(denied, 90)
            question = server.question(2)
            server.poll(lambda: client.tasks(waiting_for="signal"))
        assert paid == []
        with running(agent, tmp_path / "a") as client:
            server.click(question, "Approve")
            client.result(approved, 90)
    assert question.text.startswith('Run pay?\n{"euros":')
    assert (len(paid), len(server.posts)) == (1, 2)
