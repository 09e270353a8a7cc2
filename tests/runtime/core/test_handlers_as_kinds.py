"""A handler can stand wherever the name of its kind does."""

import gc
import weakref
from dataclasses import dataclass
from functools import partial, wraps

import pytest
from tests.agents import new_agent
from tests.runtime.client.serving import WAIT_S, InThread

from actonce import CallRefused, Child, Client, ConfigError, Item, Replica, SyncClient, TaskFailed
from actonce.core import kinds
from actonce.testing import Harness

pytestmark = pytest.mark.anyio


@dataclass
class Page:
    text: str


async def write(ctx, topic: str) -> Page:
    return Page(topic)


async def talk(ctx, message):
    ctx.conversation["said"] = message


async def serve(ctx, payload):
    await (await ctx.next_call("read")).answer(Page("owls"))
    await (await ctx.next_call("read")).refuse("closed")


async def collect(ctx, topic):
    await ctx.schedule("later", write, topic, every="1h")
    (page,) = await ctx.gather(await ctx.spawn(write, topic))
    return page.text


def collect_in_a_thread(ctx, topic):
    ctx.schedule("later", write, topic, every="1h")
    (page,) = ctx.gather(ctx.spawn(write, topic))
    return page.text


def make_agent():
    agent = new_agent("pages")
    agent.task("write")(write)
    agent.task("serve")(serve)
    agent.task("talk", conversation=lambda message: message["chat"])(talk)
    agent.chat(talk, manage=True)
    return agent


@pytest.mark.parametrize("parent", [collect, collect_in_a_thread])
def test_a_handler_spawns_and_schedules_another(parent):
    agent = make_agent()
    agent.task("collect")(parent)
    with Harness(agent) as bot:
        assert bot.submit(parent, "owls").result() == "owls"
        bot.skip("61m")
        assert [task.result() for task in bot.tasks(write)] == [Page("owls")] * 2


def test_a_task_that_has_spawned_by_name_goes_on_with_the_handler():
    def version(kind):
        agent = make_agent()

        @agent.task("parent")
        async def parent(ctx, topic):
            child = await ctx.spawn(kind, topic)
            await ctx.wait_for("go")
            return (await ctx.gather(child))[0].text

        return agent

    with Harness(version("write")) as bot:
        task = bot.submit("parent", "owls")
        bot.deploy(version(write))
        task.signal("go")
        assert task.result() == "owls"
        assert len(bot.tasks(write)) == 1


def test_a_step_may_return_a_typed_child():
    agent = make_agent()

    @agent.task("parent")
    async def parent(ctx, topic):
        async def start() -> Child[Page]:
            return await ctx.spawn(write, topic, key="only")

        return (await ctx.gather(await ctx.step("start", start)))[0].text

    with Harness(agent) as bot:
        assert bot.submit(parent, "owls").result() == "owls"


def test_a_harness_takes_handlers_and_types_an_answer():
    with Harness(make_agent()) as bot:
        bot.submit(talk, {"chat": "ada", "text": "hello"})
        assert bot.export_conversation(talk, "ada")["tasks"]
        bot.erase_conversation(talk, "ada")
        assert bot.export_conversation(talk, "ada") is None
        task = bot.submit(serve)
        assert task.call("read", returns=Page) == Page("owls")
        with pytest.raises(CallRefused, match="closed"):
            task.call("read", returns=Page)


@pytest.fixture(params=["Replica", "Client", "SyncClient"])
async def caller(request, tmp_path):
    async with Replica(make_agent(), name="a", data=tmp_path, listen="127.0.0.1:0", new=True) as replica:
        await replica.settled()
        async with Client(replica.address) as client:
            with SyncClient(replica.address) as blocking:
                yield {"Replica": replica, "Client": client, "SyncClient": InThread(blocking)}[request.param]


