"""What may be declared as a quota, and what is refused, with a sentence."""

import re
from datetime import datetime
from itertools import pairwise
from typing import Any
from zoneinfo import ZoneInfo

import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, run

from actonce.core.errors import ConfigError, GateClosed
from actonce.engine.context import Context
from actonce.features.quotas.escrow import Account
from actonce.features.quotas.pool import COOL_KEPT_S, Pool
from actonce.features.quotas.resource_state import WALL_AHEAD_S, ResourceState, SteadyWallClock
from actonce.model.quotas import Resource
from actonce_crdt import Gift, QuotaState


def declare(**quota: Any) -> Any:
    return new_agent("kevin").quota("llm", **quota)


def test_several_limits_at_once() -> None:
    spec = declare(limit=60, per="1m", tokens=90_000, cents=(5_000, "day"), zone="Europe/Zurich", burst=10)
    assert [(one.key, one.limit, one.window_s, one.calendar) for one in spec.resources] == [
        ("llm/cents", 5_000, 90_000.0, "day"),
        ("llm/requests", 60, 60.0, ""),
        ("llm/requests.burst", 10, 10.0, ""),
        ("llm/tokens", 90_000, 60.0, ""),
    ]
    assert spec.amounts({"tokens": 1200}) == (0, 1, 1, 1200)
    assert spec.amounts({"requests": 0, "cents": 3}) == (3, 0, 0, 0)


def test_cool_downs_of_scopes_that_do_not_come_again_are_not_kept() -> None:
    now = 0.0
    pool = Pool(declare(limit=60, per="1m"), 0.0, lambda: now, lambda call: None)
    for number in range(1_000):
        now = float(number)
        pool.pause(f"customer {number}", now + 5.0)
    assert len(pool.cool) < COOL_KEPT_S + 10
    assert not pool.take((1,), "customer 999")
    assert not pool.take((1,), "customer 996")
    assert pool.next_change() == 1_000.0


class Gifts(dict[tuple[str, str], Gift]):
    """Counts how often somebody goes through them."""

    passes = 0

    def items(self) -> Any:
        self.passes += 1
        return super().items()

    def values(self) -> Any:
        self.passes += 1
        return super().values()


def test_what_is_spent_is_counted_as_fast_however_many_replicas_there_ever_were() -> None:
    pool = Pool(declare(cents=(5_000, "day")), 0.0, lambda: 0.0, lambda call: None)
    key, names = "llm/cents", [f"r{number}/journal" for number in range(200)]
    gifts = Gifts({(one, to): Gift(key, 1, "a", one, to, 3, 1) for one, to in pairwise(names)})
    state = QuotaState(gifts)
    account = Account(pool.spec.resources[0], names[0], lambda: state, lambda record: 0, lambda: 0, "a", 0.0, 10.0)
    assert ResourceState(account, pool, 0, 0.5).spent == 199
    assert gifts.passes == 1


def test_a_burst_limit_does_not_hurry_what_comes_back_by_windows() -> None:
    pool = Pool(declare(limit=60, per="1m", burst=1, adaptive=True), 0.0, lambda: 6.0, lambda call: None)
    pool.slow(0.5, 0.0)
    assert pool.factor(6.0) == pytest.approx(0.51)


@pytest.mark.parametrize(
    ("quota", "says"),
    [
        ({"limit": 0}, "whole number from 1"),
        ({"limit": -5}, "whole number from 1"),
        ({"limit": 2.5}, "whole number from 1"),
        ({"limit": True}, "whole number from 1"),
        ({"limit": 2**40 + 1}, "2**40"),
        ({}, "limits nothing"),
        ({"limit": 5, "per": "fortnight"}, "is not a duration"),
        ({"limit": 5, "per": 0}, "is not a duration"),
        ({"limit": 5, "per": "-1m"}, "is not a duration"),
        ({"limit": 5, "per": "day", "zone": "Mars/Base"}, "is no time zone"),
        ({"limit": 5, "burst": 6}, "more than the whole limit"),
        ({"limit": 5, "burst": 0}, "whole number from 1"),
        ({"limit": 5, "per": "day", "burst": 2}, "no limit of requests over a duration"),
        ({"tokens": 5, "burst": 2}, "no limit of requests over a duration"),
        ({"limit": 5, "flight": "never"}, "is not a duration"),
    ],
)
def test_bad_declarations(quota: dict[str, Any], says: str) -> None:
    with pytest.raises(ConfigError, match=re.escape(says)):
        declare(**quota)


