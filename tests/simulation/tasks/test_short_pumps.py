"""A pump that follows only an acknowledgement does not look for work. It would have found none.

A missed wake-up breaks no promise, since the next tick makes up for it. No oracle would see it, but users would wait.
"""

import pytest
from tests.simulation.search.trials import Subject

from actonce.engine.engine import Engine
from actonce.engine.wiring import Parts

WORKLOADS = ({}, {"cart": True}, {"wallet": True}, {"pager": True}, {"incidents": True}, {"slow_disks": True})


class Audit:
    """Looks for work in each pump that would not have, and notes what that starts."""

    def __init__(self, patch):
        self.short_pumps = 0
        self.missed = []
        self._has_looked = False
        pump, start_work, release_waits = Engine._pump, Engine._start_work, Engine._release_waits

        def audited_pump(engine):
            self._has_looked = False
            pump(engine)

        def audited_start(engine):
            self._has_looked = True
            start_work(engine)

        def audited_release(engine):
            if not self._has_looked and not engine._may_have_work:  # else a full pump follows at once
                self._look(engine, start_work)
            release_waits(engine)

        patch.setattr(Engine, "_pump", audited_pump)
        patch.setattr(Engine, "_start_work", audited_start)
        patch.setattr(Engine, "_release_waits", audited_release)

    def _look(self, engine, start_work):
        self.short_pumps += 1
        ledger = engine.ledger
        clock, running = ledger.next_clock, set(engine.executor.running)
        start_work(engine)
        written = [ledger.state.get((ledger.client_id, one)) for one in range(clock, ledger.next_clock)]
        self.missed += [*written, *(set(engine.executor.running) - running)]


@pytest.mark.seeds(slow=range(1, 2))
@pytest.mark.parametrize("workload", WORKLOADS, ids=lambda workload: "".join(workload) or "plain")
def test_a_short_pump_would_have_found_no_work(seeds, workload, monkeypatch):
    audit = Audit(monkeypatch)
    for seed in seeds:
        subject = Subject.draw(seed, members="abc", **workload)
        for plan in subject.plans(2).values():
            subject.trial(plan)
        assert audit.missed == [], f"seed {seed}"
    assert audit.short_pumps > 50


@pytest.mark.slow
def test_a_planted_change_that_wakes_nobody_is_caught(bug_patch):
    subscribe = Parts._subscribe

    def without_full_wakes(self, *, wake, wake_waits, fail):
        subscribe(self, wake=wake_waits, wake_waits=wake_waits, fail=fail)

    bug_patch.setattr(Parts, "_subscribe", without_full_wakes)
    audit = Audit(bug_patch)
    Subject.draw(1, members="abc", pager=True).run(None)
    assert audit.missed
