"""State transfer under the ordinary faults: with bounds so low that nearly every answer is offered, and taken
in parts."""

from __future__ import annotations

from collections import Counter

import pytest
from tests.marks import others_soak
from tests.simulation.sync.incarnations import FAR_DROPS, FEW, NEWS, SCENARIOS, run

import actonce.mesh.state_transfer
from actonce.mesh.anti_entropy import CLIENTS_FEW, NEWS_MAX
from actonce.mesh.state_transfer import StateTransfer
from actonce.sim.run import Scenario, SeedOutcome

Patch = pytest.MonkeyPatch


def transferred(patch: Patch, seed: int, scenario: Scenario, *, by_digest: bool = False) -> SeedOutcome:
    """One seed. `by_digest`: links begin by digest, too."""
    patch.setattr(actonce.mesh.state_transfer, "OFFER_BYTES_MIN", 300)
    patch.setattr(actonce.mesh.state_transfer, "PART_BYTES", 100)
    patch.setattr(actonce.mesh.state_transfer, "FIRST_BYTES", 200)
    few, news = (FEW, NEWS) if by_digest else (CLIENTS_FEW, NEWS_MAX)
    return run(seed, scenario, few=few, news=news)


@pytest.mark.parametrize("bad", others_soak(SCENARIOS, but=["far drops"]))
@pytest.mark.parametrize("by_digest", [False, True])
@pytest.mark.seeds(quick=range(1, 2))
def test_what_comes_in_parts_is_all_there(seeds: range, bad: str, by_digest: bool, monkeypatch: Patch) -> None:
    rare: Counter[str] = Counter()
    for seed in seeds:
        found = transferred(monkeypatch, seed, SCENARIOS[bad], by_digest=by_digest)
        assert not found.violations, (seed, found.violations[:5])
        rare.update(found.sometimes)
    assert min(rare[f"said {word}"] for word in ("Offer", "Take", "Part")) > 10
    if len(seeds) >= 20:
        assert rare["state_transfers_resumed"] > 0


def nobody_else_is_asked(patch: Patch) -> None:
    """Whoever began to take something waits for the rest of it, whatever becomes of who gives it."""
    patch.setattr(StateTransfer, "busy", property(lambda self: bool(self._coming)))
    patch.setattr(StateTransfer, "_drop_later", lambda *args: None)


@pytest.mark.slow
def test_a_transfer_that_nobody_else_may_take_over_is_found(catch, bug_patch, monkeypatch):
    nobody_else_is_asked(bug_patch)
    says = "without an outcome"
    catch(1, lambda seed: any(says in text for text in transferred(monkeypatch, seed, FAR_DROPS).violations))
