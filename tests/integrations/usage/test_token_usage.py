"""Each adapter counts the tokens that the provider reports, by model, and a replay does not count them again."""

import pytest
from tests.agents import new_agent
from tests.integrations import model_server
from tests.integrations.model_server import INPUT_TOKENS, OUTPUT_TOKENS, ModelServer, call_tools, place_in_turn, refuse
from tests.integrations.usage.weather_agents import langgraph, openai_agents, pydantic_ai
from tests.marks import require
from tests.runtime.features.steps.diagnosing import fail, started

pytestmark = [pytest.mark.slow, pytest.mark.anyio]

CACHED_TOKENS = 64


async def usage_after_two_attempts(folder, monkeypatch, make_handler):
    """Run a job whose first two requests are answered, and whose third fails each attempt."""

    def script(request):
        return call_tools(("weather", {"city": "Oslo"})) if place_in_turn(request) <= 2 else refuse(400)

    usage = model_server._usage() | {"prompt_tokens_details": {"cached_tokens": CACHED_TOKENS}}
    monkeypatch.setattr(model_server, "_usage", lambda: usage)
    agent = new_agent("assistant")
    with ModelServer(script) as server:
        for name, value in server.environment().items():
            monkeypatch.setenv(name, value)
        async with require("openai").AsyncOpenAI() as client:
            agent.task("job", retries=1)(make_handler(client))
            async with started(folder, agent, record_inputs=False) as (replica, http):
                task = await fail(replica, "job")
                rows = (await http.get(f"/explain/{task}")).json()["usage"]
                metrics = (await http.get("/metrics")).text
        requests = server.counts()
    assert requests["model 3"] == 2
    answers = requests["model 1"] + requests["model 2"]
    counts = {"input": INPUT_TOKENS * answers, "cached": CACHED_TOKENS * answers, "output": OUTPUT_TOKENS * answers}
    assert rows == [{"model": "scripted"} | {f"{name}_tokens": count for name, count in counts.items()}]
    for name, count in counts.items():
        assert f'actonce_model_tokens_total{{kind="job",model="scripted",type="{name}"}} {count}\n' in metrics
    return answers


@pytest.mark.parametrize("mode", ["plain", "streamed", "sync"])
@pytest.mark.parametrize("adapter", [pydantic_ai, openai_agents, langgraph])
async def test_a_replay_counts_nothing_again(tmp_path, monkeypatch, adapter, mode):
    assert await usage_after_two_attempts(tmp_path, monkeypatch, lambda client: adapter(client, mode)) == 2


async def test_a_run_of_pydantic_ai_inside_a_step_counts_each_time_that_it_runs(tmp_path, monkeypatch):
    def make_handler(client):
        run = pydantic_ai(client, "plain")

        async def handler(ctx, text):
            await ctx.step("whole run", run, ctx, text)

        return handler

    assert await usage_after_two_attempts(tmp_path, monkeypatch, make_handler) == 4
