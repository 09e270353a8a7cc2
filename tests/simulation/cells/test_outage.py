"""A cell that is down, silent or on other code holds up only its own conversations."""

from dataclasses import replace

import anyio
import pytest
from tests.runtime.harness import dice
from tests.simulation.cells.chatting import MOVING, STAYING, people
from tests.simulation.cells.outage import AWAY, HERE, run

from actonce.core.settings import LAN
from actonce.features.cells import errands
from actonce.model.errands import ERRAND

sources = pytest.mark.parametrize("source", ["listener", "poll"])


def outage(seed, source, *, seconds):
    """Home's replicas are killed in turn, also during the handover, and home is split meanwhile."""
    rng = dice(seed, "outage")
    away = MOVING[:3]
    here = [*people(1, range(40)), *people(1, range(80, 120))]

    async def scenario(shop):
        async def talk():
            for person in (*away, *here):
                shop.say(person)
            task = shop.say(here[0], waits=True)
            await shop.home.sure(lambda: shop.home.live()[0].ledger.task(task).waiting, 15)
            approval = {"task": task, "name": "approval", "value": True}
            name = shop.home.live()[0].me.name
            assert (await shop.http(name, f"POST /signal?conversation=chat/{here[0]}", approval)).status == 202
            await shop.answered(*here, within_s=10)

        if seed % 2:
            shop.stop_two()
        else:
            shop.silent |= {"d"}
        end = anyio.current_time() + seconds
        await talk()
        await shop.add("three", "g")
        await shop.split("home", "three")
        while anyio.current_time() < end:
            await talk()
            shop.home.restart(rng.choice("ab"))
            await anyio.sleep(seconds / 4)
        assert not any(map(shop.answers, away))
        if seed % 2:
            shop.start_two()
        shop.silent.clear()
        for _ in range(12):
            shop.say(rng.choice(away))
            await anyio.sleep(0.3)
            if shop.answers(away[0]) and rng.random() < 0.1:
                shop.home.restart(rng.choice("ab"))
        await shop.answered(*away, *here)
        await shop.home.sure(lambda: not shop.errands())
        listed = (await shop.http("a", "GET /conversations")).json
        assert {row["conversation"] for row in listed} == {f"chat/{one}" for one in shop.said}

    run(scenario, "ab", source=source, seed=seed)


@pytest.mark.seeds(slow=[1], soak=range(2, 30))
@pytest.mark.draws_modes
def test_the_others_go_on_for_five_minutes_and_the_missed_messages_come_once_and_in_order(seed):
    outage(seed, "poll", seconds=300)


@pytest.mark.seeds(slow=[2], soak=range(3, 30))
def test_the_same_holds_for_a_listener_on_every_replica(seed):
    outage(seed, "listener", seconds=10)


@pytest.mark.slow
def test_a_message_that_overtakes_the_stored_ones_is_caught(bug_patch):
    bug_patch.setattr(errands, "_has_stored", lambda services, label, reply: reply(False))

    async def scenario(shop):
        shop.stop_two()
        for _ in range(20):
            shop.say(AWAY)
        await shop.stored()
        shop.start_two()
        await shop.home.sure(lambda: shop.errands() < 20)
        shop.say(AWAY)
        await shop.answered(AWAY)

    with pytest.raises(AssertionError, match="wrong answers"):
        run(scenario, "ab")


def test_nothing_is_stored_while_the_cell_is_up_even_if_one_replica_is_silent():
    async def scenario(shop):
        for name in "de":
            task = shop.say(HERE, waits=True)
            await shop.stored()
            shop.silent = {name}
            approval = {"task": task, "name": "approval", "value": True}
            assert (await shop.http("a", "POST /signal", approval)).status == 202
            shop.say(AWAY)
            await shop.answered(HERE, AWAY)
        assert shop.holders(f"text {AWAY}") == ["d", "e"]

    run(scenario, "a", "de")


def test_sources_wait_when_the_store_is_full_and_status_says_so(monkeypatch):
    monkeypatch.setattr(errands, "STORED_MAX", 3)

    async def scenario(shop):
        shop.stop_two()
        for _ in range(5):
            shop.say(AWAY)
        await anyio.sleep(5)
        assert (shop.acknowledged, shop.errands()) == (3, 3)
        [warning] = (await shop.http("a", "GET /status")).json["degraded"]
        assert "messages for cell 'two' are stored here. There is no room" in warning
        shop.start_two()
        await shop.answered(AWAY)

    run(scenario, source="listener")


