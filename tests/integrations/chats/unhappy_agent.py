"""A shop for real replicas, whose turns do what their message says, as in "NAME: buy hold fail".

Each order is a line in the file NAME.orders. "hold" writes its task to NAME.task, and waits for the signal "go".
"""

import os
from pathlib import Path

from actonce import Agent

agent = Agent("shop")


def add_line(file, line):
    """Returns the number of lines."""
    path = Path(os.environ["CHAT_FOLDER"], file)
    with path.open("a") as lines:
        lines.write(f"{line}\n")
    return len(path.read_text().splitlines())


async def reply(ctx, message):
    name, _, script = message["text"].partition(": ")
    ctx.emit("So. ")
    for word in script.split():
        if word == "buy":
            await ctx.effect("buy", add_line, f"{name}.orders", "lamp")
        elif word == "hold":
            await ctx.step("hold", add_line, f"{name}.task", ctx.task)
            await ctx.wait_for("go")
        elif word == "fail" or (word == "fail-once" and add_line(f"{name}.tries", "") == 1):
            raise ValueError("no")
        elif word == "ask" and not await ctx.wait_for("approval"):
            return "So. Denied."
    return "So. Done."


for history in ("agent", "client"):
    agent.task(history, retries=0)(reply)
    agent.chat(history, history=history)
