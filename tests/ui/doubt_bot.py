"""An agent whose bank and mailer leave each request in doubt until the file `back` exists."""

import os
from pathlib import Path

from actonce import Agent, Effect

FOLDER = Path(os.environ["UI_TEST_FOLDER"])

agent = Agent("shop")


class CardDeclined(Exception):
    pass


async def request(task, error):
    with (FOLDER / "requests").open("a") as requests:
        requests.write(f"{task}\n")
    if error == "declined":
        raise CardDeclined(error)
    if not (FOLDER / "back").exists():
        raise ConnectionRefusedError(error)
    return "ok"


@agent.task("pay")
async def pay(ctx, error):
    try:
        return await ctx.effect(Effect("charge", refusals=CardDeclined), request, ctx.task, error)
    except CardDeclined:
        return "declined"


@agent.task("mail")
async def mail(ctx, error):
    return await ctx.effect("mail", request, ctx.task, error)


@agent.task("wait")
async def wait(ctx, signal):
    return await ctx.wait_for(signal)
