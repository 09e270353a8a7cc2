"""The simulator finds what it is there for: each deliberate fault, in a seed that is known to show it.

A fault that no checker sees would mean that the checkers are blind to a rule, or that the rule is not needed. The same
seeds pass without the fault, so it is the fault that is found. Times are virtual seconds.

Not in the table, because another rule catches them first: a late tick counted as silence of the others (whoever sleeps
for a contact window settles anew, and what was unread is read before the grace ends), and a lost wake-up of the engine
(the next tick does its work). Both have a direct test below. Without the flush rule no effect doubles, since an intent
waits to be read and a dropped member must have admitted us; `test_explore` and `test_planted` show what it is for.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from functools import cache

import pytest
from tests.runtime.harness import run
from tests.simulation import planted
from tests.simulation.mesh import Mesh
from tests.simulation.planted import only, scenario
from tests.simulation.simulator.trace import printed

from actonce.core.settings import LAN, Settings
from actonce.sim.plan import Crash, DropLink, Mix, OneWay, Pause, Plan, SlowDisk, to_json
from actonce.sim.run import Scenario, run_seed

pytestmark = [pytest.mark.slow, pytest.mark.modes(guard="available")]


@dataclass(frozen=True, slots=True)
class Hunt:
    """Where a fault shows. Without a plan, faults of the mix are drawn from the seed."""

    scenario: Scenario
    plan: Plan | None = None


CRASHES = Hunt(scenario(6.0, 150, (0.02, 0.3), mix=only((0.2, 0.6), Mix(down_s=(0.0, 0.4)), Crash=1)))
FAR_CRASHES = Hunt(
    scenario(6.0, 200, (0.02, 0.1), mix=only((0.2, 0.5), Mix(down_s=(0.0, 0.4)), Crash=1), delay_s=(0.005, 0.08))
)
QUICK_CRASHES = Hunt(scenario(6.0, 250, (0.01, 0.01), mix=only((0.2, 0.6), Mix(down_s=(0.0, 0.4)), Crash=1)))
SLOW_DISKS = Hunt(scenario(8.0, 150, (0.3, 0.3), mix=only((0.2, 0.8), Mix(down_s=(0.0, 0.6)), Crash=3, SlowDisk=3)))
PAUSED_IN_TURN = Hunt(
    scenario(8.0, 150, (0.5, 4.0), replicas=(2, 2), connect_s=0.2, delay_s=(0.05, 0.1)),
    (Pause(1.0, "a", 2.0), Pause(3.2, "b", 3.0)),
)
PAUSES = Hunt(
    scenario(
        12.0,
        100,
        (0.3, 3.0),
        mix=only((0.3, 1.5), Mix(pause_s=(2.1, 2.8)), Pause=1),
        delay_s=(0.05, 0.2),
        connect_s=1.0,
    )
)
POWER_CUTS = Hunt(
    scenario(
        6.0,
        60,
        (1.0, 1.5),
        replicas=(2, 3),
        mix=only((0.05, 0.3), Mix(down_s=(0.1, 1.0)), Crash=1),
        delay_s=(0.001, 0.1),
    )
)
DROPS = Hunt(scenario(8.0, 200, (0.3, 0.3), mix=only((0.1, 0.3), Mix(), DropLink=1), delay_s=(0.005, 0.08)))
LEAVES = Hunt(scenario(8.0, 150, (0.3, 0.5), mix=only((0.1, 0.6), Mix(down_s=(0.0, 0.3)), Leave=2, SlowDisk=3)))
SIDES = Hunt(
    scenario(8.0, 60, (0.3, 0.5), replicas=(2, 2), mix=only((0.5, 1.0), Mix(partition_s=(2.5, 3.5)), Partition=1))
)
MIXED = Hunt(scenario(15.0, 60, (0.3, 4.0), replicas=(3, 5)))
UNSENT = Hunt(
    scenario(6.5, 120, (0.5, 3.0)),
    (*(SlowDisk(0.5, name, 0.3, 12.0) for name in "abc"), Pause(2.0, "a", 2.2), Pause(4.5, "b", 2.2)),
)
BRIDGE = Hunt(scenario(13.0, 70, (0.3, 2.0)), (OneWay(9.0, "a", "c", 3.5), OneWay(9.0, "c", "a", 3.5)))
SHORT_CONTACT = Hunt(
    scenario(12.0, 400, (0.3, 0.3), replicas=(2, 2), settings=Settings(contact_window_s=0.5), connect_s=0.9),
    (OneWay(9.5, "a", "b", 1.3),),
)
SLEEPER = Hunt(
    scenario(6.0, 150, (0.1, 0.1), replicas=(2, 2)),
    (Pause(1.0, "a", 3.0), DropLink(3.2, "a", "b"), Crash(3.8, "b", 3.0)),
)

ANY_DOUBLE = r"epoch \d+ ran on|while \w+ ran it|posted by|had taken it over"
FAULTS: tuple[tuple[str, int, Hunt, str], ...] = (
    # name, a seed that shows it, where, what the checkers say
    ("gossip_before_journal", 1, CRASHES, "not on its disk"),
    ("client_id_reused", 1, CRASHES, "entries of our own client"),
    ("client_id_reused_knowingly", 5, SLOW_DISKS, "not the fold|acknowledged, and|not converged"),
    ("hole_accepted", 2, DROPS, "not the fold|not converged"),
    ("leaving_told_before_claims", 2, LEAVES, ANY_DOUBLE),
    ("submit_not_on_disk", 9, SLOW_DISKS, "acknowledged, and lost"),
    ("contact_by_arrival", 2, SHORT_CONTACT, "out of contact"),
    ("grace_too_short", 1, MIXED, ANY_DOUBLE),
    ("grace_off", 1, MIXED, ANY_DOUBLE),
    ("promise_not_needed", 6, PAUSES, "had taken it over"),
    ("admission_not_needed", 2, PAUSED_IN_TURN, "had taken it over"),
    ("closure_off", 2, BRIDGE, ANY_DOUBLE),
    ("epoch_not_raised", 3, UNSENT, r"epoch \d+ ran on"),
    ("tie_break_by_arrival", 2, SIDES, "not the fold"),
    ("settled_at_once", 3, CRASHES, ANY_DOUBLE),
    ("reunion_adopts_itself", 3, POWER_CUTS, ANY_DOUBLE),
    ("sleep_not_noticed", 3, SLEEPER, ANY_DOUBLE),
    ("gate_open", 1, PAUSES, "had taken it over"),
    ("intent_not_acknowledged", 1, FAR_CRASHES, "posted by"),
    ("absent_counts_at_once", 2, QUICK_CRASHES, "posted by"),
    ("doubt_not_asked", 2, CRASHES, "posted by"),
    ("wakeup_lost", 2, CRASHES, "without an outcome|not converged|not everything was done"),
)


def found(hunt: Hunt, seed: int) -> list[str]:
    """What the checkers say."""
    try:
        outcome = run_seed(seed, hunt.scenario, planted.make_agent, hunt.plan)
    except RuntimeError as error:  # of the simulated world: it cannot go on
        return [f"the simulation ended: {error}"]
    plan = to_json(outcome.plan)
    return [f"seed {seed}: {violation} (plan {plan})" for violation in outcome.violations]


@cache
def found_without_a_fault(hunt: Hunt, seed: int) -> tuple[str, ...]:
    return tuple(found(hunt, seed))


@pytest.mark.parametrize(("name", "shows", "hunt", "says"), FAULTS, ids=[name for name, *_ in FAULTS])
def test_a_fault_is_found(name, shows, hunt, says, catch, bug_patch):
    getattr(planted, name)(bug_patch)
    catch(shows, lambda seed: any(re.search(says, violation) for violation in found(hunt, seed)))


@pytest.mark.soak
@pytest.mark.parametrize("fault", FAULTS, ids=lambda fault: fault[0])
def test_its_seed_passes_without_the_fault(fault):
    _, shows, hunt, _ = fault
    assert found_without_a_fault(hunt, shows) == ()


def test_who_dies_before_a_newcomer_knows_what_it_knew() -> None:
    """b was admitted by c, and had not yet read what a had posted, when c died too: it must not act on its own."""
    assert found_without_a_fault(FAR_CRASHES, 12) == ()


def traces(fault: str, hash_seed: str) -> list[str]:
    """Of two seeds, in a process of its own."""
    return printed(hash_seed, "tests.simulation.planted", fault, "1", "2")


def test_unsorted_iteration_is_found_by_comparing_processes() -> None:
    assert traces("none", "1") == traces("none", "2")
    assert traces("unsorted_iteration", "1") != traces("unsorted_iteration", "2")


async def first_begin_s(seed: int) -> float:
    """From a message that reaches all replicas to the first begin of its handler."""
    mesh = Mesh(seed, "abc")
    await mesh.form()
    asked = mesh.loop.time()
    mesh.ask("m")
    assert await mesh.until(lambda: bool(mesh.started), 1.0), mesh.story()
    return mesh.started[0].at - asked


@pytest.mark.seeds(slow=[0], soak=range(1, 5))
def test_a_lost_wake_up_costs_a_tick(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    assert run(first_begin_s, seed) == 0.0, f"seed {seed}"
    planted.wake_does_nothing(monkeypatch)
    assert 0.0 < run(first_begin_s, seed) <= LAN.tick_s, f"seed {seed}"
