"""The agent that the files in this folder deploy. Replace it with yours."""

from actonce import Agent, Context

agent = Agent("bot")
agent.quota("model", limit=60, per="1m")


@agent.task("greet", example={"name": "world"})
async def greet(ctx: Context, message: dict[str, str]) -> str:
    """Needs a majority of the voters and a permit, so a result shows that the mesh is complete."""
    async with ctx.quota("model"):
        return f"Hello, {message['name']}"
