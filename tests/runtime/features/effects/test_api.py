"""One effect: intent, gate, publish, receipt; what is sent again, what is asked, what is skipped."""

from __future__ import annotations

import asyncio
import math
from dataclasses import replace
from itertools import chain, repeat
from typing import Any

import pytest
from tests.agents import new_agent
from tests.runtime.features.effects.attempts import EFFECT, attempt, taken_over
from tests.runtime.features.effects.room import Room, make_lab
from tests.runtime.harness import Lab, run, turns

from actonce.core.errors import ConfigError, SinkRefused, SinkUnknown
from actonce.core.ownership import owner
from actonce.core.settings import LAN
from actonce.engine.context import Context
from actonce.facade.status.states import was_doubt
from actonce_crdt import Json, State


def test_receipts_come_back_in_order_with_keys_by_position() -> None:
    room = Room({"id": 1}, [2], None)
    ok, result, lab = run(attempt, room, ["one", ["mine", "two"], "three"])
    assert (ok, result) == (True, [{"id": 1}, [2], None])
    assert room.sent == [("post/k/#1", "one", 1000), ("post/k/mine", "two", 1000), ("post/k/#2", "three", 1000)]
    effect = lab.engine("a").ledger.state.effects[EFFECT]
    assert effect.intent is not None
    assert effect.receipt is not None
    assert effect.doubt is None


@pytest.mark.parametrize("names", ["a", "ab", "abc"])
def test_nothing_leaves_before_the_intent_is_on_disk_and_with_every_member(names: str) -> None:
    async def scenario() -> None:
        room = Room()
        lab = make_lab(room, names)
        await lab.form()
        seen: list[bool] = []

        def watch() -> None:
            seen.extend(EFFECT in engine.ledger.state.effects for engine in lab.live())
            [ours] = [engine for engine in lab.live() if engine.executor.running]
            seen.append(ours.ledger.durable_clock == ours.ledger.next_clock)

        room.watch = watch
        lab.put("post", ["x"])
        await lab.sure(lambda: bool(room.sent))
        assert seen == [True] * (len(names) + 1)

    run(scenario)


def test_a_refusal_is_tried_again_as_the_sink_asked_and_is_no_doubt() -> None:
    room = Room(SinkRefused("busy", retry_after_s=7.0), "done")
    ok, result, lab = run(attempt, room, ["x"])
    assert (ok, result) == (True, ["done"])
    assert len(room.sent) == 2
    assert not was_doubt(lab.engine("a").ledger.state.effects[EFFECT])


def test_a_refusal_costs_no_look_at_all_that_its_task_ever_did(monkeypatch: pytest.MonkeyPatch) -> None:
    """A mailing has thousands of posts, and its provider refuses many of them for a moment."""
    monkeypatch.delattr(State, "history")
    ok, result, _ = run(attempt, Room(SinkRefused("busy"), "done"), ["x"])
    assert (ok, result) == (True, ["done"])


def test_a_refusal_for_good_fails_the_attempt() -> None:
    room = Room(SinkRefused("no such room", permanent=True))
    ok, error, _ = run(attempt, room, ["x"])
    assert (ok, error) == (False, f"EffectFailed: room refused effect '{EFFECT}': no such room")
    assert len(room.sent) == 1


def test_attempts_at_one_effect_are_bounded() -> None:
    room = Room(*[SinkRefused("busy")] * 99)
    ok, error, _ = run(attempt, room, ["x"])
    assert (ok, error) == (False, f"EffectFailed: effect '{EFFECT}' failed {LAN.effect_attempts_max} times: busy")
    assert len(room.sent) == LAN.effect_attempts_max


def test_an_unknown_end_is_sent_again_while_the_sink_refuses_repeated_keys() -> None:
    room = Room(SinkUnknown("lost"), "done")
    room.dedupe_window_s = math.inf
    ok, result, lab = run(attempt, room, ["x"])
    assert (ok, result) == (True, ["done"])
    assert [key for key, _, _ in room.sent] == [EFFECT, EFFECT]
    doubt = lab.engine("a").ledger.state.effects[EFFECT].doubt
    assert doubt is not None
    assert doubt.settled == "resent"


