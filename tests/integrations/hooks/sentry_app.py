"""Fails turns under the manual's Sentry recipe, and prints all that Sentry would get, and the model's calls, as JSON.

It is a program of its own because Sentry configures the whole process.
"""

import asyncio
import functools
import json
import logging
import os
import sys

import openai
import sentry_sdk
from sentry_sdk.transport import Transport
from tests.scripted_server import Response, ScriptedServer

from actonce import Agent
from actonce.core.user_keys import chat_key, user_prefix
from actonce.tasks.turns import terms as turn_terms
from actonce.testing import Harness
from examples.integrations.hooks import sentry_hooks

TEXT = sys.stdin.read()  # not in this file or in the arguments, which Sentry quotes
sent = []
calls = []
both_named = asyncio.Barrier(2)


class Local(Transport):
    def capture_envelope(self, envelope):
        sent.extend({"type": item.type, "body": item.get_bytes().decode()} for item in envelope.items)


def failing_model(request):
    calls.append(request.json()["model"])
    return Response(503, body=request.body)  # its error quotes the prompt


server = ScriptedServer(failing_model)
server.start()
url = f"http://key@{server.address}"
model = openai.OpenAI(base_url=server.url, api_key="test", max_retries=0)

agent = Agent("bot")
os.environ["SENTRY_DSN"] = f"{url}/1"
sentry_sdk.init = functools.partial(sentry_sdk.init, transport=Local)
sentry_hooks.install(agent)


def ask(name, text):
    logging.getLogger("shop").warning("asking about %s", text)
    model.chat.completions.create(model=name, messages=[{"role": "user", "content": text}])


@agent.task("reply")
async def reply(ctx, text):
    await ctx.step("model", ask, "reply", text)


@agent.task("sync")
def sync(ctx, text):
    ctx.step("model", ask, "sync", text)


@agent.task("patient", retry_for="2h")
async def patient(ctx, text):
    await ctx.step("model", ask, "patient", text)


@agent.task("slow", timeout=1)
async def slow(ctx, text):
    await asyncio.Event().wait()


@agent.task("named", retries=0)
async def named(ctx, user):
    sentry_sdk.set_user({"id": user})
    await both_named.wait()
    raise ValueError(TEXT)


@agent.task("recovers")
async def recovers(ctx, text):
    if ctx.attempt == 1:
        await ctx.step("model", ask, "recovers", text)


turn_terms.refuse_user_key = lambda conversation: None  # the harness has no user tokens
with Harness(agent) as bot:
    turns = [
        ("reply", "ada"),
        ("reply", "ada"),
        ("sync", "bob"),
        ("slow", "eve"),
        ("recovers", "kim"),
        ("patient", "ida"),
    ]
    for number, (kind, user) in enumerate(turns):
        bot.submit(kind, TEXT, key=number, conversation=chat_key(kind, user_prefix(user), str(number)), run=False)
    bot.submit("reply", TEXT, key="room", conversation="room", run=False)
    for user in ("lea", "max"):
        bot.submit("named", user, key=user, run=False)
    bot.skip("3h")
sentry_sdk.flush()
print(json.dumps({"sent": sent, "calls": calls}))
