"""A guarded agent that pays, and a lab that changes its roster by hand."""

from dataclasses import replace

import anyio
from tests.agents import new_agent
from tests.runtime.harness import Lab

from actonce.core.settings import LAN
from actonce.engine.context import Context
from actonce.model.agent import Agent

FIRST_OF_A = "k0"
"""Key of a task that a owns."""
MANUAL = replace(LAN, autopilot=False)


def payer() -> Agent:
    agent = new_agent("kevin")

    @agent.task("pay", guard="majority")
    async def pay(ctx: Context, work_s: float) -> str:
        with anyio.move_on_after(work_s):
            await anyio.Event().wait()
        return "paid"

    return agent


async def lab_of(names: str, voters: str) -> Lab:
    lab = Lab(payer(), names, MANUAL)
    lab.roster = tuple(voters)
    await lab.form()
    await lab.sure(lambda: all(lab.engine(name).electorate.votes for name in voters or names[0]))
    return lab


async def change(lab: Lab, how: str, name: str, at: str = "a") -> str | None:
    """None when it was done, or the reason why not."""
    replies: list[str | None] = []
    electorate = lab.engine(at).electorate
    (electorate.add if how == "add" else electorate.remove)(name, replies.append)
    await lab.sure(lambda: bool(replies))
    return replies[0]
