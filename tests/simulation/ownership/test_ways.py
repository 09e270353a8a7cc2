"""One bad link, one slow replica, one that comes and goes: no task waits for long, and nothing doubles.

With the lan preset. A replica that is too slow is removed after suspicion + grace, 1.6 s, and a round trip, in which it
learns of that; here 1.1 s. Where a link is cut, a third replica passes messages on.
"""

import pytest
from tests.marks import others_soak
from tests.simulation.planted import make_agent, scenario

from actonce.sim.plan import CutLink, DropLink, OneWay, Partition, Pause, Plan, SlowLink, SlowPeer
from actonce.sim.run import Scenario, SeedOutcome, run_seed

pytestmark = pytest.mark.slow

WAIT_S = 3.0
TOO_SLOW = "a replica is slower than the contact window"
TOO_SLOW_WAIT_S = 3.5
"""The wait is measured from a task's submission to the end of its handler. A task of the slow replica has worked for up
to 0.1 s before the fault, and moves after 2.7 s. The rest is for its new owner, which settles a post that is in
doubt and runs the handler again. The longest wait in 40 seeds was 3.3 s, on release 0.8.0 as well."""
FOR_S = 10.0
REPLICAS = (3, 4, 5)


def course(replicas: int) -> Scenario:
    return scenario(12.0, 150, (0.1, 0.1), replicas=(replicas, replicas))


def outcome(seed: int, replicas: int, *plan: Plan) -> SeedOutcome:
    found = run_seed(seed, course(replicas), make_agent, tuple(fault for part in plan for fault in part))
    assert not found.violations, found.violations[:3]
    assert found.doubled == 0
    return found


FLAPS: Plan = tuple(Partition(2.0 + 1.5 * index, ("b",), 0.9) for index in range(7))
LONG_FLAPS: Plan = tuple(Partition(2.0 + 3.5 * index, ("b",), 2.0) for index in range(3))
PAUSES: Plan = tuple(Pause(2.0 + 3.0 * index, "b", 1.9) for index in range(3))
SHORT_PAUSES: Plan = tuple(Pause(2.0 + 2.3 * index, "b", 1.3) for index in range(4))

TROUBLES: dict[str, Plan] = {
    "a link is cut": (CutLink(2.0, "a", "b", FOR_S),),
    "a link is cut one way": (OneWay(2.0, "a", "b", FOR_S),),
    "a link is cut the other way": (OneWay(2.0, "b", "a", FOR_S),),
    "a link is cut, and the third restarts the connection": (
        CutLink(2.0, "a", "b", FOR_S),
        *(DropLink(4.0 + index, "a", "c") for index in range(6)),
    ),
    "a link is slower than the contact window": (SlowLink(2.0, "a", "b", 0.8, FOR_S),),
    "a link flaps": tuple(CutLink(2.0 + 1.3 * index, "a", "b", 0.7) for index in range(8)),
    "a link breaks again and again": tuple(DropLink(2.0 + 0.31 * index, "a", "b") for index in range(30)),
    "a replica is slow": (SlowPeer(2.0, "b", 0.4, FOR_S),),
    TOO_SLOW: (SlowPeer(2.0, "b", 0.55, FOR_S),),
    "a replica flaps": FLAPS,
    "a replica sleeps again and again": PAUSES,
    "a replica sleeps again and again, and is suspected only": SHORT_PAUSES,
}


@pytest.mark.parametrize("replicas", others_soak(REPLICAS, but=[3]))
@pytest.mark.parametrize("trouble", others_soak(TROUBLES, but=list(TROUBLES)[1::2]))
@pytest.mark.seeds(slow=[1])
@pytest.mark.modes(guard="available")
def test_nothing_waits_long_and_nothing_doubles(seed: int, trouble: str, replicas: int) -> None:
    found = outcome(seed, replicas, TROUBLES[trouble])
    limit_s = TOO_SLOW_WAIT_S if trouble == TOO_SLOW else WAIT_S
    assert found.wait_s <= limit_s, f"seed {seed}: a task waited for {found.wait_s:.2f} s"


@pytest.mark.seeds(slow=[1])
@pytest.mark.modes(guard="available")
def test_sides_come_and_go_and_each_acts_once(seed: int) -> None:
    """Partitions longer than the grace, one after the other: what waits, waits for the others' side only."""
    found = run_seed(seed, course(3), make_agent, LONG_FLAPS)
    assert not found.violations, found.violations[:3]
