"""A scripted chat on a simulated mesh, and a user who talks to it over HTTP."""

import asyncio
import json
from contextlib import aclosing
from copy import copy
from dataclasses import replace
from functools import cache
from urllib.parse import parse_qsl

from tests.agents import new_agent
from tests.runtime.harness import Lab

from actonce import CallableSink
from actonce.core.http_protocol import http_token
from actonce.core.settings import LAN
from actonce.mesh.blobs.pieces import CutValue
from actonce.server.http.api import HttpApi
from actonce_crdt import BlobRef
from actonce_transports import HttpRequest

SECRET = b"a secret of the mesh"
SETTINGS = replace(LAN, compact_after_entries=16, archive_after_s=0.1, unload_after_s=2)


async def echo(ctx, message):
    return f"You said: {message['text']}"


async def refund(ctx, message):
    """Asks twice under one name."""
    if message["text"] != "refund":
        return await echo(ctx, message)
    ctx.emit("Found it.\nRefund 5 euros?")
    first = await ctx.wait_for("approval")
    ctx.emit({"type": "approval", "id": "call-1", "name": "mail", "arguments": {"to": "ada"}})
    second = await ctx.wait_for("approval")
    ctx.emit(f"{first} {second}")
    return f"{first} {second}"


class Shop:
    """Buys for "buy", and for "ask" if that is approved. Other answers are numbered, and list what the user said."""

    def __init__(self):
        self.bought = 0
        self.runs = 0

    async def buy(self):
        self.bought += 1

    async def reply(self, ctx, message):
        text = message["text"]
        await asyncio.sleep(500 if text == "hang" else 1)
        if text == "ask" and not await ctx.wait_for("approval"):
            return "Not bought."
        if text in ("buy", "ask"):
            await ctx.effect("buy", self.buy)
            return "Bought."
        self.runs += 1
        said = [one["content"] for one in message.get("messages", ()) if one["role"] == "user"]
        return f"{self.runs}: {' '.join(said or [text])}"


def rambling(*texts):
    """A handler whose runs stream these texts. All but the last then hang."""
    left = list(texts)

    async def handler(ctx, message):
        text = left.pop(0)
        for word in text.splitlines(keepends=True):
            ctx.emit(word)
            await asyncio.sleep(0.05)
        await asyncio.sleep(500 if left else 0)
        return text

    return handler


def store_payloads_whole(patch):
    """Give each payload a blob of its own, so that no turn shares its history with an earlier one."""

    def uncut(payload, messages, *, salt):
        ref = BlobRef.of(payload)
        return CutValue(ref=ref, blobs={ref.digest: payload})

    patch.setattr("actonce.server.http.chats.conversation.cut_payload", uncut)


async def start(handler, names="a", *, settings=SETTINGS, retention=None, **options):
    agent = new_agent("shop")
    agent.sink("desk", CallableSink(lambda body, key: None))
    agent.task("reply", retries=0, retention=retention, interrupt=lambda payload: "stop" in str(payload))(handler)
    agent.chat("reply", **options)
    lab = Lab(agent, names, settings)
    await lab.form()
    return User(lab)


class User:
    def __init__(self, lab):
        self.lab = lab
        self.api_of = cache(lambda engine: HttpApi(engine, SECRET))
        self.at = "a"
        self.token = http_token(SECRET)
        self.on_leave = []
        """What the replicas want called if a request is given up before its response."""

    def operator(self):
        """Another caller of the same replicas, who has the secret."""
        other = copy(self)
        other.token = http_token(SECRET)
        return other

    async def request(self, line, body=None, headers=None):
        method, _, address = line.partition(" ")
        path, _, query = address.partition("?")
        headers = {"content-type": "application/json", "authorization": f"Bearer {self.token}", **(headers or {})}
        data = b"" if body is None else json.dumps(body).encode()
        api = self.api_of(self.lab.engine(self.at))
        request = HttpRequest(method, path, dict(parse_qsl(query)), headers, data, True)
        async with asyncio.timeout(100):
            return await api(replace(request, watch_leaving=self.on_leave.append))

    async def ask(self, line, body=None, headers=None):
        response = await self.request(line, body, headers)
        assert response.status < 300, response.body
        return json.loads(response.body)

    async def send(self, text, key=None, conversation="ada"):
        return (await self.ask(f"POST /chat/reply/{conversation}", {"text": text, "key": key}))["task"]

    async def turns(self, *fields):
        turns = (await self.ask("GET /chat/reply/ada"))["turns"]
        return [tuple(turn[field] for field in fields) for turn in turns] if fields else turns

    async def follow(self, task, until=None):
        return await read_events(await self.request(f"GET /chat-stream/{task}"), until)

    async def error(self, task):
        """What an operator is told of a failed turn."""
        return (await self.ask(f"GET /result/{task}"))["result"]

    async def become_end_user(self, **fields):
        self.token = http_token(SECRET)
        minted = await self.ask("POST /conversation-tokens", {"kind": "reply", "conversation": "ada", **fields})
        self.token = minted["token"]

    def avoid_owner(self, task):
        """Turn to another replica than the task's owner, and return the owner."""
        owner = self.lab.engine(self.at).ledger.task(task).claim.claimant[0]
        self.at = next(name for name in self.lab.names if name != owner)
        return owner


async def person(operator, name="ada", at="a"):
    user = operator.operator()
    user.at = at
    user.token = (await user.ask("POST /user-tokens", {"kind": "reply", "user": name}))["token"]
    return user


async def chats(user, field="id"):
    return [chat[field] for chat in (await user.ask("GET /chat/reply"))["chats"]]


async def answer(user, text, chat):
    return (await user.follow(await user.send(text, conversation=chat)))[-1]["answer"]


async def read_events(response, until=None):
    assert response.status == 200, response.body
    events = []
    async with asyncio.timeout(100), aclosing(response.stream) as parts:
        async for part in parts:
            lines = [line[6:] for line in part.decode().splitlines() if line.startswith("data: ")]
            events += [line if line == "[DONE]" else json.loads(line) for line in lines]
            if until is not None and events and events[-1]["type"] == until:
                break
    return events


async def content(response):
    assert response.status == 200, response.body
    if response.stream is None:
        return json.loads(response.body)["choices"][0]["message"]["content"]
    *chunks, last, done = await read_events(response)
    assert (last["choices"][0]["finish_reason"], done) == ("stop", "[DONE]")
    return "".join(chunk["choices"][0]["delta"]["content"] for chunk in chunks)


def text_of(events):
    text = ""
    for event in events:
        text = "" if event["type"] == "reset" else text + event.get("text", "")
    return text
