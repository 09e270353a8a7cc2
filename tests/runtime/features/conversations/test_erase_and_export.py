"""Erasure and export through `Replica`, `Client` and the test harness."""

import asyncio

import pytest
from tests.agents import new_agent

from actonce import Client, PayloadInvalid, Replica, TaskFailed, evict_on_erasure
from actonce.facade.status import memory as memory_report
from actonce.testing import Harness

agent = new_agent("kevin")


@agent.task("chat", retries=0)
async def chat(ctx, text):
    history = ctx.conversation.list("history")
    history.append(text)
    if text.startswith("forget"):
        await ctx.erase_conversation()
    if text.endswith("fail"):
        raise ValueError(text)
    if text == "tell bob":
        await ctx.spawn("chat", "from ada", conversation="bob")
    return len(history)


@agent.task("plain", retries=0)
def plain(ctx, _):
    ctx.erase_conversation()


def test_a_handler_erases_only_its_own_conversation_and_only_by_succeeding():
    with Harness(agent) as harness:
        first = harness.submit("chat", "tell bob", conversation="ada")
        assert harness.submit("chat", "forget and fail", conversation="ada").state == "failed"
        farewell = harness.submit("chat", "forget me", conversation="ada")
        assert farewell.result() == 2
        assert first.state == "erased"
        assert harness.submit("chat", "hello", conversation="ada").result() == 1
        harness.skip("1m")
        assert farewell.state == "erased"
        assert [task.state for task in harness.tasks() if ">" in task.id] == ["done"]
        assert harness.memory("history", conversation=("chat", "bob")) == ["from ada"]


def test_a_task_outside_a_conversation_cannot_erase():
    with Harness(agent) as harness, pytest.raises(TaskFailed, match="belongs to no conversation"):
        harness.submit("plain", None).result()


@pytest.mark.slow
@pytest.mark.parametrize("through", ["replica", "client"])
def test_export_then_erase(through, tmp_path, monkeypatch):
    monkeypatch.setattr(memory_report, "PAGE_BYTES", 1)
    texts = ["one", "two" * 10_000, "three"]
    evicted = set()
    monkeypatch.setattr("actonce.core.caches._evictions", [])
    evict_on_erasure(lambda kind, key: 1 / 0)
    evict_on_erasure(lambda kind, key: evicted.add((kind, key)))

    async def scenario():
        async with (
            Replica(agent, name="a", data=tmp_path, new=True, listen="127.0.0.1:0") as replica,
            Client(replica.address) as client,
        ):
            api = replica if through == "replica" else client
            for text in texts:
                handle = await api.submit("chat", text, conversation="a/b c")
                await handle.result()
            reminder = await api.schedule("tea", "chat", "tea", every="1d", conversation="chat/a/b c")
            export = await api.export_conversation("chat", "a/b c")
            assert export["schedules"] == [reminder]
            assert export["memory"]["history"]["value"] == texts
            events = [event for task in export["tasks"] for event in task["events"]]
            assert [event["value"] for event in events if event["type"] == "submit"] == texts
            assert await api.erasure("chat", "a/b c") is None
            with pytest.raises(PayloadInvalid):
                await api.erase_conversation("chat", "")

            status = await api.erase_conversation("chat", "a/b c", wait="1m")
            assert (status["found"], status["finished"], status["pending"]) == (True, ["a"], [])
            assert await api.export_conversation("chat", "a/b c") is None
            assert await replica.conversations() == []
            assert evicted == {("chat", "a/b c")}
            with pytest.raises(TaskFailed, match="its conversation was erased"):
                await handle.result()

    asyncio.run(scenario())
