"""Sources run in the home cell, and lose no item of any slot during a split."""

import asyncio

import anyio
import pytest
from tests.agents import new_agent
from tests.runtime.harness import dice
from tests.simulation.cells.chatting import MOVING, STAYING
from tests.simulation.cells.deployment import AGENT, Deployment

from actonce.model.errands import ERRAND
from actonce.sim.archive_checkers import all_records
from actonce.sim.cluster import simulate
from actonce.sim.feed import FeedSink
from actonce_crdt import Task, is_moved

PEOPLE = [*MOVING[:3], STAYING[0]]
TEXTS = [f"text {PEOPLE[number % 4]} {number:02}" for number in range(60)]
BAD = [(number + 0.5, f"bad{number}", len) for number in range(0, len(TEXTS), 6)]
ITEMS = [item[1:] for item in sorted([(number, number, text) for number, text in enumerate(TEXTS)] + BAD)]


class Queue(Deployment):
    """An item that was acknowledged is not delivered again."""

    def __init__(self, source, **options):
        super().__init__(self._agent, **options)
        self.source = source
        self.acknowledged = 0
        self.readers = set()

    def _agent(self, world, feed):
        agent = new_agent(AGENT)
        agent.sink("room", FeedSink(feed, world))

        @agent.task("chat", conversation=lambda text: text.split()[1])
        async def chat(ctx, text):
            await ctx.post("room", text)

        async def listen(ctx):
            self.readers.add(ctx.replica)
            while (number := self.acknowledged) < len(ITEMS):
                key, text = ITEMS[number]
                await ctx.submit("chat", text, key=key)
                self.acknowledged = max(self.acknowledged, number + 1)
                await anyio.sleep(0.03)
            await anyio.sleep_forever()

        async def poll(ctx, cursor):
            self.readers.add(ctx.replica)
            self.acknowledged = first = max(self.acknowledged, cursor or 0)
            return ITEMS[first : first + 6], min(first + 6, len(ITEMS))

        if self.source == "poll":
            agent.poll(0.2, kind="chat")(poll)
        else:
            agent.source(listen)
        return agent

    def texts_of_errands(self):
        """The texts that the home cell has stored while their own cell was down. It keeps them as finished errands."""
        tasks = [record for record in all_records(self.engine("a")) if isinstance(record, Task)]
        return {text for text in TEXTS for task in tasks if task.kind == ERRAND and text.encode() in task.payload}


@pytest.mark.seeds(quick=[1], slow=[2, 385658412], soak=range(3, 40))
@pytest.mark.parametrize("source", ["listener", "poll"])
@pytest.mark.modes(guard="available")
def test_each_item_reaches_its_cell_once_and_in_order(source, seed):
    async def scenario():
        queue = Queue(source, seed=seed)
        await queue.add("two", "de")
        home = await queue.add("home", "ab")
        await home.sure(lambda: queue.acknowledged > 0)
        splitting = asyncio.create_task(queue.split())
        await home.sure(lambda: any(one.step == "frozen" for one in queue.progress))
        assert queue.acknowledged < len(ITEMS) - 12
        await anyio.sleep(dice(seed, "crash").uniform(0, 0.5))
        victim = "abde"[seed % 4]
        queue.mesh_of(victim).restart(victim)
        await splitting
        await home.sure(lambda: queue.acknowledged == len(ITEMS) and len(queue.posts) >= len(TEXTS))
        await anyio.sleep(1)
        by_errand = queue.texts_of_errands()
        for index, person in enumerate(PEOPLE):
            assert [post.body for post in queue.posts if post.body.split()[1] == person] == TEXTS[index::4]
            for text in TEXTS[index::4]:
                holders = "deab" if text in by_errand else "de" if person in MOVING else "ab"
                assert queue.holders(text) == list(holders)
        for number in range(0, len(TEXTS), 6):
            states = [queue.engine(name).ledger.task(f"chat/refused:bad{number}") for name in "ad"]
            assert [state.done.ok for state in states if state.done and not is_moved(state)] == [False]
        assert queue.readers <= {"a", "b"}
        assert queue.failures == []

    simulate(scenario)
