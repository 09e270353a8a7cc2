"""Checkers on small histories written by hand: what they have to find, and what they may excuse."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from typing import Any

from tests.runtime.harness import run
from tests.simulation.planted import make_agent

from actonce.cli.simulate import facts
from actonce.sim.batch import Summary
from actonce.sim.checkers import MISSING, converged, everything_posted, never_posted, one_executor_per_epoch
from actonce.sim.cluster import Cluster
from actonce_crdt import Doubt, Intent, pack_value


def written(names: str, story: Callable[[Cluster], Coroutine[Any, Any, None]]) -> None:
    """Have `story` write to, and look at, a cluster of which nothing runs yet."""

    async def write() -> None:
        await story(Cluster(1, names, make_agent))

    run(write)


def test_a_post_that_was_never_made_is_missing_and_wrong_where_its_sink_can_be_asked() -> None:
    async def story(cluster: Cluster) -> None:
        engine = cluster.start("a", new=True)
        assert await cluster.until(lambda: engine.membership.settled is not None, 5.0)
        key, write, stamp = "reply/m/#1", engine.ledger.write, engine.ledger.stamp
        write(Intent(key, stamp(), "a", "reply/m", 1, "room", pack_value(None)))
        write(Doubt(key, stamp(), "a", 1, "skipped"))
        assert never_posted(cluster) == [key]
        assert list(everything_posted(cluster)) == [f"{key}: was given up as a doubt, and its sink can be asked"]
        engine.agent.sinks["room"].can_lookup = False
        assert list(everything_posted(cluster)) == []

    written("a", story)


def test_users_are_told_how_many_posts_are_missing() -> None:
    summary = Summary(took_s=1.0)
    summary.sometimes[MISSING] = 3
    assert facts(summary)["missing"] == 3


async def apart(cluster: Cluster) -> None:
    """Three processes, of which the first has been cut off for long."""
    for pid, name in enumerate("abc", 1):
        cluster.history.add("started", pid, name, pid)
    await cluster.until(lambda: False, 10.0)
    for name in "bc":
        cluster.cut("a", name)
        cluster.cut(name, "a")
    await cluster.until(lambda: False, 3.0)


def ran(cluster: Cluster, pid: int, name: str, epoch: int) -> None:
    cluster.history.add("begin", pid, name, "reply/m", epoch, 1)
    cluster.history.add("end", pid, name, "reply/m", epoch, 0)


def test_two_executors_on_one_side_are_not_excused_by_one_on_the_other() -> None:
    async def story(cluster: Cluster) -> None:
        await apart(cluster)
        ran(cluster, 1, "a", 2000)
        ran(cluster, 2, "b", 2000)
        assert list(one_executor_per_epoch(cluster)) == []
        ran(cluster, 3, "c", 2000)
        assert list(one_executor_per_epoch(cluster)) == ["reply/m: epoch 2000 ran on b and on c"]

    written("abc", story)


def test_replicas_with_different_texts_have_not_converged() -> None:
    async def story(cluster: Cluster) -> None:
        a, b = cluster.start("a", new=True), cluster.start("b")
        assert await cluster.until(lambda: len(b.membership.view.members) == 2 and cluster.converged(), 5.0)
        a.memory.texts.document.edit("notes", "", 0, ("only here",))
        assert a.ledger.document.digest == b.ledger.document.digest
        assert [text.partition(":")[0] for text in converged(cluster)] == ["not converged"]

    written("ab", story)
