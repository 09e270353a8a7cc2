"""Anti-entropy by digest first, under the ordinary faults: nothing is lost, done twice, or believed without reason."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace

import pytest
from tests.marks import others_soak
from tests.simulation.sync import incarnations
from tests.simulation.sync.incarnations import BAD_DAYS, FAR_DROPS, SCENARIOS, run

from actonce.mesh.anti_entropy import CLIENTS_FEW, NEWS_MAX

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("bad", others_soak(SCENARIOS, but=["bad days"]))
@pytest.mark.seeds(slow=range(1, 2))
def test_nobody_is_thought_to_have_read_what_it_has_not(seeds: range, bad: str) -> None:
    words: Counter[str] = Counter()
    for seed in seeds:
        found = run(seed, SCENARIOS[bad])
        assert not found.violations, (seed, found.violations[:5])
        words.update(found.sometimes)
    assert min(words[f"said {word}"] for word in ("Sums", "Rows", "Push")) > 10


@pytest.mark.seeds(slow=[1])
def test_a_mesh_with_thousands_of_dead_processes(seed: int) -> None:
    """With the bounds of the runtime, on documents that hold thousands of client ids."""
    scenario = replace(BAD_DAYS, seconds=3.0, tasks=20, replicas=(3, 3))
    found = run(seed, scenario, clients=2_000, few=CLIENTS_FEW, news=NEWS_MAX)
    assert not found.violations, (seed, found.violations[:5])
    assert found.sometimes["said Rows"]
    assert not found.sometimes["said Ask"]


FAULTS = [
    ("as_of_now", FAR_DROPS, 2, "which it has not"),
    ("statement_not_needed", BAD_DAYS, 1, "has not read what that one had"),
    ("another_moment", BAD_DAYS, 7, "which it has not"),
    ("removals_left_out", BAD_DAYS, 1, "not converged"),
]


@pytest.mark.parametrize(("fault", "scenario", "shows", "says"), FAULTS)
def test_a_fault_is_found(fault, scenario, shows, says, catch, bug_patch):
    getattr(incarnations, fault)(bug_patch)
    catch(shows, lambda seed: any(says in text for text in run(seed, scenario).violations))
