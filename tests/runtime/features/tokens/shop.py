"""A shop with tokens, and a request to every route that a token might open."""

import asyncio
import json
import re
from contextlib import aclosing, suppress
from dataclasses import replace
from importlib.util import find_spec

from tests.fuzz.mesh import make_agent
from tests.fuzz.targets.routes import REQUESTS, request
from tests.runtime.harness import Lab

from actonce.core.http_protocol import http_token
from actonce.core.settings import LAN
from actonce.server.http.api import TABLE, HttpApi
from actonce.server.http.origins import Origins
from actonce_transports import HttpRequest

SECRET = b"the secret of the mesh"
OWNER = http_token(SECRET)
SITE = "https://app.example"
PAGE = {"origin": SITE, "sec-fetch-site": "cross-site"}
PRIVATE = "not-for-ada"
LISTS_OF_KINDS = [request("GET /chats"), request("GET /v1/models"), request("GET /v1/models/reply")]
HAS_AG_UI = find_spec("ag_ui") is not None


async def reply(ctx, message):
    match message["text"]:
        case "fail":
            raise RuntimeError(PRIVATE)
        case "pay":
            ctx.emit("Waiting for the bank")
            return await ctx.wait_for("paid")
        case "hurry":
            with suppress(TimeoutError):
                await ctx.wait_for("approval", timeout=2)
            return await ctx.wait_for("approval")
        case "ask":
            return [await ctx.wait_for("approval"), await ctx.wait_for("approval")]
    return message["text"]


def completion(text, kind="reply", headers=None, **fields):
    body = {"model": kind, "messages": [{"role": "user", "content": text}], **fields}
    return request("POST /v1/chat/completions", body, headers)


def ag_ui_run(kind, thread, **fields):
    body = {"threadId": thread, "runId": "r", "messages": [], "tools": [], "context": [], "forwardedProps": {}}
    return request(f"POST /ag-ui/{kind}", body | fields)


def signal(task, name="approval", value=True, **fields):
    return request("POST /signal", {"task": task, "name": name, "value": value, **fields})


def about_task(task):
    return [request(f"GET /chat-stream/{task}"), signal(task), request(f"POST /cancel/{task}", {})]


def about_conversation(kind, key):
    ui_message = {"id": "1", "role": "user", "parts": [{"type": "text", "text": "yes"}]}
    return [
        request(f"GET /chat/{kind}/{key}"),
        request(f"POST /chat/{kind}/{key}", {"text": "yes"}),
        completion("yes", kind, user=key),
        completion("yes", kind, {"x-conversation-id": key}, user="ada", stream=True),
        ag_ui_run(kind, key),
        request(f"POST /ai-sdk/{kind}", {"id": key, "messages": [ui_message]}),
        request(f"GET /ai-sdk/{kind}/{key}/stream"),
        request(f"GET /ai-sdk/{kind}/{key}/messages"),
        request(f"POST /ai-sdk/{kind}/{key}/stop", {}),
        request(f"GET /chat-reminders/{kind}/{key}"),
    ]


def route_of(seed):
    return TABLE.find(*seed[:2])


def to_every_route(*names):
    """The fuzzer's valid requests, and one to each route with each name in its path."""
    lines = {re.sub(r"{\w+}", name, route.line) for route in TABLE.routes for name in names}
    seeds = [*REQUESTS, *(request(line, {} if line.startswith("POST") else None) for line in sorted(lines))]
    seeds = [seed for seed in seeds if route_of(seed) is not None]
    assert set(map(route_of, seeds)) == set(TABLE.routes)
    return seeds


class Shop(Lab):
    secrets = (SECRET,)

    @classmethod
    async def opened(cls, names="a", settings=LAN):
        agent = make_agent()
        for kind in ("reply", "staff"):
            agent.task(kind, retries=0)(reply)
            agent.chat(kind, approvals=kind == "reply")
        agent.task("internal")(reply)
        shop = cls(agent, names, settings)
        await shop.form()
        return shop

    async def respond(self, seed, token, headers=None, *, at="a", loopback=True):
        """As the transport does it: the guard sees the head of a request with a body."""
        api = HttpApi(self.engine(at))
        api.access.secrets = self.secrets
        api.access.origins = Origins([SITE])
        method, path, query, given, body = seed
        own = {"host": "127.0.0.1:7420", "authorization": f"Bearer {token}", "content-length": str(len(body))}
        given = {name: text for name, text in given.items() if name != "origin"}
        head = HttpRequest(method, path, query, given | own | (headers or {}), b"", loopback)
        async with asyncio.timeout(30):
            return (body and api.access.refuse_head(head)) or await api(replace(head, body=body))

    async def ask(self, seed, token, headers=None, **options):
        """The status, and the body or the first seconds of the stream."""
        response = await self.respond(seed, token, headers, **options)
        body = response.body
        if response.stream is not None:
            with suppress(TimeoutError):
                async with aclosing(response.stream) as parts, asyncio.timeout(2):
                    async for part in parts:
                        body += part
        return response.status, body.decode()

    async def get(self, line, body=None, token=OWNER):
        status, text = await self.ask(request(line, body), token)
        assert status < 300, text
        return json.loads(text)

    async def mint(self, token=OWNER, **fields):
        body = {"kind": "reply", "conversation": "ada", **fields}
        return (await self.get("POST /conversation-tokens", body, token))["token"]

    async def backend(self, scope="submit", **fields):
        return (await self.get("POST /tokens", {"scopes": [scope], **fields}))["token"]

    async def say(self, text, conversation="reply/ada", token=OWNER, **fields):
        task = (await self.get(f"POST /chat/{conversation}", {"text": text, **fields}, token))["task"]
        await self.lapse(0.3)
        return task

    async def last_turn(self, conversation="reply/ada"):
        await self.lapse(0.3)
        return (await self.get(f"GET /chat/{conversation}"))["turns"][-1]

    async def status_for(self, token, headers=None, **options):
        return (await self.ask(request("GET /chat/reply/ada"), token, headers, **options))[0]

    async def written(self):
        await self.lapse(LAN.unload_after_s + 3)  # a waiting task writes once more, when it is unloaded
        return self.engine("a").ledger.next_clock
