"""Meshes that forget within seconds: the same runs as everywhere, with keys that are submitted again and again."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace

from tests.simulation.forgetting.memory_checkers import all_forgotten, never_again, nothing_late
from tests.simulation.planted import make_agent

import actonce.mesh.compaction
from actonce.core.settings import LAN, Settings
from actonce.mesh.compaction import Compactor
from actonce.sim.checkers import Checker
from actonce.sim.cluster import simulate
from actonce.sim.plan import Mix
from actonce.sim.run import Run, Scenario, SeedOutcome, Work

RETENTION_S, FORGET_AFTER_S = 3.0, 6.0
SOON: Settings = replace(LAN, retention_s=RETENTION_S, forget_after_s=FORGET_AFTER_S)
WORK = (Work("reply", lambda number: {"n": number, "work_s": (number % 5) / 10, "connect_s": 0.01}),)
FAULTS = Mix().without("Skew", "DiskFull")

NEAR = Scenario(seconds=25.0, tasks=50, settings=SOON, work=WORK, mix=replace(FAULTS, down_s=(0.0, 3.0)))
"""Nobody is away for as long as `FORGET_AFTER_S`."""
FAR = replace(NEAR, seconds=40.0, mix=replace(FAULTS, down_s=(0.0, 25.0), pause_s=(0.05, 15.0)))
"""Replicas stay away longer than what they know is remembered by the others."""


class Forgetful(Run):
    """Submits each key again, on other replicas, while its outcome is remembered; then looks for leftovers."""

    checkers: tuple[Checker, ...] = ()
    leftovers: Checker = staticmethod(all_forgotten)
    rest_s = 0.0
    """After all is done and equal, before what is left is looked at."""

    def _submit(self, copies: int) -> None:
        super()._submit(copies)
        self._spawn(self._submit_again(self.numbers - 1))

    def _deliver(self, name: str, work: Work, number: int) -> None:
        """Drop a copy that a frozen replica would read after the key's retention, since that is rightly a new task."""
        deliver = super()._deliver

        def read() -> None:
            if not self._is_past_retention(work, number):
                deliver(name, work, number)

        self.cluster.nodes[name].world.guard(read)

    def _is_past_retention(self, work: Work, number: int) -> bool:
        known = self.cluster.history.outcomes.get(f"{work.kind}/m{number}")
        return known is not None and self.cluster.loop.time() - known[0] > self.cluster.settings.retention_s * 0.9

    async def _submit_again(self, number: int) -> None:
        work = self.scenario.work[number % len(self.scenario.work)]
        for _ in range(4):
            await asyncio.sleep(self.rng.uniform(0.2, self.cluster.settings.retention_s))
            if self.healing or self._is_past_retention(work, number):
                return
            name = self.rng.choice(self.names)
            world = self.cluster.nodes[name].world
            if world is not None and not world.dead and not world.paused:
                self._deliver(name, work, number)

    async def outcome(self) -> SeedOutcome:
        found = await super().outcome()
        settings = self.cluster.settings
        limit_s = settings.retention_s + 6 * settings.forget_after_s
        await asyncio.sleep(self.rest_s)
        await self.cluster.until(lambda: not any(self.leftovers(self.cluster)), limit_s)
        for checker in (*self.checkers, never_again, self.leftovers):
            found.violations += list(checker(self.cluster))
        found.violations += self.cluster.failures
        for engine in self.cluster.live():
            found.sometimes["late"] += len(engine.ledger.state.late)
            found.sometimes["passes"] += engine.compactor.passes
            found.sometimes["forgotten"] += engine.compactor.forgotten + engine.ledger.expiry.expired
        return found


class Never(Forgetful):
    checkers = (nothing_late,)


def run(seed: int, scenario: Scenario) -> SeedOutcome:
    """Deterministic."""
    kind = Never if scenario.mix == NEAR.mix else Forgetful

    async def go() -> SeedOutcome:
        return await kind(seed, scenario, make_agent, None).outcome()

    with small_steps():
        return simulate(go)


@contextmanager
def small_steps(pass_min: int = LAN.compact_after_entries) -> Iterator[None]:
    """Logs are gone through in many turns, so that much happens between them; and already when they are this long."""
    before = actonce.mesh.compaction.FRONT, Compactor.pass_min
    actonce.mesh.compaction.FRONT, Compactor.pass_min = 16, pass_min
    try:
        yield
    finally:
        actonce.mesh.compaction.FRONT, Compactor.pass_min = before
