"""An erasure reaches what other cells hold of its conversation, and is pending until then."""

import anyio
import pytest
from tests.simulation.cells.chatting import people
from tests.simulation.cells.outage import AWAY, HERE, run

from actonce.features.cells import copies

SECRET = f"text {AWAY} 0;"


def erases_a_gathered_result(parent, *, splits=False):
    async def scenario(shop):
        task = shop.say(AWAY)
        await shop.answered(AWAY)
        shop.say(parent, gathers=task, waits=True)
        await anyio.sleep(2)
        assert shop.holders(SECRET) == ["a", "d"]
        if splits:
            await shop.add("three", "g")
            await shop.split("home", "three")
        assert (await shop.http("a", "POST /control", {"mode": "pause"})).status == 200
        shop.unreachable = {"a", "g"}
        assert (await shop.http("d", f"POST /erasures/chat/{AWAY}")).status == 200
        await anyio.sleep(10)
        assert (await shop.http("d", f"GET /erasures/chat/{AWAY}")).json["pending"] == ["copies in all cells"]
        shop.two.restart("d")
        shop.unreachable.clear()
        await anyio.sleep(1)
        await shop.erased("d", AWAY)
        assert shop.holders(SECRET) == [], "a copy is left"

    run(scenario)


def test_a_gathered_result_is_erased():
    erases_a_gathered_result(HERE)


@pytest.mark.slow
def test_it_is_erased_after_it_has_moved_with_the_gathering_task():
    erases_a_gathered_result(people(1, range(80, 120))[0], splits=True)


@pytest.mark.slow
def test_an_erasure_that_passes_the_copies_by_is_caught(bug_patch):
    bug_patch.setattr(copies, "_is_used", lambda services, name: False)
    with pytest.raises(AssertionError, match="a copy is left"):
        erases_a_gathered_result(HERE)


def test_a_stored_message_is_erased_and_never_runs():
    async def scenario(shop):
        shop.unreachable = {"d"}
        shop.say(AWAY)
        await shop.stored()
        assert shop.holders(SECRET) == ["a"]
        erased = []
        shop.engine("d").erasures.erase(f"chat/{AWAY}", erased.append, limit_s=10)
        await shop.two.sure(lambda: erased)
        shop.say(AWAY)
        await shop.stored()
        shop.unreachable.clear()
        await shop.erased("d", AWAY)
        assert shop.holders(SECRET) == []
        assert shop.answers(AWAY) == shop.said[AWAY][1:]

    run(scenario)


def test_a_turn_that_erases_spares_the_stored_messages_behind_it():
    async def scenario(shop):
        shop.stop_two()
        shop.say(AWAY, forgets=True)
        for _ in range(12):
            shop.say(AWAY)
        await shop.stored()
        shop.start_two()
        await shop.answered(AWAY)
        await shop.erased("d", AWAY)
        assert shop.holders(SECRET) == []

    run(scenario)
