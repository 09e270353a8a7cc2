"""Two replicas that are too slow for each other put each other out before either hears of it: neither does
the other's work.

Plans in which two replicas answer late for a while, one after the other, while the third loses one of them. A cut link
whose only other way is that slow is a partition, and each side of it acts: so only pairs whose link holds count.

Found by seed 1188 of 5,000 (`actonce simulate reply_agent.py:agent --replicas 3`). Its plan, made
small, is here too.
"""

import random
import re
from pathlib import Path

import pytest

from actonce.engine.engine import Engine
from actonce.sim import batch
from actonce.sim.plan import CutLink, Fault, Partition, Pause, SlowLink, SlowPeer, from_json
from actonce.sim.run import run_seed

pytestmark = pytest.mark.modes(guard="available")

REPLY = Path(__file__).with_name("reply_agent.py")
SHOWS = 59
"""The seed that catches the planted bug."""
FOUND = """[
    ["Burst", {"at": 8.166, "count": 27}],
    ["SlowPeer", {"at": 39.196, "replica": "a", "delay_s": 0.163, "for_s": 4.31}],
    ["SlowPeer", {"at": 41.644, "replica": "b", "delay_s": 0.27, "for_s": 4.344}],
    ["CutLink", {"at": 42.737, "source": "c", "target": "a", "for_s": 7.71}],
    ["Partition", {"at": 45.918, "side": ["b", "c"], "for_s": 0.916}]
]"""


def plan(seed: int) -> tuple[Fault, ...]:
    rng = random.Random(f"{seed}/stress")
    x, y, z = rng.sample("abc", 3)
    at = rng.uniform(1, 2)
    faults: list[Fault] = [
        SlowPeer(at, x, rng.uniform(0.1, 0.3), rng.uniform(3, 5)),
        SlowPeer(at + rng.uniform(0, 2), y, rng.uniform(0.1, 0.35), rng.uniform(3, 5)),
        CutLink(at + rng.uniform(2, 4), z, rng.choice([x, y]), rng.uniform(3, 8)),
    ]
    if rng.random() < 0.6:
        faults.append(Partition(at + rng.uniform(3, 7), (rng.choice("abc"),), rng.uniform(0.3, 1.25)))
    if rng.random() < 0.3:
        faults.append(SlowLink(at + rng.uniform(0, 2), x, y, rng.uniform(0.1, 0.6), 4.0))
    if rng.random() < 0.3:
        faults.append(Pause(at + rng.uniform(2, 7), rng.choice("abc"), rng.uniform(0.3, 2.5)))
    return tuple(faults)


def violations(seed: int, faults: tuple[Fault, ...], seconds: float, tasks: int) -> list[str]:
    """But those of two whose link is cut."""
    order = batch.Order(f"{REPLY}:agent", replicas=(3, 3), seconds=seconds, tasks=tasks)
    scenario, agent, _ = batch.scenario(order)
    apart = [{fault.source, fault.target} for fault in faults if isinstance(fault, CutLink)]
    found = run_seed(seed, scenario, agent, faults).violations
    return [text for text in found if set(re.findall(r"\b([abc])\b", text.partition(": ")[2])) not in apart]


@pytest.mark.seeds(slow=[SHOWS], release=[29, 44, 52, 64, 72, 101])
def test_two_that_accuse_each_other_leave_each_others_work_alone(seed: int) -> None:
    assert violations(seed, plan(seed), 12.0, 80) == []


def test_the_plan_that_found_it() -> None:
    assert violations(1188, from_json(FOUND), 60.0, 30) == []


@pytest.mark.slow
def test_who_takes_its_accuser_in_again_gives_up_first(catch, bug_patch: pytest.MonkeyPatch) -> None:
    """As it was: it gave up when it heard, began again, and answered later."""

    bug_patch.setattr(Engine, "_stand_down_for_view", lambda self, view: None)
    catch(SHOWS, lambda seed: violations(seed, plan(seed), 12.0, 80))
