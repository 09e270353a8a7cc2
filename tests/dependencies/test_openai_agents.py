"""Private parts of the OpenAI Agents SDK that no test of a feature would miss."""

from dataclasses import dataclass

import pytest
from tests.agents import new_agent
from tests.marks import require

pytestmark = pytest.mark.slow


def outputs_of_both_attempts(run_agent, tool_name, **options):
    """Run an agent that calls one tool, and replay it. Return the item with the tool's output of each attempt."""
    agents = require("agents")
    from agents.testing import ScriptedModel, assistant_message, function_call

    from actonce.integrations import openai_agents

    model = ScriptedModel([[function_call(tool_name, "{}", call_id="call")], [assistant_message("done")]])
    bot = agents.Agent(name="bot", model=model, **options)
    agent = new_agent("bot")
    outputs = []

    @agent.task("job", retries=1)
    async def job(ctx, _):
        result = await openai_agents.run(
            bot, "go", reads=["book", "read"], run_config=agents.RunConfig(tracing_disabled=True)
        )
        outputs.extend(item for item in result.new_items if isinstance(item, agents.ToolCallOutputItem))
        if ctx.attempt == 1:
            raise RuntimeError("replay it")

    run_agent(agent).submit("job", None).result()
    return outputs


def test_the_custom_data_of_an_mcp_call_is_replayed(run_agent):
    types = require("mcp.types")

    class Files(require("agents.mcp").MCPServer):
        name = "files"
        connect = cleanup = list_prompts = get_prompt = None

        async def list_tools(self, run_context=None, agent=None):
            return [types.Tool(name="read", input_schema={"type": "object"})]

        async def call_tool(self, tool_name, arguments, meta=None):
            return types.CallToolResult(content=[types.TextContent(type="text", text="done")])

    server = Files(custom_data_extractor=lambda call: {"tool": call.tool_name})
    outputs = outputs_of_both_attempts(run_agent, "read", mcp_servers=[server])
    assert [item.custom_data for item in outputs] == [{"tool": "read"}] * 2


@dataclass
class Seat:
    row: int


def test_an_output_is_recorded_in_the_form_of_its_output_type(run_agent):
    @require("agents").function_tool(output_type=Seat)
    def book():
        """Book a seat."""
        return Seat(7)

    outputs = outputs_of_both_attempts(run_agent, "book", tools=[book])
    assert [item.raw_item["output"] for item in outputs] == ['{"row":7}'] * 2


def test_each_kind_of_guardrail_runs_in_a_scope_of_its_own(run_agent):
    agents = require("agents")
    from actonce.integrations.openai_agents.scopes import current_scope

    scoped = set()

    def noting(kind):
        async def check(*_):
            if current_scope().guardrail is not None:
                scoped.add(kind)
            is_of_tool = kind.startswith("tool")
            return (
                agents.ToolGuardrailFunctionOutput.allow() if is_of_tool else agents.GuardrailFunctionOutput(0, False)
            )

        return [getattr(agents, f"{kind}_guardrail")(check)]

    @agents.function_tool(tool_input_guardrails=noting("tool_input"), tool_output_guardrails=noting("tool_output"))
    def read():
        """Read."""
        return "done"

    guardrails = {"input_guardrails": noting("input"), "output_guardrails": noting("output")}
    outputs_of_both_attempts(run_agent, "read", tools=[read], **guardrails)
    assert scoped == {"input", "output", "tool_input", "tool_output"}
