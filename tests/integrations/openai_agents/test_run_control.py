"""What steers the SDK's run besides a model's output and a tool's result is the same in a replay."""

import pytest
from tests.agents import new_agent
from tests.marks import require

from actonce import TaskFailed
from actonce.testing import Harness

pytestmark = pytest.mark.slow

POLICY = "references/policy.md"
SKILL = f"---\nname: refunds\ndescription: How to refund.\n---\nRead {POLICY}."


@pytest.fixture
def sdk():
    return require("agents")


@pytest.fixture
def script():
    return require("agents.testing")


def run_and_replay(build, **options):
    """Return the result of a run, and that of its replay on agents that are built anew, as in another process."""
    adapter = require("actonce.integrations.openai_agents")
    config = require("agents").RunConfig(tracing_disabled=True)
    agent, results = new_agent("bot"), []

    @agent.task("job", retries=1)
    async def job(ctx, _):
        results.append(await adapter.run(build(), "go", run_config=config, **options))
        if ctx.attempt == 1:
            raise RuntimeError("replay it")

    with Harness(agent) as bot:
        bot.submit("job").result(within="1h")
    return results[0], results[-1]


@pytest.mark.parametrize("stream", [False, True])
def test_a_progress_message_does_not_become_the_answer(sdk, script, stream):
    progress = script.ModelStep(output=[script.assistant_message("working")], end_turn=False)
    model = script.ScriptedModel([progress, [script.assistant_message("done")]])
    results = run_and_replay(lambda: sdk.Agent(name="bot", model=model), stream=stream)
    assert [result.final_output for result in results] == ["done", "done"]


@pytest.mark.parametrize("stream", [False, True])
def test_a_checkpoint_does_not_become_the_answer(sdk, script, stream):
    model = script.ScriptedModel(
        [script.ModelStep(output=[script.assistant_message("half")], checkpoint_reason="late")]
    )
    results = run_and_replay(lambda: sdk.Agent(name="bot", model=model), stream=stream)
    assert [(result.final_output, result.checkpoint_reason) for result in results] == [(None, "late")] * 2


def test_a_failed_call_is_not_listed_as_a_success(sdk, script):
    @sdk.function_tool
    def search(works: bool) -> str:
        if not works:
            raise ValueError("no index")
        return "found"

    calls = [script.function_call("search", {"works": works}, call_id=str(works)) for works in (True, False)]
    model = script.ScriptedModel([calls, [script.assistant_message("done")]])
    for result in run_and_replay(lambda: sdk.Agent(name="bot", model=model, tools=[search]), reads=["search"]):
        statuses = {call.call_id: call.status for call in sdk.get_tool_executions(result)}
        assert statuses == {"True": "succeeded", "False": "failed"}


def test_a_skill_that_was_read_before_a_crash_stays_selected(sdk, script, tmp_path):
    folder = tmp_path / "refunds"
    (folder / "references").mkdir(parents=True)
    (folder / "SKILL.md").write_text(SKILL)
    (folder / POLICY).write_text("Refund within 30 days.")
    model = script.ScriptedModel(
        [
            [script.function_call("read_skill", {"skill_name": "refunds"}, call_id="1")],
            ValueError("the first attempt ends here"),
            [script.function_call("read_skill_resource", {"skill_name": "refunds", "path": POLICY}, call_id="2")],
            [script.assistant_message("done")],
        ]
    )
    skill = sdk.Skill.from_directory(folder, allow_resources=True)
    result, _ = run_and_replay(lambda: sdk.Agent(name="bot", model=model, skills=[skill]))
    outputs = [item.output for item in result.new_items if isinstance(item, sdk.ToolCallOutputItem)]
    assert "Refund within 30 days." in outputs[-1]


def lazy_desk(sdk, script, charges):
    """Return a builder of an agent that hands over to a second. Both load their instructions and tools on first use."""

    @sdk.function_tool
    def price() -> int:
        charges.append(1)
        return 40

    model = script.ScriptedModel(
        [
            [script.function_call("transfer_to_billing", {}, call_id="1")],
            [script.function_call("price", {}, call_id="2")],
            [script.assistant_message("40 euros")],
        ]
    )

    def build():
        instructions = sdk.lazy(lambda: "Be brief.")
        billing = sdk.Agent(name="billing", model=model, instructions=instructions, tools=[sdk.lazy(lambda: price)])
        return sdk.Agent(name="desk", model=model, instructions=instructions, handoffs=[billing])

    return build


def test_lazy_agents_are_recorded(sdk, script):
    calls = []
    results = run_and_replay(lazy_desk(sdk, script, calls), reads=["price"])
    assert ([result.final_output for result in results], calls) == (["40 euros"] * 2, [1])


def test_a_lazy_tool_must_be_declared(sdk, script):
    calls = []
    with pytest.raises(TaskFailed, match="nothing says so for 'price'"):
        run_and_replay(lazy_desk(sdk, script, calls))
    assert calls == []


def test_a_tool_may_run_a_lazy_agent(sdk, script):
    inner_model = script.ScriptedModel([[script.assistant_message("inner")]])

    @sdk.function_tool
    async def ask() -> str:
        helper = sdk.Agent(name="helper", model=inner_model, instructions=sdk.lazy(lambda: "Help."))
        return (await sdk.Runner.run(helper, "go", run_config=sdk.RunConfig(tracing_disabled=True))).final_output

    model = script.ScriptedModel([[script.function_call("ask", {}, call_id="1")]])
    options = {"model": model, "tools": [ask], "tool_use_behavior": "stop_on_first_tool"}
    results = run_and_replay(lambda: sdk.Agent(name="bot", **options), reads=["ask"])
    assert [result.final_output for result in results] == ["inner", "inner"]
