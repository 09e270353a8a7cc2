"""The table's agents on PydanticAI."""

from functools import partial

from pydantic_ai import Agent, ModelRetry, RunContext
from pydantic_ai.messages import ModelResponse, TextPart, ToolCallPart
from pydantic_ai.models.function import FunctionModel
from tests.integrations.parallel.programs import READS, TWO, delegating, joined
from tests.integrations.parallel.services import instructions, prompt, refund, request_id, think

from actonce import Effect, current_context
from actonce.integrations.pydantic_ai import ActonceDurability, effect

pay = effect(refund)


async def pay_in_tool(person):
    return await current_context().effect(Effect("refund", key=person), refund, person)


async def model(messages, info):
    parts = [part for message in messages for part in message.parts]
    said = await think(parts[0].content, [part.content for part in parts if part.part_kind == "tool-return"])
    if isinstance(said, str):
        return ModelResponse([TextPart(said)])
    (tool,) = info.function_tools or info.output_tools
    return ModelResponse([ToolCallPart(tool.name, args, call) for call, args in said.items()])


def define(name, **options):
    async def instruct():
        return instructions()

    return Agent(
        FunctionModel(model),
        name=name,
        instructions=instruct,
        capabilities=[ActonceDurability(reads=READS)],
        **options,
    )


async def ask(agent, text):
    return (await agent.run(prompt(text), deps={"request": request_id(text)})).output


def assistant(name, tool, *, is_inner=False):
    return partial(ask, define(name, tools=[tool]))


def handoff():
    triage = define("triage", output_type=delegating(assistant("clerk", pay)))
    return lambda: joined(ask(triage, person) for person in TWO)


def retry():
    clerk = define("clerk", tools=[pay])

    @clerk.output_validator
    async def reject_the_first(run: RunContext, answer: str) -> str:
        if not run.retry:
            raise ModelRetry("Say that again.")
        return answer

    return partial(assistant("boss", delegating(partial(ask, clerk))), "ann")
