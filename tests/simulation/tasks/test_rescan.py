"""Open tasks that are not looked at when something about the replicas has changed: a look would have done nothing."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from functools import partial
from types import SimpleNamespace
from typing import Any, cast

import anyio
import pytest
from tests.agents import new_agent

from actonce.engine.context import Context
from actonce.mesh.membership import Membership
from actonce.model.agent import Agent
from actonce.sim.feed import Feed, FeedSink
from actonce.sim.plan import Mix
from actonce.sim.run import Scenario, Work, run_seed
from actonce.sim.world import SimWorld
from actonce.tasks.claiming.claims import Claims
from actonce.tasks.claiming.rescan import RescanTracker

WORK = (Work("post", lambda number: {"n": number}),)
SCENARIO = Scenario(replicas=(3, 5), seconds=8.0, tasks=30, mix=Mix(between_s=(0.2, 1.0)), work=WORK, cancels=0.1)


def agent(world: SimWorld, feed: Feed, guard: str = "available") -> Agent:
    made = new_agent("kevin", guard=guard)
    made.sink("room", FeedSink(feed, world))

    @made.task("post")
    async def post(ctx: Context, payload: Any) -> None:
        await ctx.spawn("later", payload, delay=payload["n"] % 3, priority=payload["n"] % 3)
        await ctx.post("room", payload)

    @made.task("later")
    async def later(ctx: Context, payload: Any) -> None:
        await anyio.sleep(0.3)

    return made


class Audit:
    """Looks at each task that would not have been looked at, and whether that changes anything."""

    def __init__(self, patch: pytest.MonkeyPatch) -> None:
        self.counts: Counter[str] = Counter()
        self.wrong: list[str] = []
        pump = Claims.pump

        def audited(claims: Claims) -> None:
            if claims._seen_version != claims._membership.version:
                self.check(claims)
            pump(claims)

        patch.setattr(Claims, "pump", audited)

    def check(self, claims: Claims) -> None:
        states = claims._ledger.state.tasks
        claims._rescan.begin(claims.open, claims.taken, claims._world.wall() * 1000)
        stale = set(filter(claims._rescan.needs_scan, claims._rescan.remaining))
        skipped = [task for task in claims.open if task not in stale]
        self.counts["looked at"] += len(stale)
        self.counts["skipped"] += len(skipped)
        before = facts(claims)
        for task in skipped:
            claims._scan(task, states[task])
        if facts(claims) != before:
            self.wrong.append(f"{claims._membership.me.name}: one of {skipped}")


def facts(claims: Claims) -> tuple[Any, ...]:
    """All that a look can change."""
    ready, executor = claims._ready, claims._executor
    own: tuple[Mapping[str, Any], ...] = (
        *(claims.open, claims._delegated, claims._granted, claims._given_up, claims.taken, claims._trials.waiting),
    )
    runs = {task: run.revoked for task, run in executor.running.items()}
    runs_not = (list(executor._retries), list(executor._due))
    timed = sorted(ready._timers), dict(ready._far)
    waiting = (list(ready._ready.items()), timed, [(on, list(who)) for on, who in ready._on.items()])
    barred = {kind: dict(queue._ready) for kind, queue in claims._queues.barred.items()}
    return [dict(one) for one in own], barred, runs, runs_not, waiting, claims._ledger.next_clock


@pytest.mark.seeds(slow=range(1, 3))
def test_a_look_would_have_done_nothing(seeds: range, monkeypatch: pytest.MonkeyPatch) -> None:
    audit = Audit(monkeypatch)
    for seed in seeds:
        run_seed(seed, SCENARIO, partial(agent, guard="majority" if seed % 2 else "available"))
        assert audit.wrong == [], f"seed {seed}"
    assert min(audit.counts["skipped"], audit.counts["looked at"]) > 100


def blind_to_replicas(patch: pytest.MonkeyPatch) -> None:
    """Whoever comes or goes, what was found counts."""
    patch.setattr(RescanTracker, "_who", lambda self: None)


def blind_to_time(patch: pytest.MonkeyPatch) -> None:
    """What once had to wait is not looked at before its timer, whatever the clock was set to."""
    stale = RescanTracker.dirty
    patch.setattr(RescanTracker, "dirty", lambda self, tasks, wall_ms: stale(self, tasks, self._last_ms))


def blind_to_what_was_taken(patch: pytest.MonkeyPatch) -> None:
    """A ready task that was taken from its place and could not begin is left alone."""
    patch.setattr(RescanTracker, "mark_dirty", lambda self, task: None)


PLANTED = ((blind_to_replicas, 3), (blind_to_time, 1), (blind_to_what_was_taken, 1))


@pytest.mark.slow
@pytest.mark.parametrize(("plant", "seed"), PLANTED)
@pytest.mark.modes(guard="available")  # the seeds were found without a guard
def test_planted(plant: Any, seed: int, bug_patch: pytest.MonkeyPatch, monkeypatch: pytest.MonkeyPatch) -> None:
    plant(bug_patch)
    audit = Audit(monkeypatch)
    run_seed(seed, SCENARIO, agent)
    assert audit.wrong != []


def test_what_was_found_while_others_were_there_is_looked_at_again() -> None:
    """Also if the replicas are the same again by then: too rare for seeds, since nobody comes back by old words."""
    names = {"a", "b"}
    there = SimpleNamespace(version=1, leaving=False, peers={}, in_play=lambda: frozenset(names))
    there.condition_of = lambda member: ()
    looked = RescanTracker(cast(Membership, there))
    assert list(looked.dirty({"old": None}, 0)) == ["old"]
    looked.mark_clean("old", 0)
    names.remove("b")
    there.version = 2
    looked.mark_clean("new", 0)
    names.add("b")
    there.version = 3
    assert list(looked.dirty({"old": None, "new": None}, 0)) == ["new"]
