"""A job whose model call names its model, in the replica and in a worker process. Its first attempt fails."""

from actonce import Agent

agent = Agent("counting")


def ask(ctx, model):
    with ctx.observe("model") as call:
        call.used(input_tokens=1200, cached_tokens=1000, output_tokens=34, model=model)
    with ctx.observe("no model") as call:
        call.used(input_tokens=5)


def job(ctx, models):
    for model in models:
        ctx.step("ask", ask, ctx, model)
    if ctx.attempt == 1:
        raise ConnectionError("try again")


agent.task("thread")(job)
agent.task("process", executor="process")(job)
