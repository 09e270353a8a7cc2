"""`len` of a list agrees with its items, wherever they are stored, and reads none that is archived."""

import asyncio
import random
from dataclasses import replace

import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, run

from actonce.core.settings import LAN
from actonce.features.memory import store
from actonce.features.memory.transaction import Transaction

SETTINGS = replace(LAN, compact_after_entries=16, archive_after_s=0.1, unload_after_s=1)


def make_agent():
    agent = new_agent("lists")

    @agent.task("edit", retries=0, concurrency=1)
    async def edit(ctx, edits):
        items = ctx.memory.list("items")
        lengths = []
        for verb, number in edits:
            if verb == "append":
                for item in range(number):
                    items.append(item)
            elif verb == "trim":
                items.trim(number)
            elif verb == "clear":
                items.clear()
            elif verb == "pop" and items:
                items.pop(number % 2 - 1)
            lengths.append([len(items), sum(1 for _ in items)])
        return lengths

    @agent.task("read", retries=0)
    async def read(ctx, whole):
        items = ctx.memory.list("items")
        return len(list(items) if whole else items)

    @agent.task("ask", retries=0)
    async def ask(ctx, _):
        for number in range(len(ctx.memory.list("items"))):
            await ctx.step(f"item {number}", asyncio.sleep, 0)
        await ctx.wait_for("go")
        return "went on"

    return agent


async def differences(seed):
    rng = random.Random(seed)
    lab = Lab(make_agent(), "ab", SETTINGS, seed)
    await lab.form()
    found = []
    for number in range(30):
        verbs = rng.choices(["append", "pop", "trim", "clear", "look"], [6, 3, 2, 1, 3], k=2)
        edits = [("look", 0), *((verb, rng.randrange(20)) for verb in verbs)]
        ok, lengths = await lab.outcome("edit", edits, str(number), rng.choice("ab"))
        assert ok, lengths
        found += [pair for pair in lengths if pair[0] != pair[1]]
        await asyncio.sleep(rng.choice([0.02, 0.02, 0.5]))
    return found


@pytest.mark.seeds(quick=[1], soak=range(2, 50))
def test_the_length_is_the_number_of_items(seed):
    assert run(differences, seed) == []


def test_a_length_that_ignores_unswept_deletions_is_caught(catch, bug_patch):
    bug_patch.setattr(store, "_maybe_covered", lambda *_: set())
    catch(1, lambda seed: run(differences, seed))


def test_the_length_reads_no_archived_item_and_a_copy_reads_each_once(monkeypatch):
    async def scenario():
        lab = Lab(make_agent(), "a", SETTINGS)
        await lab.form()
        for key, edits in enumerate([[("append", 5)], [("clear", 0), ("append", 150)], [("trim", 100)]]):
            await lab.outcome("edit", edits, str(key))
            await asyncio.sleep(5)
        assert not lab.engine("a").ledger.state.place_states
        read = []
        join_row = store._join_row
        monkeypatch.setattr(store, "_join_row", lambda recent, row: read.append(row) or join_row(recent, row))
        assert (await lab.outcome("read", False, "len"), len(read)) == ((True, 100), 0)
        assert (await lab.outcome("read", True, "list"), len(read)) == ((True, 100), 100)

    run(scenario)


@pytest.mark.parametrize("records_items", [False, True])
def test_a_rerun_gets_the_length_that_it_had_before_its_wait(records_items, monkeypatch):
    """Releases up to 0.4.0 recorded the items in place of their number."""

    async def scenario():
        lab = Lab(make_agent(), "a", SETTINGS)
        await lab.form()
        await lab.outcome("edit", [("append", 3)], "before")
        with monkeypatch.context() as patch:
            if records_items:
                patch.setattr(Transaction, "_counts_by_reading", lambda self, name: True)
            lab.put("ask")
            await asyncio.sleep(5)
        await lab.outcome("edit", [("append", 2)], "during")
        lab.signal("a", "ask/k", "go", True)
        assert await lab.outcome("ask") == (True, "went on")
        assert not any(step.name == "item 3" for step in lab.engine("a").ledger.view_of("ask/k").steps_of("ask/k"))

    run(scenario)
