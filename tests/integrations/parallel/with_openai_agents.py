"""The table's agents on OpenAI Agents."""

from functools import partial
from uuid import uuid4

import agents as sdk
from agents.testing import assistant_message, function_call
from tests.integrations.parallel.programs import READS, TWO, delegating, joined
from tests.integrations.parallel.services import instructions, prompt, refund, request_id, think

from actonce import Effect, current_context
from actonce.integrations.openai_agents import effect, run, unrecorded

pay = effect(refund)


async def pay_in_tool(person):
    return await current_context().effect(Effect("refund", key=person), refund, person)


class Model(sdk.Model):
    async def get_response(self, system_instructions, input, model_settings, tools, output_schema, handoffs, *_, **__):
        outputs = [one["output"] for one in input if one.get("type") == "function_call_output"]
        said = await think(input[0]["content"], [one for one in outputs if "assistant" not in one])
        if handoffs:
            output = [function_call(handoffs[0].tool_name, {}, call_id=uuid4().hex)]
        elif isinstance(said, str):
            output = [assistant_message(said)]
        else:
            (field,) = tools[0].params_json_schema["properties"]
            output = [
                function_call(tools[0].name, {field: args["person"]}, call_id=call) for call, args in said.items()
            ]
        return sdk.ModelResponse(output=output, usage=sdk.Usage(), response_id=None)

    def stream_response(self, *_, **__):
        raise AssertionError("no row streams")


def define(name, tool=None, **options):
    if tool is not None:
        tool = sdk.function_tool(tool, failure_error_function=None)
        options["tools"] = [unrecorded(tool) if tool.name == "delegate" else tool]  # required if its agent acts
    return sdk.Agent(name=name, model=Model(), instructions=lambda context, agent: instructions(), **options)


async def ask(agent, text):
    config = sdk.RunConfig(tracing_disabled=True)
    return (
        await run(agent, prompt(text), reads=READS, context={"request": request_id(text)}, run_config=config)
    ).final_output


def assistant(name, tool, *, is_inner=False):
    return partial(ask, define(name, tool))


def handoff():
    triage = define("triage", handoffs=[define("clerk", pay)])
    return lambda: joined(ask(triage, person) for person in TWO)


def as_tool():
    clerk = define("clerk", pay).as_tool("clerk", "Serves a person.", failure_error_function=None)
    return partial(ask, define("boss", tools=[clerk]), "ann bob")


def retry():
    settings = sdk.ModelRetrySettings(max_retries=2, policy=lambda _: True, backoff={"jitter": False})
    clerk = define("clerk", pay, model_settings=sdk.ModelSettings(retry=settings))
    return partial(assistant("boss", delegating(partial(ask, clerk), "stumble")), "ann")