def test_names_are_checked() -> None:
    agent = new_agent("kevin")
    agent.quota("llm", 5)
    with pytest.raises(ConfigError, match="declared twice"):
        agent.quota("llm", 6)
    with pytest.raises(ConfigError, match="cannot name a quota"):
        agent.quota("LLM!", 6)


@pytest.mark.parametrize(
    ("asked", "says"),
    [
        ({"words": 3}, "has no unit 'words'; it has: requests, tokens"),
        ({"tokens": 301}, "never has more than 300"),
        ({"tokens": -1}, "whole number from 0"),
        ({"tokens": 1.5}, "whole number from 0"),
    ],
)
def test_bad_estimates(asked: dict[str, Any], says: str) -> None:
    with pytest.raises(ConfigError, match=re.escape(says)):
        declare(limit=5, tokens=300).amounts(asked)


def test_a_window_shorter_than_a_heartbeat_is_refused_with_the_reason() -> None:
    agent = new_agent("kevin")
    agent.quota("llm", 5, "100ms")

    async def scenario() -> None:
        with pytest.raises(ConfigError, match=r"a window of 0.1 s for requests is not longer than a heartbeat"):
            Lab(agent).start("a", new=True)

    run(scenario)


def test_a_handler_that_is_over_gets_no_turn() -> None:
    """A plain one goes on in its thread when its time is up, while the next attempt makes the same calls."""
    agent, contexts = new_agent("kevin"), list[Context]()
    agent.quota("llm", 60)

    @agent.task("ask")
    async def ask(ctx: Context, payload: object) -> None:
        contexts.append(ctx)
        async with ctx.quota("llm"):
            pass

    async def scenario() -> None:
        lab = Lab(agent)
        engine = await lab.form()
        assert await lab.outcome("ask") == (True, None)
        with pytest.raises(GateClosed):
            async with contexts[0].quota("llm"):
                pytest.fail("it may make a call")
        assert engine.quotas.pools["llm"].permit_pools[0].in_use == 0

    run(scenario)


def unix(text: str, zone: str) -> float:
    return datetime.fromisoformat(text).replace(tzinfo=ZoneInfo(zone)).timestamp()


@pytest.mark.parametrize(
    ("calendar", "last", "first"),
    [
        ("day", "2024-03-30T23:59:59", "2024-03-31T00:00:00"),
        ("day", "2024-03-31T23:59:59", "2024-04-01T00:00:00"),  # a day of 23 hours
        ("week", "2024-03-31T23:59:59", "2024-04-01T00:00:00"),  # a Sunday, a Monday
        ("month", "2024-02-29T23:59:59", "2024-03-01T00:00:00"),
        ("month", "2024-12-31T23:59:59", "2025-01-01T00:00:00"),
    ],
)
def test_calendars_turn_at_local_midnight(calendar: str, last: str, first: str) -> None:
    zone = "Europe/Zurich"
    one = Resource("llm/cents", "cents", 5, 1.0, calendar, zone)
    assert one.period(unix(first, zone)) == one.period(unix(last, zone)) + 1
    assert one.period_ends(unix(last, zone)) == unix(first, zone)


def test_a_clock_that_was_behind_at_the_start_is_believed_once_it_has_been_right_for_a_while() -> None:
    now, off_s, notes = 0.0, 0.0, list[str]()
    calm = SteadyWallClock(lambda: now + off_s, lambda: now, notes.append)
    off_s = 10 * 86_400.0
    assert calm.read() == now
    now += WALL_AHEAD_S / 2
    assert calm.read() == now
    off_s += 86_400.0
    assert calm.read() == now
    now += WALL_AHEAD_S - 1.0
    assert calm.read() == now
    now += 1.0
    assert calm.read() == now + off_s
    assert not calm.jumped_s
    assert len(notes) == 1


def test_a_clock_that_is_set_back_is_not_believed() -> None:
    now, off_s = 0.0, 0.0
    calm = SteadyWallClock(lambda: now + off_s, lambda: now, lambda text: None)
    off_s = -86_400.0
    assert calm.read() == now
    now += 2 * WALL_AHEAD_S
    assert calm.read() == now
    off_s = 0.0
    assert calm.read() == now
    assert not calm.jumped_s


def test_blocks_are_large_for_short_windows_and_small_for_budgets() -> None:
    def block(limit: int, window_s: float, calendar: str = "") -> int:
        return Resource("llm/requests", "requests", limit, window_s, calendar).block

    assert block(60, 10.0) == 60
    assert block(60, 60.0) == 20
    assert block(90_000, 3600.0) == 900
    assert block(5_000, 90_000.0, "day") == 50
    assert block(3, 90_000.0, "day") == 1
