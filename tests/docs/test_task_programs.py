"""Small programs for what the guide and the docstrings say about children and memory."""

import asyncio

from actonce import Agent, Child, Context, SyncContext

agent = Agent("reports")


@agent.task("report", timeout="10m")
async def report(ctx: Context, topics: list[str]) -> list[str]:
    children: list[Child] = await asyncio.gather(*(ctx.spawn("chapter", topic) for topic in topics))
    return await ctx.gather(*children)


@agent.task("chapter")
def chapter(ctx: SyncContext, topic: str) -> str:
    return f"All about {topic}"


def test_sync_children_write_the_chapters(run_agent):
    task = run_agent(agent).submit("report", ["herons", "owls"])
    assert task.result() == ["All about herons", "All about owls"]


@agent.task("greet")
async def greet(ctx: Context, user: dict) -> str:
    known = user["name"] in ctx.memory.set("users")
    ctx.memory.set("users").add(user["name"])
    ctx.memory.map("cities")[user["name"]] = user["city"]
    ctx.memory.counter("greetings").add()
    ctx.memory.put("last-user", user["name"], ttl="1h")
    return "Welcome back" if known else "Welcome"


def test_a_user_is_remembered(run_agent):
    bot = run_agent(agent)
    visits = [bot.submit("greet", {"name": "ann", "city": "Bern"}).result() for _ in range(2)]
    assert visits == ["Welcome", "Welcome back"]
    assert (bot.memory("cities"), bot.memory("greetings"), bot.memory("last-user")) == ({"ann": "Bern"}, 2, "ann")


@agent.task("chat")
async def chat(ctx: Context, message: dict) -> list:
    history = ctx.memory.list(f"history/{message['user']}")
    history.append(message["text"])
    history.trim(20)
    return history.last(10)


def test_a_history_returns_its_last_items(run_agent):
    bot = run_agent(agent)
    answers = [bot.submit("chat", {"user": "ann", "text": number}).result() for number in range(21)]
    assert answers[-1] == list(range(11, 21))
    assert bot.memory("history/ann") == list(range(1, 21))
