"""The benchmarks of a long chat and a long tool loop, at a size that says nothing of speed."""

import asyncio

import pytest
from benchmarks.long import compare
from benchmarks.long.workload import model, tool

from actonce.lab.bench.pool import WorkerFailed

SHAPES = pytest.mark.parametrize("shape", [compare.CHAT, compare.LOOP], ids=lambda shape: shape.unit)


class Forgetful:
    """A system that shows the model only the last two messages."""

    async def reply(self, chat, key, messages):
        return (await model(messages[-2:]))["content"]

    async def loop(self, key, rounds, messages):
        for _ in range(rounds):
            call = await model(messages[-2:])
            messages = [*messages, call, await tool(call)]
        return messages[-1]["content"]


@SHAPES
def test_a_system_that_loses_a_message_fails_the_run(shape):
    asyncio.run(shape.run(Forgetful(), "short", 1))
    with pytest.raises(WorkerFailed, match="got a wrong"):
        asyncio.run(shape.run(Forgetful(), "long", 2))


def test_the_slowdown_compares_the_ends_and_ignores_one_pause():
    assert compare.slowdown([2.0, 90.0, 2.0, *[1.0] * 24, 5.0, 5.0, 5.0]) == 2.5


@pytest.mark.soak
@SHAPES
def test_actonce_gets_a_row(shape):
    lines = compare.compare(shape, compare.SYSTEMS[:1], sizes=[3], runs=1, say=print)
    assert lines[2].startswith("| 3 | Actonce | ")
    assert any("the last tenth of 3 rounds over the first: " in line for line in lines) == (shape is compare.LOOP)
