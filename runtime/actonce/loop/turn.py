"""One turn: the model calls tools and reads their results, until it has an answer."""

from collections.abc import Mapping, Sequence
from typing import Any
from weakref import WeakSet

from openai import AsyncOpenAI

from actonce import ConfigError, Context, Step
from actonce.loop.history import History, as_json_object
from actonce.loop.model import Model, StandIn, ask_model
from actonce.loop.stream import Message
from actonce.loop.tools import Tool, call_tool, describe_all

TOOL_ROUNDS = 10

_begun: WeakSet[Context] = WeakSet()
"""The attempts that have called `run_turn`. A second loop could take the first one's steps in a replay."""


async def run_turn(
    ctx: Context,
    message: str | Mapping[str, Any],
    *,
    client: AsyncOpenAI | StandIn,
    model: str,
    prompt: str,
    tools: Sequence[Tool] = (),
    quota: str | None = None,
    context_chars: int = 200_000,
) -> str:
    """Stream the model's answer to a message, and return its text. Call it once in an async handler.

    Args:
        message: a text, or the payload of a chat. Unless that holds the earlier "messages", they are kept in the task's
            conversation, if it has one.
        client: for any server with OpenAI's chat completions. In tests, an async function can stand in. It gets the
            context and the chat's messages, and returns the next message.
        model: the model's name.
        prompt: the system prompt.
        tools: async functions that take the context, and then annotated arguments. The model reads their docstrings.
        quota: the name of a quota that counts the model's requests.
        context_chars: the most characters of the chat that the model gets. The oldest messages are left out.

    Returns:
        The answer, which ends with a notice for the user if it is cut or missing.

    Raises:
        ConfigError: an argument is invalid, or the handler has called this before.
        NonRetryable: the provider refuses the key or the message.
    """
    if not isinstance(ctx, Context):
        raise ConfigError("run_turn takes the context of an async handler first")
    if not (isinstance(client, AsyncOpenAI) or callable(client)):
        raise ConfigError(f"client must be an openai.AsyncOpenAI, not {type(client).__name__}")
    if type(context_chars) is not int or context_chars < 1:
        raise ConfigError(f"context_chars must be a whole number from 1, not {context_chars!r}")
    if ctx in _begun:
        raise ConfigError("a task can call run_turn only once: start a task for each further turn, with ctx.spawn")
    _begun.add(ctx)
    chosen = Model(client=client, name=model, prompt=prompt, tools=describe_all(tools), quota=quota)
    history = History(ctx, message, model=model, chars=context_chars)
    await history.recall_unfinished()
    return await _answer(ctx, chosen, history, tools)


async def _answer(ctx: Context, model: Model, history: History, tools: Sequence[Tool]) -> str:
    turn: list[Message] = []
    rounds = 0
    may_call = True

    async def ask() -> Message:
        return await ask_model(ctx, model, history, turn, may_call=may_call)

    while True:
        said = await ctx.step(Step("model", key=rounds), ask)  # with a key, its result also survives a new prompt
        ctx.emit({"type": "message", "text": said["content"]})  # a replayed step does not stream again
        turn.append(said)
        if not said.get("tool_calls"):
            history.remember(turn)
            return str(said["content"])
        rounds += 1
        may_call = rounds < TOOL_ROUNDS
        for call in said["tool_calls"]:
            shown_id = f"call-{len(turn)}"  # some servers repeat their ids
            result = await call_tool(ctx, call, tools, history.calls, shown_id=shown_id)
            call["function"]["arguments"] = as_json_object(call["function"]["arguments"])
            turn.append({"role": "tool", "tool_call_id": call["id"], "content": result.text})
            if result.is_last:
                may_call = False
