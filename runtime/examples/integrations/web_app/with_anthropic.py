"""An `app/bot.py` for the project of `actonce init --web`, with a tool loop of its own. It needs `anthropic`.

Anthropic's SDK has no adapter. This loop replaces its tool runner, and takes the same `@beta_async_tool` functions. It
follows three rules, which suit any framework: a call of the model is a step, a tool that only reads is a step, and a
tool that sends, pays or books is a side effect. It also asks the user before each side effect.
"""

from typing import Any

from anthropic import APIError, AsyncAnthropic
from anthropic.lib.tools import ToolError

from actonce import Agent, Context, NonRetryable, PayloadInvalid
from app.limit import QUOTA, declare_limit
from app.mine import PROMPT, find_order, refund

TOOLS = {tool.name: tool for tool in (find_order, refund)}
WITH_SIDE_EFFECTS = {"refund"}

agent = Agent("assistant")
agent.chat("reply", manage=True, interrupt_approvals=True)
declare_limit(agent)
client = AsyncAnthropic()


async def ask_model(ctx: Context, messages: list[dict[str, Any]]) -> list[dict[str, Any]]:
    request = {"model": "claude-sonnet-5-6", "max_tokens": 8192, "system": PROMPT, "messages": messages}
    tools = [tool.to_dict() for tool in TOOLS.values()]
    async with ctx.quota(QUOTA, unsent=(APIError,)), client.messages.stream(**request, tools=tools) as stream:
        async for text in stream.text_stream:
            ctx.emit(text)
        response = await stream.get_final_message()
    if response.stop_reason is None:
        raise ConnectionError("the answer broke off")  # The turn is retried.
    if response.stop_reason not in ("end_turn", "tool_use") or not response.content:
        raise NonRetryable(f"the model gave no whole answer ({response.stop_reason})")
    return [block.to_dict(mode="json") for block in response.content]


async def call_tool(name: str, arguments: dict[str, Any]) -> dict[str, Any]:
    try:
        return {"content": await TOOLS[name].call(arguments)}
    except ToolError as error:  # After any other error the tool may have acted, so the model must not try again.
        return {"content": error.content, "is_error": True}


async def use_tool(ctx: Context, call: dict[str, Any]) -> dict[str, Any]:
    result: dict[str, Any]
    shown = {"id": call["id"], "name": call["name"]}
    ctx.emit({"type": "tool_call", **shown})
    if call["name"] in WITH_SIDE_EFFECTS:
        ctx.emit({"type": "approval", **shown, "arguments": call["input"]})
        if await ctx.wait_for("approval") is not True:
            return {"content": "The user has declined.", "is_error": True}
        result = await ctx.effect(call["name"], call_tool, call["name"], call["input"])
        try:
            result = dict(result)
        except PayloadInvalid:  # An operator has confirmed it without a result.
            result = {"content": "Done."}
    else:
        result = await ctx.step("tool", call_tool, call["name"], call["input"])
    ctx.emit({"type": "tool_result", **shown, "failed": "is_error" in result})
    return result


@agent.task("reply", conversation=lambda m: m["chat"], retry_for="2h", on_changed="adapt")
async def reply(ctx: Context, message: dict[str, Any]) -> str:
    history = ctx.conversation.list("messages")
    turn: list[dict[str, Any]] = [{"role": "user", "content": message["text"]}]
    for _ in range(20):
        blocks = await ctx.step("model", ask_model, ctx, [*history, *turn])
        turn.append({"role": "assistant", "content": blocks})
        text = "".join(block["text"] for block in blocks if block["type"] == "text")
        ctx.emit({"type": "message", "text": text})  # A replayed step does not stream again.
        calls = [block for block in blocks if block["type"] == "tool_use"]
        if not calls:
            for finished in turn:  # Only now, since the provider refuses a history that ends in a tool's call.
                history.append(finished)
            return text
        results = [{"type": "tool_result", "tool_use_id": call["id"], **await use_tool(ctx, call)} for call in calls]
        turn.append({"role": "user", "content": results})
    raise NonRetryable("the model does not stop calling tools")
