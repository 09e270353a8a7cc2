"""Compaction under everything at once, beside a shadow that forgets nothing; and compactions that forget too much."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from typing import Any

import pytest
from tests.simulation.forgetting.everything import SCENARIO, SHORT, run_everything

import actonce_crdt.compaction
from actonce.sim import run as sim_run
from actonce.storage.archived_memory import ArchivedMemory
from actonce_crdt import Cursor, Gift, Record, Rules, State, Tally, is_forgotten

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("allow_races")]

RARE = ("late submits", "late writes: MemoryWrite", "late writes: Tally", "late", "passes", "forgotten")
Patch = pytest.MonkeyPatch


@pytest.mark.parametrize("scenario", [SHORT, pytest.param(SCENARIO, marks=pytest.mark.soak)], ids=["short", "long"])
@pytest.mark.seeds(slow=range(1, 2))
def test_what_lives_is_as_if_nothing_had_ever_been_forgotten(seeds: range, scenario: sim_run.Scenario) -> None:
    rare: Counter[str] = Counter()
    for seed in seeds:
        found = run_everything(seed, scenario)
        assert not found.violations, (seed, found.violations[:5])
        rare += found.sometimes
    assert rare["forgotten"] > 20 * len(seeds)
    assert rare["passes"] > 5 * len(seeds)
    if len(seeds) >= 20 and scenario is SCENARIO:
        assert [name for name in RARE if not rare[name]] == []


def forgets(*kinds: type[Record]) -> Callable[[Patch], None]:
    """What lives for ever of these kinds is forgotten once there is a floor."""

    def plant(patch: Patch) -> None:
        def hasty(state: State, record: Any, rules: Rules) -> bool:
            return (isinstance(record, kinds) and bool(state.floors)) or is_forgotten(state, record, rules)

        patch.setattr(actonce_crdt.compaction, "is_forgotten", hasty)

    plant.__name__ = f"forgets_{kinds[0].__name__.lower()}"
    return plant


def tallies_are_not_archived(patch: Patch) -> None:
    extend = ArchivedMemory.extend

    def lossy(self: ArchivedMemory, key: str, records: Any) -> bool:
        return extend(self, key, [one for one in records if not isinstance(one, Tally)])

    patch.setattr(ArchivedMemory, "extend", lossy)


@pytest.mark.parametrize(
    ("fault", "shows", "says"),
    [
        (forgets(Cursor), 1, "cursor"),
        (tallies_are_not_archived, 1, "counter"),
        (forgets(Gift), 1, "rights"),
    ],
    ids=lambda value: getattr(value, "__name__", ""),
)
def test_a_planted_fault_is_found(fault, shows, says, catch, bug_patch, monkeypatch):
    fault(bug_patch)
    monkeypatch.setattr(sim_run, "LIVENESS_S", 5.0)
    catch(shows, lambda seed: any(says in text for text in run_everything(seed, SHORT).violations))