@pytest.mark.parametrize("window_s", [0.0, 1.0, math.inf])
def test_an_unknown_end_is_otherwise_given_up_and_listed(window_s: float) -> None:
    async def scenario() -> None:
        room = Room(SinkUnknown("lost"))
        room.dedupe_window_s = window_s
        ok, result, lab = await attempt(room, ["x", "y"], on_doubt="skip")
        assert (ok, result) == (True, [None, "ok"])
        assert [body for _, body, _ in room.sent] == ["x", "y"]
        doubt = lab.engine("a").ledger.state.effects[EFFECT].doubt
        assert doubt is not None
        assert doubt.settled == "skipped"

    run(scenario)


@pytest.mark.parametrize("window_s", [0.0, 60.0])
def test_an_intent_from_the_future_is_never_sent_again(window_s: float) -> None:
    """Its replica's clock was an hour ahead, so nobody knows how long ago that was."""

    async def scenario() -> None:
        room = Room(SinkUnknown("lost"))
        room.dedupe_window_s = window_s
        lab = make_lab(room)
        await lab.form()
        lab.skew("a", 3600.0)
        room.watch = lambda: lab.skew("a", 0.0)
        lab.put("post", ["x"])
        await lab.lapse(10)
        assert [body for _, body, _ in room.sent] == ["x"]
        doubt = lab.engine("a").ledger.state.effects[EFFECT].doubt
        assert doubt is not None
        assert doubt.settled == "open"

    run(scenario)


def test_no_intent_is_written_while_contact_is_stale() -> None:
    """Whoever has taken the task over meanwhile would find it, and have a doubt where there is none."""

    async def scenario() -> None:
        room, agent, go = Room(), new_agent("kevin"), asyncio.Event()
        agent.sink("room", room)

        @agent.task("waits")
        async def waits(ctx: Context, payload: Any) -> None:
            await go.wait()
            await ctx.post("room", payload)

        lab = Lab(agent, "ab")
        engine = await lab.form()
        key = next(f"k{n}" for n in range(100) if owner(f"waits/k{n}", [e.me for e in lab.live()], bool) == engine.me)
        lab.put("waits", "x", key)
        await lab.sure(lambda: bool(engine.executor.running))
        lab.network.cut({"a"}, {"b"})
        await lab.sure(lambda: engine.membership.act_until() < engine.world.now())
        go.set()
        await turns(100)
        assert not engine.ledger.state.effects
        lab.network.heal()
        await lab.sure(lambda: not engine.claims.open)
        [effect] = engine.ledger.state.effects.values()
        assert (len(room.sent), effect.doubt) == (1, None)

    run(scenario)


def test_a_sink_that_can_be_asked_is_asked() -> None:
    room = Room(SinkUnknown("lost"), known={"id": 5})
    room.can_lookup = True
    ok, result, lab = run(attempt, room, ["x"])
    assert (ok, result) == (True, [{"id": 5}])
    assert len(room.sent) == 1
    doubt = lab.engine("a").ledger.state.effects[EFFECT].doubt
    assert doubt is not None
    assert doubt.settled == "found"


def test_absent_counts_only_when_nothing_can_still_arrive() -> None:
    room = Room(SinkUnknown("lost"))
    room.can_lookup = True
    ok, _, _ = run(attempt, room, ["x"])
    assert ok
    assert len(room.sent) == 2
    first, second, _ = room.asked  # the third tests the lookup with the resend
    assert second - first >= room.publish_timeout_s * 0.999


def test_a_key_is_repeated_only_when_nothing_with_it_can_still_be_under_way() -> None:
    """Until it has done what came with a key, many a service does not refuse it."""
    room, sent_at = Room(SinkUnknown("lost"), "done"), list[float]()
    room.dedupe_window_s = math.inf
    room.watch = lambda: sent_at.append(asyncio.get_running_loop().time())
    assert run(attempt, room, ["x"])[:2] == (True, ["done"])
    first, second = sent_at
    assert second - first >= room.publish_timeout_s * 0.999


def test_the_next_attempt_replays_what_was_done() -> None:
    room = Room("first", SinkRefused("no", permanent=True))
    ok, result, _ = run(lambda: attempt(room, ["x", "y"], retries=1))
    assert (ok, result) == (True, ["first", "ok"])
    assert [body for _, body, _ in room.sent] == ["x", "y", "y"]


