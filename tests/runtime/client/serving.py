"""An agent for the tests of the clients, and a replica that serves it from a thread."""

import anyio.to_thread
from tests.agents import new_agent

from actonce import SyncClientHandle

WAIT_S = 60


def make_agent():
    agent = new_agent("kevin")

    @agent.task("echo")
    async def echo(ctx, value):
        return value

    @agent.task("keep")
    async def keep(ctx, value):
        ctx.memory["kept/a b"] = value

    @agent.task("talk")
    async def talk(ctx, values):
        for value in values:
            ctx.emit(value)

    @agent.task("ask")
    async def ask(ctx, count):
        answers = []
        for number in range(count):
            ctx.emit(number)
            answers.append(await ctx.wait_for("answer"))
        return answers

    @agent.task("chat")
    async def chat(ctx, value):
        history = ctx.conversation.list("history")
        history.append(value)
        return list(history)

    @agent.task("fail", retries=0)
    async def fail(ctx, value):
        raise RuntimeError("no luck")

    return agent


class InThread:
    """A `SyncClient` or one of its handles, with the interface of the async one."""

    def __init__(self, blocking):
        self._blocking = blocking

    def __getattr__(self, name):
        member = getattr(self._blocking, name)

        async def call(*args, **kwargs):
            found = await anyio.to_thread.run_sync(lambda: member(*args, **kwargs))
            return InThread(found) if isinstance(found, SyncClientHandle) else found

        return call if callable(member) else member
