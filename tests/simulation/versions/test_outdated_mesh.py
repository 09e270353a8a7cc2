"""A mesh that is too old for a rolling upgrade: the upgraded replicas wait, and nothing runs twice.

The simulator cannot run an earlier release, so here each version talks only to itself.
`tests/release/test_mistaken_upgrade.py` has the real releases.
"""

import asyncio

import pytest
from tests.runtime.harness import SETTLE_S, run
from tests.simulation.versions.upgrading import LONG_S, OLD, OldMesh

from actonce.facade.queries import Queries
from actonce.mesh.versions import Versions

# A guard would hide a replica that acts too early.
pytestmark = pytest.mark.modes(guard="available")
NEW = OLD + 1


@pytest.fixture(autouse=True)
def no_rolling_upgrade(monkeypatch):
    monkeypatch.setattr(Versions, "oldest", property(lambda self: self._ledger.highest_version))


def waits(mesh, name):
    return mesh.engine(name).membership.settled is None


async def all_stop_and_start(seed):
    mesh = OldMesh(seed, "abc")
    await mesh.form()
    mesh.ask("before")
    assert await mesh.quiet()
    for name in "abc":
        mesh.kill(name)
    for name in "abc":
        await mesh.replace(name, version=NEW)
    assert await mesh.formed(), mesh.story()
    await mesh.rises("abc")
    mesh.ask("after")
    await mesh.check_once(["before", "after"])


async def one_at_a_time(seed):
    """c finishes a task that a and b hold as open, and then stays away for longer than they would wait otherwise."""
    mesh = OldMesh(seed, "abc")
    await mesh.form()
    for name in "ab":
        await mesh.replace(name, version=NEW)
    mesh.ask("k", "a", "c")
    await asyncio.sleep(LONG_S)
    assert mesh.runs() == {"reply/k": 1}, mesh.story()
    assert Queries(mesh.engine("c")).is_ready()
    assert not mesh.failures
    [warning, *_] = Queries(mesh.engine("a")).warnings()
    assert warning.startswith("this replica waits for c to be upgraded")
    assert "stop all replicas, upgrade them" in warning
    await mesh.leave("c")
    await asyncio.sleep(2 * LONG_S)
    assert waits(mesh, "a"), mesh.story()
    await mesh.replace("c", version=NEW)
    assert await mesh.formed(), mesh.story()
    await mesh.check_once(["k"])
    assert not any(Queries(engine).warnings() for engine in mesh.live())


async def an_old_newcomer(seed):
    """No stored view has c, so a and b would otherwise go on as soon as c links, before they have read its work."""
    mesh = OldMesh(seed, "abc")
    await mesh.form("ab")
    await mesh.replace("a", version=NEW)
    mesh.start("c")
    assert await mesh.until(lambda: Queries(mesh.engine("c")).is_ready(), LONG_S), mesh.story()
    mesh.kill("b")
    mesh.wipe("b")
    await mesh.replace("b", version=NEW)
    mesh.ask("k", "a", "c")
    await asyncio.sleep(LONG_S)
    await mesh.replace("c", version=NEW)
    assert await mesh.formed(), mesh.story()
    await mesh.check_once(["k"])


async def the_old_replica_is_gone_for_good(seed):
    mesh = OldMesh(seed, "ab")
    await mesh.form()
    await mesh.replace("a", version=NEW)
    await asyncio.sleep(SETTLE_S)
    mesh.kill("b")
    await asyncio.sleep(LONG_S)
    assert waits(mesh, "a"), mesh.story()
    await mesh.upgrade("a")
    mesh.ask("k", "a")
    await mesh.check_once(["k"])


async def a_straggler_holds_no_upgraded_mesh_back(seed):
    mesh = OldMesh(seed, "ab")
    await mesh.form()
    mesh.kill("b")
    await mesh.upgrade("a")
    mesh.kill("a")
    mesh.start("b")
    await mesh.upgrade("a")
    assert await mesh.until(lambda: bool(mesh.warns("b", "needs a newer Actonce")), LONG_S), mesh.story()
    assert waits(mesh, "b")


async def an_old_follower_holds_nothing_back(seed):
    mesh = OldMesh(seed, "af")
    mesh.nodes["f"].follow = True
    await mesh.form("a")
    mesh.start("f")
    await asyncio.sleep(SETTLE_S)
    await mesh.upgrade("a")


@pytest.mark.seeds(quick=[1], soak=range(2, 20))
@pytest.mark.parametrize(
    "scenario",
    [
        all_stop_and_start,
        one_at_a_time,
        an_old_newcomer,
        the_old_replica_is_gone_for_good,
        a_straggler_holds_no_upgraded_mesh_back,
        an_old_follower_holds_nothing_back,
    ],
)
def test_scenario(scenario, seed):
    run(scenario, seed)


def test_a_peer_that_acts_in_the_outdated_mesh_is_awaited_too(monkeypatch):
    """b speaks both versions, as release 0.9.0 did. It keeps the old one for c, which may be acting."""
    monkeypatch.setattr(Versions, "oldest", property(lambda self: NEW if self._me.name == "a" else OLD))

    async def scenario():
        mesh = OldMesh(1, "abc")
        await mesh.form()
        await mesh.upgrade("b")
        await mesh.leave("a")
        await mesh.leave("c")
        await mesh.replace("a", version=NEW)
        await asyncio.sleep(LONG_S)
        assert mesh.warns("a", "this replica waits for b to be upgraded"), mesh.story()
        assert waits(mesh, "a")
        assert mesh.mesh_versions("ab") == {OLD}

    run(scenario)


def test_a_replica_that_does_not_wait_is_caught(bug_patch):
    bug_patch.setattr(Versions, "awaited_upgrades", lambda self: [])
    with pytest.raises(AssertionError):
        run(one_at_a_time, 1)
