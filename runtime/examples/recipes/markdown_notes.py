"""Keeps notes in Markdown, which several tasks may have a model rewrite at the same time.

    actonce dev markdown_notes.py:agent
    echo "- Ann lives in Bern" > notes.md    # in a second terminal
    actonce memory set MEMORY.md --file notes.md
    actonce submit remember '["Bern", "Oslo"]' --wait 10
    actonce memory get MEMORY.md --file exported.md

The model reads the notes, and returns a whole new version. `set` merges that version with what other tasks have written
meanwhile. If two tasks change one sentence differently, the notes keep both versions, and `actonce report` lists them.
"""

import asyncio

from actonce import Agent, Context

agent = Agent("markdown-notes")


async def revise(notes: str, old: str, new: str) -> str:
    """A fake for a slow model call."""
    await asyncio.sleep(1)
    return notes.replace(old, new)


@agent.task("remember")
async def remember(ctx: Context, change: list[str]) -> None:
    notes = ctx.memory.text("MEMORY.md")
    notes.set(await ctx.step("model", revise, str(notes), *change))
