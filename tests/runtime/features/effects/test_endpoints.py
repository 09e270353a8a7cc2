"""Breakers, endpoints, failover: what is left alone and for how long, and where an effect may go next. Virtual time."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable
from typing import Any

import anyio
import pytest
from tests.runtime.features.effects.attempts import EFFECT
from tests.runtime.features.effects.room import Room, effect_of, make_lab
from tests.runtime.harness import run
from tests.runtime.sinks.endpoints import opened

from actonce.core.breaker import BACKOFF_S, BACKOFF_S_MAX, FAILURES_MAX, SHY_S, Breaker
from actonce.core.errors import ConfigError, GateClosed, SinkError, SinkRefused, SinkUnknown
from actonce.features.effects.endpoints import EndpointPool, EndpointPools, Failover, endpoint_pool
from actonce.sim.cluster import simulate
from actonce_crdt import Json

BUSY = SinkRefused("busy")
LOST = SinkUnknown("lost")
NEVER = SinkRefused("never", permanent=True)


async def send(line: EndpointPool, key: str = "k") -> str:
    """What came of it: the receipt, or the name of the error."""
    try:
        return str(await line.publish("x", key, 1, opened))
    except (SinkError, GateClosed) as error:
        return type(error).__name__


def test_a_breaker_opens_after_failures_in_a_row_and_rests_longer_each_time() -> None:
    breaker = Breaker()
    for _ in range(FAILURES_MAX - 1):
        breaker.failed(0.0, "busy")
    assert breaker.wait_s(0.0) == 0.0
    breaker.succeeded()
    for _ in range(FAILURES_MAX):
        breaker.failed(10.0, "busy")
    now, rests = 10.0, []
    for _ in range(8):
        rests.append(breaker.wait_s(now))
        now += rests[-1]
        assert breaker.wait_s(now) == 0.0
        breaker.enter()
        assert breaker.wait_s(now) == math.inf, "one probe at a time"
        breaker.failed(now, "busy")
    assert rests == [BACKOFF_S * 2.0**n for n in range(5)] + [BACKOFF_S_MAX] * 3
    breaker.succeeded()
    assert breaker.wait_s(now) == 0.0


def test_requests_that_fail_together_are_one_reason_to_rest() -> None:
    breaker = Breaker()
    for _ in range(2 * FAILURES_MAX):
        breaker.failed(0.0, "busy")
    assert breaker.wait_s(0.0) == BACKOFF_S
    breaker.failed(0.5, "busy", 5.0)
    assert breaker.wait_s(0.5) == 5.0


def test_a_breaker_rests_as_long_as_it_was_asked_to_and_a_probe_without_an_end_counts_as_none() -> None:
    breaker = Breaker()
    for _ in range(FAILURES_MAX):
        breaker.failed(0.0, "busy", 100.0)
    assert breaker.wait_s(0.0) == 100.0
    breaker.enter()
    breaker.left()
    assert breaker.wait_s(100.0) == 0.0


def test_what_waits_at_an_open_breaker_goes_on_one_by_one_until_a_probe_succeeds() -> None:
    async def scenario() -> tuple[list[str], float, int]:
        room = Room(*[BUSY] * (FAILURES_MAX + 2))
        line = endpoint_pool(room)
        for _ in range(FAILURES_MAX):
            await send(line)
        begun = anyio.current_time()
        ends = await asyncio.gather(*(send(line, f"k{n}") for n in range(6)))
        return sorted(ends), anyio.current_time() - begun, len(room.sent)

    ends, took_s, sent = simulate(scenario)
    assert ends == ["SinkRefused"] * 2 + ["ok"] * 4
    assert (took_s, sent) == (BACKOFF_S * (1 + 2 + 4), FAILURES_MAX + 6)


def test_a_closed_gate_and_a_refusal_for_good_say_nothing_bad_about_the_sink() -> None:
    async def scenario() -> None:
        def closed() -> None:
            raise GateClosed("superseded")

        room = Room(*[NEVER] * (2 * FAILURES_MAX))
        line = endpoint_pool(room)
        for _ in range(2 * FAILURES_MAX):
            with pytest.raises(GateClosed):
                await line.publish("x", "k", 1, closed)
            assert await send(line) == "SinkRefused"
        assert line.endpoints[0].breaker == Breaker()

    simulate(scenario)


def test_what_one_endpoint_refuses_for_the_moment_the_next_one_gets() -> None:
    async def scenario() -> list[int]:
        first, second = Room(BUSY, NEVER), Room()
        line = endpoint_pool(Failover(first, second))
        ends = [await send(line) for _ in range(2)]
        with anyio.move_on_after(1.1 * SHY_S):
            await anyio.sleep_forever()
        ends.append(await send(line))
        assert ends == ["ok", "ok", "SinkRefused"], "for good is for good; and the first is preferred again"
        return [len(first.sent), len(second.sent)]

    assert simulate(scenario) == [2, 2]


def test_what_may_have_been_done_goes_to_no_other_endpoint_by_itself() -> None:
    async def scenario() -> list[int]:
        first, second = Room(LOST), Room()
        line = endpoint_pool(Failover(first, second))
        assert await send(line) == "SinkUnknown"
        return [len(first.sent), len(second.sent)]

    assert simulate(scenario) == [1, 0]


def test_an_error_that_is_none_of_the_contract_may_have_come_after_the_act() -> None:
    async def scenario() -> str:
        return await send(endpoint_pool(Room(ValueError("odd"))))

    assert simulate(scenario) == "SinkUnknown"


class Wordless(Exception):
    def __str__(self) -> str:
        raise AttributeError("no such message")


def test_a_probe_ends_also_with_an_error_that_has_no_message() -> None:
    async def scenario() -> list[str]:
        line = endpoint_pool(Room(*[BUSY] * FAILURES_MAX, Wordless()))
        return [await send(line) for _ in range(FAILURES_MAX + 2)]

    assert simulate(scenario)[-2:] == ["SinkUnknown", "ok"]


def known(receipt: Json | None) -> Room:
    room = Room(known=receipt)
    room.can_lookup, room.dedupe_window_s = True, 60.0
    return room


class Deaf(Room):
    """Cannot be asked at the moment."""

    can_lookup = True
    dedupe_window_s = 10.0

    async def lookup(self, key: str) -> Json | None:
        raise SinkUnknown("no answer")


@pytest.mark.parametrize(
    ("sinks", "one_store", "found"),
    [
        ([known(None), known({"id": 1})], False, {"id": 1}),
        ([known(None), known(None)], False, None),
        ([known(None), Deaf()], False, "SinkUnknown"),
        ([Deaf(), known(None)], False, "SinkUnknown"),
        ([Deaf(), known(None)], True, None),
        ([Room(), known({"id": 1})], True, {"id": 1}),
    ],
)
def test_absent_is_said_by_all_or_by_one_of_one_store(sinks: list[Room], one_store: bool, found: Any) -> None:
    async def scenario() -> Any:
        sink = Failover(*sinks, one_store=one_store)
        assert sink.can_lookup
        try:
            return await sink.lookup("k")
        except SinkUnknown:
            return "SinkUnknown"

    assert simulate(scenario) == found


def test_what_several_endpoints_promise_together() -> None:
    unasked, asked = Room(), known(None)
    both = Failover(unasked, asked)
    assert (both.can_lookup, both.dedupe_window_s, both.publish_timeout_s) == (False, 0.0, 1.0)
    store = Failover(known(None), Deaf(), one_store=True)
    assert (store.can_lookup, store.dedupe_window_s) == (True, 10.0)
    assert Failover(known(None)).dedupe_window_s == 60.0
    with pytest.raises(ConfigError):
        Failover()


def test_a_doubt_at_one_endpoint_is_sent_to_the_next_if_they_share_a_store() -> None:
    """The service refuses repeated keys whichever door they come through."""

    async def scenario(one_store: bool) -> tuple[int, int, str]:
        doors = Room(LOST), Room()
        for door in doors:
            door.dedupe_window_s = math.inf
        lab = make_lab(doors[0])
        engine = await lab.form()
        engine.agent.sinks["room"] = Failover(*doors, one_store=one_store)
        lab.put("post", ["x"])
        await lab.lapse(10)
        doubt = engine.ledger.state.effects[EFFECT].doubt
        assert doubt is not None
        return len(doors[0].sent), len(doors[1].sent), doubt.settled

    assert run(scenario, True) == (1, 1, "resent")
    assert run(scenario, False) == (1, 0, "open")


def test_lines_are_not_shared_and_say_what_rests() -> None:
    async def scenario() -> None:
        room, one, other = Room(*[BUSY] * 9), EndpointPools(), EndpointPools()
        for _ in range(FAILURES_MAX):
            await send(one.to("room", room))
        assert one.to("room", room) is one.to("room", room)
        [warning] = one.backing_off()
        assert warning.startswith("sink room (Room) is backing off after 5 failures in a row: busy. Posts wait")
        assert other.to("room", room).endpoints[0].breaker == Breaker()
        assert other.backing_off() == []

    simulate(scenario)


def test_who_refuses_every_effect_for_good_is_named_until_it_takes_one() -> None:
    """As where the token of one replica was revoked. One effect that is tried again and again is no sign of that."""

    async def scenario() -> None:
        lines, room = EndpointPools(), Room(*[NEVER] * (2 * FAILURES_MAX - 1))
        line = lines.to("room", room)
        for _ in range(FAILURES_MAX):
            await send(line)
        assert lines.rejecting() == []
        for number in range(1, FAILURES_MAX):
            await send(line, f"k{number}")
        [fact] = lines.rejecting()
        assert fact.startswith("sink room (Room) permanently refuses every post of this replica: never. ")
        assert await send(line) == "ok"
        assert lines.rejecting() == []

    simulate(scenario)


class Resting(Room):
    """Loses the first effect, and then asks to be left alone for longer than it keeps keys."""

    dedupe_window_s = 60.0

    async def publish(self, body: Json, key: str, fence: int, gate: Callable[[], None]) -> Json:
        if effect_of(key) != EFFECT and asyncio.get_running_loop().time() < 10.0:
            gate()
            raise SinkRefused("busy", 200.0)
        return await super().publish(body, key, fence, gate)


def test_what_waited_for_an_endpoint_until_its_key_was_forgotten_is_not_sent_again() -> None:
    async def scenario() -> None:
        room = Resting(LOST)
        lab = make_lab(room)
        engine = await lab.form()
        lab.put("post", ["x"])
        await lab.sure(lambda: bool(room.sent))
        for number in range(FAILURES_MAX):
            lab.put("post", ["y"], f"other{number}")
        await lab.lapse(300.0)
        assert list(engine.claims.open) == ["post/k"]
        assert [key for key, _, _ in room.sent].count(EFFECT) == 1
        doubt = engine.ledger.state.effects[EFFECT].doubt
        assert doubt is not None
        assert doubt.settled == "open"

    run(scenario)
