"""A bot like the starter's: it keeps each turn's tool results under the turn's id, and a message lists what it does."""

import asyncio
from datetime import timedelta

from tests.agents import new_agent
from tests.runtime.harness import Lab
from tests.simulation.chats.chatting import SETTINGS, User

OPTIONS = {"history": "client", "pass_turn_ids": True, "pass_page_data": True, "interrupt_approvals": True}


class Cafe:
    def __init__(self):
        self.bought = 0
        self.reminders = set()
        self.goes_on = asyncio.Event()
        self.payloads = {}
        """By task."""

    @property
    def last(self):
        return list(self.payloads.values())[-1]

    async def buy(self):
        self.bought += 1

    async def reply(self, ctx, message):
        self.payloads[ctx.task] = message
        known = [ctx.conversation.get(one["turn"]) for one in message.get("messages", ()) if "turn" in one]
        results = []
        for word in message["text"].split():
            await asyncio.sleep({"slow": 3, "hang": 500}.get(word, 0))
            if word == "ask":
                ctx.emit({"type": "approval", "name": "buy", "question": "Buy it?"})
                if await ctx.wait_for("approval") is not True:
                    return "Not bought."
            elif word == "pause":
                await self.goes_on.wait()
            elif word == "buy":
                await ctx.effect("buy", self.buy)
            elif word == "remind":
                name = str(await ctx.uuid())
                await ctx.schedule(name, "reminder", "Tea!", at=await ctx.now() + timedelta(days=1))
                self.reminders.add(name)
            elif word == "fail":
                raise ValueError("the model is down")
            elif word.startswith("find:"):
                results.append(word.removeprefix("find:"))
        ctx.conversation[ctx.task] = results
        return f"I know {[result for found in known for result in found or ()]}."


async def ring(ctx, text):
    return text


async def open_cafe(names="a", *, guard=None, seed=1, **options):
    """Returns the bot, and a user with the token of Ada."""
    cafe = Cafe()
    agent = new_agent("cafe", guard=guard)
    agent.task("reply", retries=0)(cafe.reply)
    agent.task("reminder")(ring)
    agent.chat("reply", **OPTIONS | options)
    lab = Lab(agent, names, SETTINGS, seed=seed, roster=tuple(names) if guard == "majority" else ())
    await lab.form()
    await asyncio.sleep(2)
    return cafe, await sign_in(User(lab), "ada")


async def sign_in(caller, name):
    user = caller.operator()
    user.token = (await user.ask("POST /user-tokens", {"kind": "reply", "user": name}))["token"]
    return user


def task_of(answer):
    return answer["id"].partition("#")[0]