def test_an_operator_can_give_a_stored_message_up():
    async def scenario(shop):
        shop.stop_two()
        shop.say(AWAY)
        await shop.stored()
        [errand] = (await shop.http("a", f"GET /tasks?kind={ERRAND}")).json
        shop.say(AWAY)
        await shop.stored()
        assert (await shop.http("a", f"POST /cancel/{errand['task']}")).status in (200, 202)
        del shop.said[AWAY][0]
        shop.start_two()
        await shop.answered(AWAY)

    run(scenario)


def test_a_caller_cannot_submit_an_errand():
    async def scenario(shop):
        answer = await shop.http("a", "POST /submit", {"kind": ERRAND, "payload": None})
        assert "no handler for" in answer.json["error"]

    run(scenario)


def test_handlers_that_wait_for_the_cell_hold_no_worker_slots():
    async def scenario(shop):
        shop.stop_two()
        shop.say(HERE, child=["refund", 1])
        await anyio.sleep(1)
        shop.say(STAYING[1])
        await shop.answered(STAYING[1], within_s=5)
        shop.start_two()
        await shop.answered(HERE)

    run(scenario, settings=replace(LAN, slots=1))


@sources
def test_what_the_other_cells_code_does_not_know_waits_for_its_deploy(source):
    async def scenario(shop):
        await shop.deploy_two(is_outdated=True)
        shop.put("refund", 1)
        shop.put("order", {"count": "two"})
        shop.put("order", {"count": 3})
        shop.say(HERE, child=["refund", 4])
        shop.say(STAYING[1], child=["order", {"count": "five"}])
        shop.say(AWAY)
        await shop.answered(AWAY, within_s=2)
        await anyio.sleep(20)
        assert (await shop.http("d", "GET /dead")).json == (await shop.http("a", "GET /dead")).json == []
        await shop.deploy_two(is_outdated=False)
        await shop.answered(HERE, STAYING[1])
        await shop.home.sure(lambda: len(shop.posts) == 8)
        assert sorted(shop.answers("refund")) == [1, 4]
        assert [one for one in shop.answers("order") if one != "five"] == ["two", 3]

    run(scenario, source=source)


def test_a_payload_that_fits_neither_cell_is_still_a_dead_letter():
    async def scenario(shop):
        await shop.deploy_two(is_outdated=True)
        shop.items += [(f"bad{number}", {"count": None}, "order") for number in range(6)]
        await shop.stored()
        await anyio.sleep(2)
        assert not shop.errands()
        assert any(row["task"].startswith("order/bad") for row in (await shop.http("d", "GET /dead")).json)

    run(scenario)


@pytest.mark.parametrize("returns", ["after a restart", "after a partition"])
def test_a_cell_that_missed_a_revocation_refuses_the_token_and_those_that_it_minted(returns):
    async def scenario(shop):
        scoped = (await shop.http("a", "POST /tokens", {"scopes": ["chat"]})).json
        tokens = [scoped["token"]]
        for route, whose in (("conversation", AWAY), *(("user", f"u{number}") for number in range(4))):
            minted = await shop.http("a", f"POST /{route}-tokens", {"kind": "chat", route: whose}, scoped["token"])
            tokens.append(minted.json["token"])

        async def statuses():
            line = f"GET /chat/chat/{AWAY}/messages"
            return {(await shop.http("d", line, token=token)).status == 401 for token in tokens}

        await anyio.sleep(2)
        assert await statuses() == {False}
        if returns == "after a restart":
            shop.stop_two()
        else:
            shop.unreachable = {"d"}
        assert (await shop.http("a", f"DELETE /tokens/{scoped['id']}")).status == 503
        assert (await shop.http("a", f"DELETE /conversation-tokens/chat/{AWAY}")).status == 503
        if returns == "after a restart":
            shop.home.restart("a")
            shop.start_two()
        await anyio.sleep(1)
        shop.unreachable.clear()
        await anyio.sleep(6)
        assert await statuses() == {True}

    run(scenario)
