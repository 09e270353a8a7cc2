"""In each framework, a run whose tool pays three people. It also runs on release 0.7.0.

The payload of "staged" is the stage at which it began. With each later `KIT_STAGE`, one more payment may be made.
"""

import asyncio
import os
from pathlib import Path

from langgraph.func import entrypoint, task
from tests.integrations.alike import frameworks
from tests.integrations.alike.frameworks import Reply

import actonce
from actonce.integrations.effects import effect

PEOPLE = ("ann", "bob", "cy")
agent = actonce.Agent("kit", guard="majority", replay="exact", on_doubt="pause")


def trace(line):
    with Path("trace").open("a") as file:
        file.write(f"{line}\n")


@effect
async def pay(person: str) -> str:
    trace(f"paid {actonce.current_context().task} {person}")
    return person


@entrypoint()
async def clerk(person):
    return await task(pay)(person)


async def ask(ctx, work):
    """Run the framework that the task's key names, in an asyncio task."""
    framework, _, way = ctx.task.partition("/")[2].partition("-")

    async def serve() -> str:
        return " ".join(await work(clerk.ainvoke if "inner" in way else pay))

    def script(answers):
        return Reply(answers[0]) if answers else Reply(calls=[("serve", {})])

    options = {"tool_options": {"failure_error_function": None}} if framework == "openai_agents" else {}
    return await asyncio.create_task(getattr(frameworks, framework)(script, [serve], **options)("Pay."))


@agent.task("staged", timeout="10m", retries=5)
async def staged(ctx, first_stage):
    stage = int(os.environ["KIT_STAGE"])

    async def work(serve):
        receipts = [await serve(person) for person in PEOPLE[: stage - first_stage + 1]]
        if len(receipts) < len(PEOPLE):
            trace(f"held at {stage}")
            await asyncio.Event().wait()
        return receipts

    return await ask(ctx, work)


@agent.task("reordered", executor="process", timeout="10m", retries=1)
async def reordered(ctx, varies):
    """The first attempt fails after two payments, and the second begins with the third."""

    async def work(serve):
        if ctx.attempt == 1:
            await asyncio.gather(*map(serve, PEOPLE[:2]))
            raise ConnectionError("the model is down")
        if varies:
            return [await serve("somebody else")]
        return (await asyncio.gather(*map(serve, PEOPLE[::-1])))[::-1]

    return await ask(ctx, work)
