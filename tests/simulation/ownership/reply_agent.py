"""The example's reply agent, with the guard under which both sides of a partition act."""

from tests.agents import new_agent

from actonce import HttpSink

FEED = "http://127.0.0.1:7430/posts"

agent = new_agent("kevin", guard="available")
agent.sink("room", HttpSink(FEED, lookup_url=FEED + "?key={key}", quote_key=False))


@agent.task("reply", retries=3, timeout="2m", example={"text": "hello"})
async def reply(ctx, message):
    await ctx.post("room", {"text": f"You said: {message['text']}"})
