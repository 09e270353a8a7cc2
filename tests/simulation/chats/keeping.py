"""A chat that stores a message in every way that the web project does, for the tests of keeping and deleting chats."""

import asyncio
import base64
from dataclasses import replace

from tests.agents import new_agent
from tests.runtime.harness import Lab
from tests.simulation.chats.chatting import SETTINGS, User

SECRET_WORD = "passport-X7741"
PHOTO = "data:image/png;base64," + base64.b64encode(b"a photo of " + bytes(range(256)) * 200).decode()


def make_agent(*, retention="forever", reminder_retention="forever", kind="reply", guard=None, **options):
    agent = new_agent("diary", guard=guard)
    agent.chat(kind, **{"history": "client", "manage": True, **options})

    @agent.task("reminder", retention=reminder_retention)
    async def reminder(ctx, text):
        return f"Reminder: {text}"

    @agent.task(kind, retention=retention, retries=0)
    async def reply(ctx, message):
        text = message["text"]
        ctx.emit({"type": "tool_call", "id": "1", "name": "note", "arguments": {"text": text}})
        if text.startswith("note"):
            ctx.conversation[ctx.task] = await ctx.step("note", lambda: text)
        if text.startswith("remind"):
            await ctx.schedule("soon", "reminder", text, at=(await ctx.now()).timestamp() + int(text.split()[1]))
        ctx.emit({"type": "tool_result", "id": "1", "name": "note", "result": text})
        ctx.emit(f"Noted: {text}")
        await asyncio.sleep(500 if text.startswith("hang") else 0)
        return f"Noted: {text}"

    return agent


async def start(names="a", *, settings=None, **options):
    """The operator. A replica runs the agent that `lab.program` holds when it starts."""
    roster = tuple(names) if options.get("guard") == "majority" else ()
    lab = Lab(lambda world, feed: lab.program, names, replace(SETTINGS, **(settings or {})), roster=roster)
    lab.program = make_agent(**options)
    await lab.form()
    return User(lab)


def holders(lab, *marks):
    """The replicas that have any of these texts anywhere on their disks."""
    found = []
    for name, node in lab.nodes.items():
        stored = [*(row.data for row in (*node.disk.rows, *node.disk.archive.rows())), *node.disk.blobs.files.values()]
        if any(mark.encode() in data for mark in marks for data in stored):
            found.append(name)
    return found
