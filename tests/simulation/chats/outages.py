"""A shop whose model can be down, a client of each chat protocol, and an operator who retries what has failed."""

import asyncio
from itertools import count

from tests.agents import new_agent
from tests.runtime.harness import Lab
from tests.simulation.chats.chatting import SETTINGS, User, read_events
from tests.simulation.chats.ui_pages import Page

_ids = count()


class Shop:
    """Orders the item that a message names, unless that is "hello". It asks before it orders a "piano"."""

    def __init__(self):
        self.is_down = True
        self.orders = []
        self.think_s = 0.0
        self.payloads = []

    async def model(self, text):
        if self.is_down:
            raise ConnectionError("the provider is down")
        await asyncio.sleep(self.think_s)
        return text

    async def buy(self, item):
        self.orders.append(item)

    async def reply(self, ctx, message):
        self.payloads.append(message)
        item = await ctx.step("model", self.model, message["text"])
        if item == "hello" or (item == "piano" and not await ctx.wait_for("approval")):
            return "Hello."
        await ctx.effect("buy", self.buy, item)
        return f"Ordered a {item}."


async def open_shop(names="a", *, shop=None, declare=None, **options):
    shop = shop or Shop()
    agent = new_agent("shop")
    agent.task("reply", retries=0)(shop.reply)
    agent.chat("reply", **{"history": "client", **options})
    if declare is not None:
        declare(agent)
    lab = Lab(agent, names, SETTINGS)
    await lab.form()
    return shop, User(lab)


async def dead_letters(user):
    return (await user.ask("GET /dead"))[::-1]


async def retry_all(user):
    """Retry every dead letter by name, so that only the listing protects."""
    for row in await dead_letters(user):
        await user.ask(f"POST /retry/{row['task']}", {})
    await asyncio.sleep(10)


async def select_for_retry(user):
    return sorted(row["ref"] for row in (await user.ask("GET /select/retry?all=true"))["rows"])


async def retry_in_bulk(user, refs, **options):
    """Returns why each task was skipped, or None."""
    return [row["reason"] for row in await user.ask("POST /bulk/retry", {"refs": refs, **options})]


class AiSdk(Page):
    async def edit_message(self, number, text):
        await self.edit(2 * number, text)

    async def try_again(self):
        await self.regenerate()


class OpenAi:
    """Keeps a failed message in its history, as chat UIs do."""

    def __init__(self, user):
        self.user = user
        self.messages = []
        self.headers = {"x-conversation-id": "ada", "x-chat-task": ""}

    async def say(self, text, name=None):
        self.messages.append({"id": name or f"m{next(_ids)}", "role": "user", "content": text})
        if answer := await self.post():
            self.messages.append({"id": f"m{next(_ids)}", "role": "assistant", "content": answer})

    async def edit_message(self, number, text):
        index = [index for index, one in enumerate(self.messages) if one["role"] == "user"][number]
        name = self.messages[index]["id"]
        del self.messages[index:]
        await self.say(text, name)

    async def try_again(self):
        await self.edit_message(-1, next(one["content"] for one in reversed(self.messages) if one["role"] == "user"))

    async def post(self):
        body = {"model": "reply", "messages": self.messages, "stream": True}
        events = await read_events(await self.user.request("POST /v1/chat/completions", body, self.headers))
        chunks = [event["choices"][0]["delta"] for event in events if "choices" in event]
        return "".join(chunk.get("content", "") for chunk in chunks)


class UnnamedOpenAi(OpenAi):
    def __init__(self, user):
        super().__init__(user)
        self.headers = {}


class AgUi(OpenAi):
    async def post(self):
        body = {"threadId": "ada", "runId": f"r{next(_ids)}", "messages": self.messages}
        events = await read_events(await self.user.request("POST /ag-ui/reply", body))
        return "".join(event["delta"] for event in events if event["type"] == "TEXT_MESSAGE_CONTENT")


class Plain:
    """Has only `POST /chat`, so it tries again by sending the same text."""

    def __init__(self, user):
        self.user = user

    async def say(self, text):
        self.text = text
        response = await self.user.request("POST /chat/reply/ada", {"text": text, "key": f"m{next(_ids)}"})
        assert response.status in (202, 409), response.body
        await asyncio.sleep(1)

    async def try_again(self):
        await self.say(self.text)
