"""An agent for a server, a laptop that sleeps, and a witness. docs/operations/replicas.md has the commands to start it.

It answers each message once and within a rate limit, keeps notes, and posts a digest every minute. After an outage it
makes up for up to 100 digests. The notes hold 256 KiB, so let a model rewrite them as they grow.

The relay stands for your chat service. Here it has the API of `actonce feed`, and a message is a post such as
{"from": "ada", "text": "Remember the milk"}. Adapt the poll and the sink to your service, and call your model in a
step. Keep `lookup_lag_s=0` only if your service never posts a message after its request has timed out.

For the tool that pays, run `actonce install loop` on the server and the laptop, set OPENAI_API_KEY there, and restart
them one at a time. Then ask for a payment:

    actonce submit bill '"Pay 500 cents for invoice 7"' --key invoice-7 --secret-file agent.secret

To rehearse on one host, give each replica its own port, as in `--listen 127.0.0.1:7421`, and put the addresses of the
server and the witness into `--join`. Commands such as `status` ask port 7420, unless you pass `--at`.
"""

import os
from typing import Any

import httpx

from actonce import Agent, Context, HttpSink, Item, Polled, SourceContext

RELAY = "http://relay.example:7430/posts"
client = httpx.Client()

agent = Agent("kevin")
agent.sink("room", HttpSink(RELAY, lookup_url=RELAY + "?key={key}", lookup_lag_s=0, quote_key=False))
agent.quota("replies", 20, "10s", reclaim="15s")  # The others take a sleeping machine's permits.


@agent.poll("2s", kind="reply")
def inbox(ctx: SourceContext, cursor: int | None) -> Polled:
    new = client.get(RELAY, params={"after": cursor or 0}).raise_for_status().json()
    items = [Item(post["id"], post["body"]) for post in new if "from" in post["body"]]  # not our own posts
    return Polled(items, new[-1]["id"] if new else cursor)


@agent.task("reply", retry_for="1d")
async def reply(ctx: Context, message: dict[str, Any]) -> None:
    if message["text"].startswith("Remember"):
        ctx.memory.text("NOTES.md").append(f"- {message['text']}\n")
    async with ctx.quota("replies"):
        await ctx.post("room", {"text": f"You said: {message['text']}"})


@agent.every("1m", missed="all", overlap="queue", retry_for="1d")
async def digest(ctx: Context, occurrence: dict[str, Any]) -> None:
    await ctx.post("room", {"digest": occurrence["slot"], "notes": str(ctx.memory.text("NOTES.md"))})


if "OPENAI_API_KEY" in os.environ:
    from openai import AsyncOpenAI

    from actonce.loop import run_turn

    BANK = "https://bank.example/transfers"
    MODEL: dict[str, Any] = {"client": AsyncOpenAI(), "model": "gpt-5.4-mini"}

    # This bank pays once for each key, so Actonce sends a payment again if its answer is lost. If yours does not,
    # declare a lookup instead. With neither, such a payment waits for you in `actonce doubts list`.
    agent.sink("bank", HttpSink(BANK, quote_key=False, dedupe_window_s="24h", dedupe_concurrent=True))

    async def pay(ctx: Context, invoice: int, cents: int) -> Any:
        """Pay an invoice."""
        return await ctx.post("bank", {"invoice": invoice, "cents": cents})

    @agent.task("bill", retry_for="1d")
    async def bill(ctx: Context, request: str) -> str:
        answer: str = await run_turn(ctx, request, prompt="You pay invoices.", tools=[pay], **MODEL)
        return answer
