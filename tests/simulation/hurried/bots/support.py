"""A help desk's handlers."""

import json
from dataclasses import dataclass, field

import requests
from tests.simulation.hurried.outside import api, folder, sql

from actonce import WaitTimeout


async def classify(text):
    return "billing" if "charged" in text else "other"


async def triage(ctx, ticket):
    team = await ctx.step("classify", classify, ticket["text"])
    await ctx.post("chat", {"text": f"New ticket for {team}: {ticket['text']}"})
    try:
        reply = await ctx.wait_for("reply", timeout="8h")
    except WaitTimeout:
        reply = "We are looking into it."
    await ctx.post("chat", {"text": reply})
    return team


def least_busy():
    return sql("select name from staff order by open_tickets limit 1")[0][0]


async def assign(ctx, ticket):
    owner = least_busy()
    await ctx.step("assign", sql, "update staff set open_tickets = open_tickets + 2 where name = ?", owner)
    await ctx.wait_for("solved")
    await ctx.step("credit", sql, "update staff set solved = solved + 1 where name = ?", owner)
    return f"{ticket} solved by {owner}"


@dataclass
class Case:
    text: str
    notes: list = field(default_factory=list)
    priority: str = "normal"

    async def investigate(self):
        self.notes.append("customer was charged twice")
        self.priority = "high"


async def investigate(ctx, text):
    case = Case(text)
    await ctx.step("investigate", case.investigate)
    case.notes.append(await ctx.wait_for("comment"))
    return {"priority": case.priority, "notes": case.notes}


async def nudge(ctx, ticket):
    nudges = 0
    while requests.get(api(f"/tickets/{ticket}")).json()["status"] == "open" and nudges < 3:  # noqa: ASYNC210
        nudges += 1
        await ctx.post("chat", {"text": f"Ticket {ticket} is still open"})
        await ctx.sleep("1d")
    return {"nudges": nudges}


def rephrase(answer):
    return f"Good question! {answer}"


def answer_faq(ctx, topic):
    faq = json.loads((folder() / "faq.json").read_text())
    answer = ctx.step("model", rephrase, faq.get(topic, "I do not know."))
    ctx.post("chat", {"text": answer})
    return answer