def test_a_survivor_sends_the_recorded_body() -> None:
    async def scenario() -> None:
        room = Room()
        room.dedupe_window_s = math.inf
        lab = await taken_over(room, "recorded", receipt=False)
        assert await lab.outcome("post", ["computed anew"]) == (True, ["ok"])
        assert room.sent == [(EFFECT, "recorded", 3001)]

    run(scenario)


def test_a_survivor_with_a_short_timeout_waits_until_nothing_can_still_arrive() -> None:
    async def scenario() -> None:
        room = Room()
        room.can_lookup = True
        lab = await taken_over(room, "recorded", receipt=False)
        tasks = lab.engine("a").agent.tasks
        tasks["post"] = replace(tasks["post"], timeout_s=room.publish_timeout_s / 2)
        assert await lab.outcome("post", ["computed anew"]) == (True, ["ok"])
        assert (len(room.asked), len(room.sent)) == (3, 1)  # the third tests the lookup with the resend

    run(scenario)


def test_a_survivor_replays_the_receipt() -> None:
    async def scenario() -> None:
        room = Room()
        lab = await taken_over(room, "recorded", receipt=True)
        assert await lab.outcome("post", ["computed anew"]) == (True, ["theirs"])
        assert room.sent == []

    run(scenario)


def test_out_of_contact_an_effect_waits_at_the_gate() -> None:
    async def scenario() -> None:
        room = Room()
        room.hold = asyncio.Event()
        lab = make_lab(room, "ab")
        await lab.form()
        lab.put("post", ["x"])
        await lab.sure(lambda: all(EFFECT in engine.ledger.state.effects for engine in lab.live()))
        lab.network.cut({"a"}, {"b"})
        await lab.until(lambda: False, LAN.contact_window_s + LAN.tick_s)
        lab.network.heal()
        asyncio.get_running_loop().call_soon(room.hold.set)
        await lab.sure(lambda: bool(room.sent))
        await lab.sure(lambda: all(not engine.claims.open for engine in lab.live()))
        assert len(room.sent) == 1

    run(scenario)


@pytest.mark.parametrize(
    ("what", "error"), [("sink", ConfigError.__name__), ("body", "PayloadInvalid"), ("key", "PayloadInvalid")]
)
def test_a_wrong_call_is_the_handlers_error(what: str, error: str) -> None:
    async def scenario() -> None:
        lab = make_lab(Room())
        await lab.form()
        assert await lab.outcome("wrong", what) == (True, error)

    run(scenario)


def test_posts_at_once_are_two_effects_unless_they_share_a_key() -> None:
    async def scenario() -> None:
        lab = make_lab(Room())
        await lab.form()
        assert await lab.outcome("both", [None, None]) == (True, ["str", "str"])
        assert await lab.outcome("both", ["x", "y"], key="2") == (True, ["str", "str"])
        assert await lab.outcome("both", ["x", "x"], key="3") == (True, ["str", "KeyReused"])

    run(scenario)


def test_an_effect_of_another_task_is_not_taken_for_ours() -> None:
    async def scenario() -> None:
        room = Room()
        lab = make_lab(room)
        await lab.form()
        assert await lab.outcome("post", [["b/c", "one"]], key="a") == (True, ["ok"])
        ok, error = await lab.outcome("post", [["c", "two"]], key="a/b")
        says = "KeyReused: effect 'post/a/b/c' is one of task 'post/a': leave slashes out of the keys of posts"
        assert (ok, error) == (False, says)

    run(scenario)


def test_what_one_sink_may_have_is_not_sent_to_another() -> None:
    async def scenario() -> None:
        one, other = Room(*[SinkUnknown("lost")] * 5), Room()
        one.dedupe_window_s, other.can_lookup = math.inf, True
        agent, sinks = new_agent("kevin"), chain(["one"], repeat("other"))
        agent.sink("one", one)
        agent.sink("other", other)

        @agent.task("post", retries=1)
        async def post(ctx: Context, payload: Json) -> Any:
            with ctx.may_differ():
                return await ctx.post(next(sinks), payload, key="mine")

        lab = Lab(agent)
        await lab.form()
        ok, error = await lab.outcome("post", "x")
        assert not ok
        assert error.startswith("KeyReused: effect 'post/k/mine' was meant for sink 'one', which may have it")
        assert (len(one.sent), other.sent) == (1, [])

    run(scenario)
