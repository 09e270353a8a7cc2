"""While views merge after a partition, a running task stays where it is, and a takeover waits for a bounded time."""

import asyncio

import pytest
from tests.runtime.harness import SETTLE_S, run
from tests.simulation.mesh import GIVEN_UP_S, Mesh, Plan
from tests.simulation.planted import Patch

from actonce.core.settings import LAN
from actonce.mesh.membership import Membership
from actonce.tasks.claiming.merge_holds import MergeHolds

pytestmark = pytest.mark.modes(guard="available")


async def cut_off_while_tasks_start(seed: int, *, reconnect: bool = True) -> tuple[Mesh, list[str]]:
    """c is alone, and a and b run long tasks that it has not heard of."""
    mesh = Mesh(seed, "abc", Plan(work_s=(5.0, 5.0)))
    await mesh.form()
    keys = [mesh.key_of(name) for name in "abc"]
    await asyncio.sleep(0.5)
    mesh.network.cut({"c"}, {"a", "b"})
    await asyncio.sleep(2 * GIVEN_UP_S)
    if reconnect:
        mesh.network.drop("c", "a")
        mesh.network.drop("c", "b")
    for key in keys:
        mesh.ask(key, "b")
    assert await mesh.until(lambda: len(mesh.started) == len(keys), SETTLE_S), mesh.story()
    return mesh, keys


async def healed(seed: int, *, reconnect: bool) -> Mesh:
    mesh, keys = await cut_off_while_tasks_start(seed, reconnect=reconnect)
    mesh.network.heal()
    await mesh.check_once(keys)
    return mesh


async def heard_again(mesh: Mesh, keys: list[str]) -> None:
    """Heal, and wait until c has read the claims of the other side."""
    mesh.network.heal()
    tasks = mesh.engine("c").ledger.state.tasks
    names = [f"reply/{key}" for key in keys]
    assert await mesh.until(lambda: all(name in tasks and tasks[name].standing for name in names), SETTLE_S)


def started_on_c(mesh: Mesh) -> set[str]:
    return {start.task for start in mesh.started if start.replica == "c"}


@pytest.mark.parametrize("reconnect", [True, False], ids=["new links", "links that held their frames"])
def test_a_heal_interrupts_no_running_task(reconnect: bool) -> None:
    mesh = run(lambda: healed(1, reconnect=reconnect))
    assert set(mesh.runs().values()) == {1}, mesh.story()


@pytest.mark.slow
def test_without_the_wait_the_sides_outbid_each_other(bug_patch: Patch) -> None:
    bug_patch.setattr(MergeHolds, "defers", lambda self, task, claimants, now: False)
    mesh = run(lambda: healed(1, reconnect=True))
    assert min(mesh.runs().values()) > 2


def test_a_claimant_that_is_heard_through_another_keeps_its_task() -> None:
    async def scenario() -> None:
        mesh, keys = await cut_off_while_tasks_start(1)
        assert "b" in {start.replica for start in mesh.started}
        mesh.network.uncut("a", "c")
        mesh.network.uncut("c", "a")
        c = mesh.engine("c")
        assert await mesh.until(lambda: mesh.engine("a").me in c.membership.view.members, SETTLE_S)
        mesh.network.heal()
        await mesh.check_once(keys)
        assert set(mesh.runs().values()) == {1}, mesh.story()

    run(scenario)


def test_tasks_are_taken_over_if_the_partition_returns() -> None:
    async def scenario() -> None:
        mesh, keys = await cut_off_while_tasks_start(1)
        await heard_again(mesh, keys)
        mesh.network.cut({"c"}, {"a", "b"})
        assert not started_on_c(mesh)
        assert await mesh.until(lambda: len(started_on_c(mesh)) == len(keys), GIVEN_UP_S), mesh.story()

    run(scenario)


def test_the_wait_ends_if_the_claimant_is_heard_but_never_admitted(monkeypatch: Patch) -> None:
    async def scenario() -> None:
        mesh, keys = await cut_off_while_tasks_start(1)
        monkeypatch.setattr(Membership, "_admissible", lambda self, peer, now: False)
        await heard_again(mesh, keys)
        await asyncio.sleep(GIVEN_UP_S)
        assert not started_on_c(mesh)
        assert await mesh.until(lambda: len(started_on_c(mesh)) == len(keys), LAN.contact_window_s), mesh.story()

    run(scenario)
