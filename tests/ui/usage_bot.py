"""The agent of the browser test for token usage."""

from actonce import Agent

agent = Agent("shop")


@agent.task("job")
async def job(ctx, models):
    for model in models:
        with ctx.observe("model") as call:
            call.used(input_tokens=1200, cached_tokens=1000, output_tokens=34, model=model)