async def test_operations_take_handlers(caller):
    handle = await caller.submit(write, "owls", key=1)
    assert (handle.id, await handle.result(WAIT_S)) == ("write/1", Page("owls"))
    assert await handle.result(returns=dict) == {"text": "owls"}
    assert await (await caller.submit(serve, None)).call("read", returns=Page) == Page("owls")
    assert [row["task"] for row in await caller.tasks(kind=write)] == ["write/1"]
    assert (await caller.schedule("later", write, "owls", every="1h"))["kind"] == "write"

    await (await caller.submit(talk, {"chat": "ada", "text": "hello"})).result(WAIT_S)
    assert [row["key"] for row in await caller.conversations(talk)] == ["ada"]
    assert await caller.conversations(write) == []
    assert await caller.conversation(talk, "ada") == await caller.conversation("talk", "ada")
    assert await caller.delete_chat(talk, "bob", "none") is False
    assert await caller.user_erasure(talk, "bob") is None
    assert await caller.delete_conversation(talk, "ada") is True

    assert (await caller.control("pause", kind=write)).switch.key.endswith("write")
    held = await caller.submit(write, "herons")
    assert [row["task"] for row in await caller.cancel_tasks(kind=write)] == [held.id]
    with pytest.raises(TaskFailed):
        await held.result(WAIT_S)
    with pytest.raises(ConfigError, match="make_agent handles no kind"):
        await caller.submit(make_agent, None)


async def test_sources_and_failure_hooks_take_handlers(tmp_path):
    agent = make_agent()
    agent.webhook("pages", kind=write)
    agent.on_failure(write)(lambda ctx, failure: None)

    @agent.source
    async def listen(ctx):
        await ctx.submit(write, "heard", key="a")

    @agent.poll("1h", kind=write)
    async def news(ctx, cursor):
        return [Item("b", "found"), ("c", {"chat": "ada"}, talk)], 1

    assert agent.webhooks["pages"].kind == "write"
    assert "failure:write" in agent.tasks
    async with Replica(agent, name="a", data=tmp_path, listen="127.0.0.1:0", new=True) as replica:
        results = [await replica.result(task, WAIT_S) for task in ("write/a", "write/b", "talk/c")]
        assert results == [Page("heard"), Page("found"), None]


@dataclass
class Desk:
    """It has no hash."""

    name: str

    def __call__(self, ctx, payload):
        return self.name

    def answer(self, ctx, payload):
        return self.name


@dataclass(slots=True)
class Counter:
    """It cannot be weakly referenced either."""

    name: str

    def __call__(self, ctx, payload):
        return self.name


def traced(handler):
    return wraps(handler)(lambda ctx, payload: handler(ctx, payload))


def test_any_callable_stands_for_its_own_kind():
    agent = new_agent("desks")
    ann, bob = Desk("ann"), Desk("bob")
    agent.task("ann")(ann.answer)
    agent.task("bob")(bob.answer)
    inner = agent.task("inner")(lambda ctx, payload: None)
    handlers = {
        "ann": ann.answer,
        "bob": bob.answer,
        "object": agent.task("object")(ann),
        "slots": agent.task("slots")(Counter("eve")),
        "partial": agent.task("partial")(partial(Desk.answer, bob)),
        "outer": agent.task("outer")(traced(inner)),
        "inner": traced(inner),
    }
    with Harness(agent) as bot:
        assert [bot.submit(handler, key=1).id for handler in handlers.values()] == [f"{kind}/1" for kind in handlers]


def test_a_handler_of_two_kinds_is_refused_and_their_names_work():
    agent = new_agent("twice")

    @agent.task("b")
    @agent.task("a")
    async def both(ctx, payload):
        return ctx.task

    with Harness(agent) as bot:
        with pytest.raises(ConfigError, match="both handles the kinds 'a' and 'b': pass the name"):
            bot.submit(both)
        assert bot.submit("b", key=1).result() == "b/1"


def test_a_handler_is_not_kept_alive_by_its_kind():
    handler = new_agent("short").task("a")(lambda ctx, payload: None)
    alive = weakref.ref(handler)
    identity = kinds._identity(handler)
    gc.collect()
    assert kinds.kind_name(handler) == "a"  # although its agent is gone
    del handler
    assert alive() is None
    assert identity not in kinds._kinds
