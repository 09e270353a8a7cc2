"""The home cell reads a stream for all cells."""

import queue
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.agents import new_agent
from tests.nats_cluster import WAIT_S
from tests.real_cells import RealCells, moving
from tests.runtime.jetstream.streams import connected, pause, publish

from actonce import WrongState
from actonce.cli.check_cells import CellCheck
from actonce.jetstream import JetStreamSource

pytestmark = pytest.mark.slow


def test_a_stream_is_handled_once_and_in_order_during_a_split(tmp_path):
    chat = moving("chat/")
    histories = queue.Queue()

    def bot(cells):
        agent = new_agent("bot")
        JetStreamSource(agent, cells.nats.url("inbox"), kind="chat", partitions=2)

        @agent.task("chat")
        async def answer(ctx, text):
            if text == "show":
                histories.put(list(ctx.conversation.list("history")))
            else:
                ctx.conversation.list("history").append(text)

        return agent

    async def talk(pool):
        said = []
        async with connected(cells.nats) as jetstream:
            await publish(jetstream, f"inbox.{chat}", b"no JSON", "bad")
            splitting = pool.submit(cells.split)
            while not splitting.done():
                said.append(f"private-{len(said)}")
                await publish(jetstream, f"inbox.{chat}", said[-1], f"m{len(said)}")
                await pause(0.02)
            splitting.result()
            await publish(jetstream, f"inbox.{chat}", "show", "last")
        return said

    with RealCells(bot, tmp_path) as cells, ThreadPoolExecutor() as pool:
        said = cells.call(talk, pool)
        assert histories.get(timeout=WAIT_S) == said
    assert cells.holders("private-") == ["two"]


def test_a_home_cell_reads_its_share_of_a_stream_and_refuses_only_a_split(tmp_path):
    heard = queue.Queue()

    def bot(cells):
        agent = new_agent("bot")
        agent.task("chat")(lambda ctx, text: heard.put(text))
        JetStreamSource(agent, cells.nats.url("inbox"), kind="chat", partitions=2, meshes=2)
        return agent

    async def greet():
        async with connected(cells.nats) as jetstream:
            for number in range(16):  # some of these chats are in each partition
                await publish(jetstream, f"inbox.chat{number}", "hello", f"m{number}")

    with RealCells(bot, tmp_path) as cells:
        with pytest.raises(WrongState, match="leave out mesh= and meshes="):
            cells.split()
        cells.call(greet)
        assert heard.get(timeout=WAIT_S) == "hello"


@pytest.mark.parametrize(("cells", "cures"), [(1, []), (2, ["leave out mesh= and meshes="])])
def test_the_check_names_a_shared_stream_if_there_is_to_be_a_split(cells, cures):
    agent = new_agent("bot")
    JetStreamSource(agent, "nats://127.0.0.1/inbox", kind="chat", meshes=2)
    check = CellCheck(agent, cells, per_cell_limits=False)
    check.run([], "", None)
    assert [refusal.cure for refusal in check.refusals] == cures
