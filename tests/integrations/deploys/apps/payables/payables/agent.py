import json

from openai.types.chat import ChatCompletionMessageFunctionToolCall

from actonce import Agent, CallableSink, Context
from payables import llm, outside, prompts, settings, tools

agent = Agent("payables")
agent.sink("slack", CallableSink(outside.publish))


@agent.task("settle", **settings.TASK_OPTIONS)
async def settle(ctx: Context, invoice: str) -> str:
    await ctx.post("slack", {"template": "started", "ref": invoice, "text": f"Working on {invoice}."})
    usage = llm.Usage()
    messages = [{"role": "system", "content": prompts.SYSTEM}, {"role": "user", "content": prompts.task(invoice)}]
    for _ in range(settings.MAX_ROUNDS):
        completion = await ctx.step("model", llm.complete, messages, tools.schemas(), usage)
        message = completion.choices[0].message
        if not message.tool_calls:
            await ctx.post("slack", {"template": "finished", "ref": invoice, "text": message.content})
            return f"{message.content} ({usage.tokens} tokens)"
        messages.append(message)
        for call in message.tool_calls:
            result = await run_tool(ctx, invoice, call)
            messages.append({"role": "tool", "tool_call_id": call.id, "content": json.dumps(result)})
    return "I gave up."


async def run_tool(ctx: Context, invoice: str, call: ChatCompletionMessageFunctionToolCall) -> dict:
    name = call.function.name
    tool = tools.TOOLS[name]
    arguments = json.loads(call.function.arguments)
    if tool.question is None:
        return await ctx.step(name, tool.function, **arguments)
    signal = f"approval:{call.id}"
    text = tool.question(**arguments)
    await ctx.post("slack", {"template": "question", "ref": invoice, "text": text, "signal": signal})
    if not await ctx.wait_for(signal, timeout="3d"):
        return {"error": "The user declined."}
    return await ctx.effect(name, tool.function, **arguments)
