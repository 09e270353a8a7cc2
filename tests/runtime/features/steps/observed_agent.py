"""One handler in its four forms: async and sync, in the replica and in a worker process."""

from actonce import Agent, Step

agent = Agent("observed")
KINDS = ("async", "sync", "async-process", "sync-process")
RETRIED = Step("refused", retries=1, backoff=0.001)


def ask(messages, *, api_key):
    messages.append("added by the call")
    return {"usage": {"prompt_tokens": 7, "completion_tokens": 3}}


def search(ctx, topic):
    with ctx.observe("model", f"all about {topic}") as call:
        call.used(input_tokens=5)


def refuse(prompt):
    raise ConnectionError("no answer from https://model.example/?key=" + "s3cr3t" * 4)


async def answer(ctx, text):
    await ctx.now()
    await ctx.step("ask", ask, [text], api_key="s3cr3t")
    await ctx.step("search", search, ctx, text)
    await ctx.step(RETRIED, lambda: refuse(text))


def answer_sync(ctx, text):
    ctx.now()
    ctx.step("ask", ask, [text], api_key="s3cr3t")
    ctx.step("search", search, ctx, text)
    ctx.step(RETRIED, lambda: refuse(text))


for kind in KINDS:
    executor = {"executor": "process"} if kind.endswith("process") else {}
    declare = agent.task(kind, retries=1, conversation=lambda text: "ada", **executor)
    declare(answer if kind.startswith("async") else answer_sync)
