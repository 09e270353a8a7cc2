"""Each adapter shows the prompt and the token usage of its model calls, and the prompt of one that failed."""

import pytest
from tests.agents import new_agent
from tests.integrations.model_server import INPUT_TOKENS, OUTPUT_TOKENS, ModelServer, call_tools, place_in_turn, refuse
from tests.integrations.usage.weather_agents import SYSTEM, langgraph, openai_agents, pydantic_ai
from tests.marks import require
from tests.runtime.features.steps.diagnosing import PROMPT, events, fail, started

pytestmark = [pytest.mark.slow, pytest.mark.anyio]


def script(request):
    return call_tools(("weather", {"city": "Oslo"})) if place_in_turn(request) == 1 else refuse(400)


@pytest.mark.parametrize("mode", ["plain", "streamed", "sync"])
@pytest.mark.parametrize("make_handler", [pydantic_ai, openai_agents, langgraph])
async def test_model_calls_show_their_prompts(tmp_path, monkeypatch, make_handler, mode):
    agent = new_agent("assistant")
    with ModelServer(script) as server:
        for name, value in server.environment().items():
            monkeypatch.setenv(name, value)
        async with require("openai").AsyncOpenAI() as client:
            agent.task("chat", retries=0, conversation=lambda text: "ada")(make_handler(client, mode))
            async with started(tmp_path, agent) as (replica, http):
                found = await events(http, await fail(replica, "chat"))
    first, second = (one for one in found if "messages" in one.get("input", ()))
    assert first["input"]["messages"] == [{"role": "system", "content": SYSTEM}, {"role": "user", "content": PROMPT}]
    assert first["usage"] == {"input_tokens": INPUT_TOKENS, "output_tokens": OUTPUT_TOKENS}
    assert [one for one in found if "usage" in one] == [first]
    assert "rain" in second["input"]["messages"][-1].values()
    assert "400" in second["error"]
    assert second["traceback"]
    if make_handler is not langgraph:
        assert {"city": "Oslo"} in [one.get("input") for one in found]
