"""Combines the values of two tasks that have written to one name at the same time.

    actonce dev merge_function.py:agent
    actonce submit edit '{"city": "Bern"}' & actonce submit edit '{"language": "de"}'    # in a second terminal
    actonce memory get profile/ann    # a few seconds later

One task stores Ann's city in her profile, while another stores her language. Without the merge function, a read would
return only the later of the two values, and `ctx.memory.conflicts(name)` would return both.
"""

import asyncio

from actonce import Agent, Conflict, Context

agent = Agent("merge-function")


@agent.merge("profile/*")
async def profile(ctx: Context, conflict: Conflict) -> dict[str, str]:
    merged: dict[str, str] = {}
    for version in reversed(conflict.values):  # The newest comes last, and wins where two have the same field.
        merged.update(version.value)
    return merged


@agent.task("edit")
async def edit(ctx: Context, fields: dict[str, str]) -> None:
    ctx.memory["profile/ann"] = ctx.memory.get("profile/ann", {}) | fields
    await asyncio.sleep(1)  # Slow work, during which the other task reads the old profile.
