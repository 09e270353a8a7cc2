"""A claim that never left its replica, which was stopped, and the claim of its successor: the later one has the higher
epoch, also where the task had been handed back before.

As it was, both counted on by one from the epoch of the hand-back: two holders with one fence, and the successor lost
its task to a claim that was two seconds older.
"""

import asyncio
from collections.abc import Callable

import pytest
from tests.runtime.harness import run
from tests.simulation.mesh import Mesh, Plan

import actonce.tasks.claiming.claims
from actonce.core.ownership import View, next_epoch
from actonce.sim.checkers import SAFETY
from actonce_crdt import Claim

pytestmark = pytest.mark.modes(guard="available")

SLOW_SYNC_S = (0.4, 0.4)
STOPPED_S = 2.2


async def takeover(
    seed: int, number: Callable[[View, int], int] = next_epoch
) -> tuple[list[str], list[tuple[str, int]]]:
    """What the checkers say, and who claimed the task under which epoch, in order of time."""
    mesh = Mesh(seed, "ab", Plan(work_s=(0.5, 0.7)))
    await mesh.form()
    a, b = mesh.engine("a"), mesh.engine("b")
    key = mesh.key_of("a")
    task = f"reply/{key}"
    a.claims.enabled = False  # until it was handed back
    mesh.ask(key)
    assert await mesh.until(lambda: all(task in engine.ledger.state.tasks for engine in (a, b)), 1.0), mesh.story()
    mesh.nodes["a"].disk.sync_s = SLOW_SYNC_S

    def hand_back() -> None:
        """As a delegate does that has no room after all: the first epoch was that of the owner's word."""
        given = number(a.membership.view, 0)
        epoch = number(b.membership.view, given)
        b.ledger.write(Claim(task, b.ledger.stamp(), "b", epoch, b.me.incarnation, a.me.name, a.me.incarnation))

    mesh.world("b").guard(hand_back)
    await asyncio.sleep(0.05)
    a.claims.enabled = True
    mesh.world("a").guard(a.wake)
    assert await mesh.until(lambda: bool(mesh.started), 1.0), mesh.story()
    mesh.pause("a")
    await asyncio.sleep(STOPPED_S)
    mesh.resume("a")
    assert await mesh.quiet(), mesh.story()
    claims = [one for one in a.ledger.state.history(task) if isinstance(one, Claim) and not one.holder]
    found = [text for checker in SAFETY for text in checker(mesh)]
    return found, [(one.author, one.epoch) for one in sorted(claims, key=lambda one: one.stamp)]


@pytest.mark.seeds(quick=[0], soak=[1, 2])
def test_a_successor_has_a_higher_epoch_than_an_unsent_claim(seed: int) -> None:
    found, claims = run(takeover, seed)
    assert found == []
    assert [name for name, _ in claims] == ["a", "b"]
    assert claims[0][1] < claims[1][1]


def test_the_number_of_the_view_alone_is_not_enough(bug_patch: pytest.MonkeyPatch) -> None:
    """As it was."""

    def by_one(view: View, known: int) -> int:
        return max(view.number, known + 1)

    bug_patch.setattr(actonce.tasks.claiming.claims, "next_epoch", by_one)
    found, _ = run(takeover, 0, by_one)
    assert any("ran on a and on b" in text for text in found), found
