"""A pacer keeps each turn of the loop short, and serves everybody in order."""

import asyncio
from collections import Counter

from actonce_transports.pacer import TURN_S, UNTIMED_MAX, Pacer


def test_a_crowd_passes_in_order_and_a_few_in_each_turn(monkeypatch):
    passed = {}
    turn = 0

    async def work(pacer, number):
        await pacer.wait()
        passed[number] = turn

    async def scenario():
        nonlocal turn
        monkeypatch.setattr(asyncio.get_running_loop(), "time", lambda: len(passed) * TURN_S / 3.5)
        pacer = Pacer()
        tasks = [asyncio.create_task(work(pacer, number)) for number in range(200)]
        while turn < 200:
            await asyncio.sleep(0)
            turn += 1
            for task in tasks[50:150]:
                task.cancel()

    asyncio.run(scenario())
    assert list(passed) == [*range(50), *range(150, 200)]
    assert max(Counter(passed.values()).values()) == 4


def test_callers_that_cannot_wait_get_a_bounded_share_of_each_turn(monkeypatch):
    passed = Counter()

    async def scenario():
        monkeypatch.setattr(asyncio.get_running_loop(), "time", lambda: passed.total() * TURN_S / 3.5)
        pacer = Pacer()
        for turn in range(2):
            for _ in range(1_000):
                passed[turn] += pacer.try_pass()
            await asyncio.sleep(0)

    asyncio.run(scenario())
    assert list(passed.values()) == [UNTIMED_MAX + 4] * 2
