"""A scan joins the items in the document with their archive rows, which it looks for a page at a time."""

import asyncio

import pytest
from tests.agents import new_agent

from actonce.features.memory.store import PAGE_PLACES
from actonce.model.writes import Put
from actonce.sim.cluster import Cluster, simulate
from actonce.storage.archive import Archive
from actonce_crdt import MemoryWrite, pack_value, place, unpack_value

ITEMS = 2 * PAGE_PLACES + 1
REMOVED = (0, PAGE_PLACES, ITEMS - 1)


def check_removals_in_the_archive(*, on_disk):
    """A peer's rows may bring the removal of an item that is still in our document."""

    async def scenario():
        cluster = Cluster(0, "a", lambda world, feed: new_agent("lists"))
        engine = cluster.start("a", new=True)
        await asyncio.sleep(3)
        memory = engine.memory
        memory.write([Put(shape="l", name="items", member="", value=pack_value(n)) for n in range(ITEMS)], "")
        items = list(memory.store.scan("l", "items"))
        for number in REMOVED:
            member, state = items[number]
            key = place("l", "items", member)
            removal = MemoryWrite(key, engine.ledger.stamp(), "peer", b"", state.context(), 0, "")
            engine.ledger.residency.memory.extend(key, [removal])
        if on_disk:
            engine.ledger.archive.commit()
            await asyncio.sleep(0.1)
        assert engine.ledger.archive.has_uncommitted != on_disk
        assert len(engine.ledger.state.places("l", "items")) == ITEMS

        def read(reverse):
            states = memory.store.scan("l", "items", reverse=reverse)
            return [unpack_value(write.value) for _, state in states for write in state.values(0)]

        left = [number for number in range(ITEMS) if number not in REMOVED]
        assert (read(False), read(True)) == (left, left[::-1]), "a removed item is back"

    simulate(scenario)


@pytest.mark.parametrize("on_disk", [False, True])
def test_a_removal_that_only_the_archive_has_hides_its_item(on_disk):
    check_removals_in_the_archive(on_disk=on_disk)


def test_a_planted_scan_that_finds_no_rows_brings_removed_items_back(bug_patch):
    bug_patch.setattr(Archive, "lacking", lambda self, keys: set(keys))
    with pytest.raises(AssertionError, match="a removed item is back"):
        check_removals_in_the_archive(on_disk=True)
