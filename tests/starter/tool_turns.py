"""Makes an agent with given tools, and runs a turn in which its model calls them."""

import json

from tests.agents import new_agent
from tests.marks import require

from actonce import FileSink


def turn_of(ctx, tools, *calls):
    """Run a model that makes these calls one by one, and answers with the JSON of their results."""

    async def model(ctx, messages):
        results = [one["content"] for one in messages if one["role"] == "tool"]
        if len(results) == len(calls):
            return {"content": json.dumps(results)}
        name, arguments = calls[len(results)]
        return {"tool_calls": [{"id": "1", "function": {"name": name, "arguments": json.dumps(arguments)}}]}

    return require("actonce.loop").run_turn(ctx, "Go", client=model, model="m", prompt="", tools=tools)


def agent_of(handler):
    require("openai")
    agent = new_agent("shop")
    agent.sink("out", FileSink("unused"))
    agent.task("reply", conversation=lambda _: "ada", retries=0, retry_for="1h")(handler)
    return agent
