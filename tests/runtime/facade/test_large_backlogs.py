"""Very many posts, open tasks, or replicas of long ago: the engine has to go on, or the replica looks dead."""

from __future__ import annotations

import pytest
from tests.runtime.echo_agent import make_agent
from tests.runtime.features.effects.room import Room, make_lab
from tests.runtime.harness import Lab, run

from actonce.core import slices
from actonce.core.ownership import Member
from actonce.mesh.peers import Peer
from actonce.mesh.wire.messages import MEMBERS_MAX
from actonce.tasks.claiming.claims import Claims
from actonce.tasks.control_state import Target
from actonce.tasks.replication.barrier import ReplicationBarrier
from actonce_crdt import TaskState

POSTS = 500


def test_posts_that_wait_are_not_looked_through_for_each_one_more(monkeypatch: pytest.MonkeyPatch) -> None:
    looks, pump = list[object](), ReplicationBarrier.pump

    def counted(self: ReplicationBarrier) -> None:
        looks.extend(self._pending)
        pump(self)

    async def scenario() -> None:
        lab = make_lab(Room(), "ab")
        await lab.form()
        assert await lab.outcome("both", [f"k{number}" for number in range(POSTS)]) == (True, ["str"] * POSTS)

    monkeypatch.setattr(ReplicationBarrier, "pump", counted)
    run(scenario)
    assert len(looks) < 100 * POSTS


def test_open_tasks_are_looked_at_some_at_a_time_when_a_replica_is_gone(monkeypatch: pytest.MonkeyPatch) -> None:
    looks, turns = list[str](), list[int]()
    look, pump = Claims._scan, Claims.pump

    def counted(self: Claims, task: str, state: TaskState) -> None:
        looks.append(task)
        look(self, task, state)

    def turn(self: Claims) -> None:
        before = len(looks)
        pump(self)
        turns.append(len(looks) - before)

    async def scenario() -> None:
        lab = Lab(make_agent(), "ab")
        engine = await lab.form()
        engine.control.issue(Target(kind="echo"), "pause", "", lambda ordered: None)
        for number in range(20):
            lab.put("echo", key=f"k{number}")
        await lab.sure(lab.converged)
        monkeypatch.setattr(slices.one_slice, "__defaults__", (6,))
        monkeypatch.setattr(Claims, "_scan", counted)
        monkeypatch.setattr(Claims, "pump", turn)
        lab.kill("b")
        await lab.sure(lambda: len(engine.membership.view.members) == 1 and len(set(looks)) == 20)
        assert max(turns) == 6
        engine.control.issue(Target(kind="echo"), "run", "", lambda ordered: None)
        await lab.sure(lambda: not engine.claims.open)

    run(scenario)


def test_who_has_outlived_a_thousand_replicas_is_still_understood() -> None:
    """Where each container has a name of its own."""

    async def scenario() -> None:
        lab = Lab(make_agent(), "ab")
        engine = await lab.form()
        gone = [Peer(Member(f"x{number}", 1), refuses=True) for number in range(MEMBERS_MAX + 1)]
        engine.membership.peers.update({peer.member.name: peer for peer in gone})
        await lab.lapse(1.0)
        assert lab.engine("b").gossip.counts["refused"] == 0
        assert engine.membership.act_until() > engine.world.now()

    run(scenario)
