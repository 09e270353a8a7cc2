"""One scenario for each rule of runtime/docs/internals/storage.md#the-archive."""

import asyncio
from collections import Counter
from dataclasses import replace

import pytest
from tests.agents import in_modes
from tests.simulation.archive.archiving import EXPIRING, Archiving, keys

from actonce import KeyReused
from actonce.core.errors import ArchiveDamaged
from actonce.core.ownership import owner
from actonce.core.settings import EAGER_ARCHIVE
from actonce.mesh.catch_up import Settled
from actonce.storage.archive_rows import task_key
from actonce.tasks.readiness import Terms
from actonce_crdt import unpack_value

BULKY = "x" * 4000
"""With `SLOW_LINK`, sixty such tasks take some seconds to copy."""
SLOW_LINK = 60_000.0


async def a_repeated_key_returns_the_archived_outcome():
    mesh = Archiving()
    await mesh.meet()
    await mesh.archive("a", keys(10), "first")
    mesh.kill("b")
    mesh.start("b")
    mesh.add("d")
    early = mesh.put("d", "k1", "first")  # before it has caught up
    assert await mesh.whole()
    for name in "abd":
        answers = mesh.put(name, "k0", "first")
        await mesh.happens(lambda answers=answers: answers, "the answer")
        assert not answers[0].new
        assert unpack_value(mesh.engine(name).inbox.outcome("reply/k0").result) == "first"
        with pytest.raises(KeyReused):
            mesh.put(name, "k0", "second")
    await mesh.settle()
    assert [answer.new for answer in early] == [False]
    assert set(mesh.runs.values()) == {1}


async def a_retry_finds_the_archived_steps_and_receipts():
    mesh = Archiving()
    await mesh.meet()
    await mesh.archive("a", ["f"], kind="flaky")
    mesh.broken = False
    mesh.engine("b").commands.retry("flaky/f", lambda outcome: None)
    await mesh.happens(lambda: (done := mesh.engine("c").ledger.task("flaky/f").done) and done.ok, "the retry")
    await mesh.settle()
    assert (mesh.runs["flaky/f"], mesh.steps["flaky/f"], mesh.feed.keys().count("flaky/f/#1")) == (2, 1, 1)


async def a_task_can_depend_on_an_archived_one():
    mesh = Archiving()
    await mesh.meet()
    await mesh.archive("a", ["before"])
    await mesh.archive("a", ["failed"], kind="flaky")
    mesh.submit("b", "reply", None, "after", after=["reply/before"])
    mesh.submit("b", "reply", None, "never", after=["flaky/failed"])
    await mesh.settle()
    assert (mesh.runs["reply/after"], mesh.runs["reply/never"]) == (1, 0)


async def only_missed_rows_cross_the_network():
    mesh = Archiving()
    await mesh.meet()
    await mesh.archive("a", keys(40), BULKY)
    await mesh.settle()
    await asyncio.sleep(3.0)
    assert sum(engine.archive_sync.counts["bytes_fetched"] for engine in mesh.live()) < 3 * len(BULKY)
    await mesh.archive("a", ["saves the cursors"])
    mesh.kill("c")
    await mesh.archive("a", keys(5, "missed"), BULKY)
    mesh.start("c")
    await mesh.settle()
    row_bytes = 2 * len(BULKY)  # payload and result
    assert 5 * row_bytes < mesh.engine("c").archive_sync.counts["bytes_fetched"] < 7 * row_bytes


async def behind(mesh, absent):
    """Sixty bulky tasks are archived while `absent` is down."""
    await mesh.meet()
    mesh.kill(absent)
    await mesh.archive("a", keys(60), BULKY)
    mesh.network.bytes_per_s = SLOW_LINK


async def the_source_dies_during_the_copy(follow=False):
    mesh = Archiving("ab" if follow else "abc")
    await behind(mesh, "b")
    if not follow:
        mesh.kill("c")
    copier = "f" if follow else "b"
    engine = mesh.add("f", follow=True) if follow else mesh.start("b")
    await mesh.happens(
        lambda: engine.ledger.document.client_count > 3 or engine.archive_sync.counts["rows_fetched"], "rows"
    )
    mesh.kill("a")
    await asyncio.sleep(2.0)
    lacking = [key for key in keys(60) if engine.ledger.task(f"reply/{key}").done is None]
    assert lacking
    assert mesh.engine("a").ledger.document.would_skip(engine.ledger.state_vector()), "it vouches for what it lacks"
    mesh.network.bytes_per_s = float("inf")
    for name in "abc"[: len(mesh.nodes) - follow]:
        if mesh.nodes[name].world.dead:
            mesh.start(name)
    await mesh.settle()
    assert all(mesh.engine(copier).ledger.task(f"reply/{key}").done for key in lacking)


async def the_source_of_a_follower_dies_during_the_copy():
    await the_source_dies_during_the_copy(follow=True)


async def a_long_copy_does_not_end_in_starting_alone():
    mesh = Archiving("ab", replace(EAGER_ARCHIVE, start_alone_after_s=1.5))
    await behind(mesh, "b")
    began = mesh.loop.time()
    engine = mesh.start("b")
    await mesh.happens(lambda: engine.membership.settled is not None, "catching up")
    assert engine.membership.settled is Settled.PEER
    assert mesh.loop.time() - began > 2.5
    await mesh.settle()


async def replicas_that_are_catching_up_serve_their_archive():
    mesh = Archiving(guard="available")
    await behind(mesh, "c")
    mesh.kill("a")
    mesh.kill("b")
    mesh.nodes["a"].join = mesh.nodes["c"].join = ("a", "c")
    mesh.start("a")
    mesh.start("c")
    await mesh.happens(lambda: all(mesh.has_row("c", f"reply/{key}") for key in reversed(keys(60))), "the copy")
    assert mesh.engine("a").membership.settled is None  # it waits for b


async def both_sides_keep_acting_while_they_copy():
    mesh = Archiving("ab", guard="available")
    await mesh.meet()
    mesh.cut("a", "b")
    mesh.cut("b", "a")
    await asyncio.sleep(3.0)
    await mesh.archive("a", keys(80, "a"), BULKY)
    await mesh.archive("b", keys(5, "b"), BULKY)
    mesh.network.bytes_per_s = SLOW_LINK
    mesh.network.held.clear()
    mesh.network.drop("a", "b")
    mesh.uncut("a", "b")
    mesh.uncut("b", "a")
    stopped = Counter()
    began = mesh.loop.time()
    while len(mesh.engine("b").membership.view.members) < 2:
        assert mesh.loop.time() - began < 60.0
        stopped.update(name for name in "ab" if not mesh.acts(name))
        await asyncio.sleep(0.1)
    assert mesh.loop.time() - began > 4.0
    assert max(stopped.values(), default=0) < 10, "one side stood still during the copy"
    await mesh.settle()


@in_modes(guard="available")
async def a_crash_loses_nothing_that_left_the_document():
    mesh = Archiving()
    await mesh.meet()
    for round_number in range(6):
        for key in keys(6, f"r{round_number}-"):
            mesh.submit("a", "reply", None, key)
        number = mesh.engine("b").ledger.archive.head.number
        await mesh.happens(lambda number=number: mesh.engine("b").ledger.archive.head.number > number, "an eviction")
        await asyncio.sleep(0.004 * round_number)
        mesh.kill("b")
        mesh.start("b")
        assert not mesh.failures
        assert await mesh.whole()
    await mesh.settle()


async def a_returning_replica_does_not_bring_expired_tasks_back():
    mesh = Archiving("abc", EXPIRING)
    await mesh.meet()
    await mesh.archive("a", keys(10))
    old = mesh.nodes["c"].disk.archive
    await mesh.happens(lambda: old.get(task_key("reply/k0")), "the row on c")
    mesh.kill("c")
    row = old.get(task_key("reply/k0"))
    await mesh.happens(lambda: not mesh.has_row("a", "reply/k0"), "the expiry")
    mesh.engine("a").ledger.merge_rows([(row.key, row.data)], 0)  # as its feed would, before it has read the floor
    assert not mesh.has_row("a", "reply/k0")
    mesh.start("c")
    await mesh.happens(lambda: not any(mesh.has_row("c", f"reply/{key}") for key in keys(10)), "the expiry on c")
    await mesh.settle()
    assert set(mesh.runs.values()) == {1}


async def an_expired_key_runs_again_although_its_owner_still_has_the_row():
    mesh = Archiving("ab", EXPIRING)
    await mesh.meet()
    mesh.engine("b").ledger.expiry.step = lambda: None  # its sweep lags
    await mesh.archive("a", keys(8), "first")
    await mesh.happens(lambda: not any(mesh.has_row("a", f"reply/{key}") for key in keys(8)), "the expiry on a")
    assert all(mesh.has_row("b", f"reply/{key}") for key in keys(8))
    for name in "ab":  # no pass comes, which would separate the two runs as well
        mesh.engine(name).compactor._next_pass = lambda now, acting: None
    await mesh.work("a", keys(8), "second")
    for name in "ab":
        await asyncio.sleep(0.1)
        assert {unpack_value(mesh.engine(name).ledger.task(f"reply/{key}").done.result) for key in keys(8)} == {
            "second"
        }


async def a_dependency_outlives_its_retention():
    mesh = Archiving("ab", EXPIRING)
    await mesh.meet()
    mesh.submit("a", "reply", None, "later", after=["reply/needed"], delay=12.0)
    await mesh.archive("a", ["needed", "unneeded"])
    await mesh.happens(lambda: not mesh.has_row("a", "reply/unneeded"), "the expiry")
    assert mesh.has_row("a", "reply/needed")
    await mesh.happens(lambda: mesh.runs["reply/later"], "the dependent task")
    await mesh.happens(lambda: not mesh.has_row("a", "reply/needed"), "the expiry of the dependency")


async def a_damaged_row_is_repaired_from_a_peer():
    mesh = Archiving()
    await mesh.meet()
    await mesh.archive("a", keys(5), "first")
    await mesh.settle()
    mesh.nodes["a"].disk.archive.flip(task_key("reply/k0"))
    with pytest.raises(ArchiveDamaged):
        mesh.put("a", "k0", "first")
    await asyncio.sleep(0.5)
    assert not mesh.engine("a").ledger.archive.incomplete
    assert unpack_value(mesh.engine("a").inbox.outcome("reply/k0").result) == "first"
    await mesh.settle()


async def a_damaged_row_does_not_read_as_never_done():
    mesh = Archiving("ab")
    await mesh.meet()
    await mesh.archive("a", keys(5))
    await mesh.settle()
    mesh.kill("b")
    mesh.nodes["a"].disk.archive.flip(task_key("reply/k0"))
    engine = mesh.engine("a")
    engine.inbox.add("reply/k0", "reply", b"\xc0", Terms())  # as a source would
    await mesh.work("a", ["unaffected"])
    await asyncio.sleep(3.0)
    assert mesh.runs["reply/k0"] == 1
    mesh.kill("a")
    mesh.start("a")
    mesh.start("b")
    await mesh.settle()
    assert mesh.runs["reply/k0"] == 1


async def a_salvaged_archive_is_refilled_before_its_replica_acts():
    mesh = Archiving()
    await mesh.meet()
    await mesh.archive("a", keys(60), BULKY)
    await mesh.settle()
    mesh.kill("c")
    disk = mesh.nodes["c"].disk
    disk.archive.salvage(disk.rng)  # its document is whole, so no update skips
    mesh.network.bytes_per_s = SLOW_LINK
    engine = mesh.start("c")
    assert not all(mesh.has_row("c", f"reply/{key}") for key in keys(60))
    await mesh.happens(lambda: engine.membership.settled is not None, "catching up")
    assert all(mesh.has_row("c", f"reply/{key}") for key in keys(60))
    await mesh.settle()


async def a_salvaged_replica_does_not_block_the_restart_of_the_others():
    mesh = Archiving("abc", replace(EAGER_ARCHIVE, start_alone_after_s=3.0))
    await mesh.meet()
    mesh.kill("b")
    await mesh.archive("a", keys(10))
    await asyncio.sleep(1.0)
    mesh.kill("a")
    mesh.kill("c")
    mesh.damage("a", "torn")
    for name in "abc":
        mesh.start(name)
    assert await mesh.whole()
    await mesh.settle()


async def a_follower_cannot_vouch_for_a_salvaged_archive():
    mesh = Archiving("ab")
    await mesh.meet()
    await mesh.archive("a", keys(10))
    mesh.add("f", follow=True)
    await mesh.settle()
    mesh.kill("a")
    mesh.kill("b")
    disk = mesh.nodes["a"].disk
    disk.archive.salvage(disk.rng)
    engine = mesh.start("a")
    await mesh.happens(lambda: all(mesh.has_row("a", f"reply/{key}") for key in keys(10)), "the rows of the follower")
    await asyncio.sleep(2.0)
    assert not engine.ledger.archive.head.complete


async def a_row_arrives_however_long_it_takes():
    mesh = Archiving("ab")
    await mesh.meet()
    mesh.kill("b")
    await mesh.archive("a", ["large"], 100, kind="long")
    mesh.network.bytes_per_s = 100_000.0
    mesh.start("b")
    await mesh.happens(lambda: mesh.has_row("b", "long/large"), "the row")


async def a_returning_replica_does_not_join_two_runs_of_a_key():
    mesh = Archiving("ab", replace(EXPIRING, compact_after_entries=512))
    await mesh.meet()
    ours = [key for key in keys(40) if owner(f"reply/{key}", mesh.engine("a").membership.in_play(), bool).name == "a"]
    await mesh.work("a", ours[:1], "first")
    await asyncio.sleep(0.1)
    mesh.kill("b")
    task = f"reply/{ours[0]}"
    assert mesh.engine("b").ledger.state.knows(task)
    await mesh.happens(lambda: task not in mesh.engine("a").ledger.tasks, "the expiry")
    mesh.submit("a", "reply", "second", ours[0], delay=4.0)
    mesh.start("b")
    await mesh.happens(lambda: mesh.runs[task] == 2, "the second run")


async def drift_is_found_by_the_fingerprint():
    mesh = Archiving("ab")
    await mesh.meet()
    await mesh.archive("a", keys(5))
    await asyncio.sleep(3.0)
    archive = mesh.engine("b").ledger.archive
    archive.delete(archive.get(task_key("reply/k0")))
    archive.commit()
    await mesh.happens(lambda: mesh.has_row("b", "reply/k0"), "the repair")
    await mesh.settle()


async def ram_does_not_grow_with_history():
    mesh = Archiving("ab")
    await mesh.meet()
    for batch in range(8):
        await mesh.work("a", keys(20, f"b{batch}-"))
        await asyncio.sleep(0.4)
        assert max(len(engine.ledger.state.tasks) for engine in mesh.live()) <= 25
    mesh.kill("b")
    engine = mesh.start("b")
    assert len(engine.ledger.state.tasks) <= 25
    await mesh.settle()


SCENARIOS = (
    a_repeated_key_returns_the_archived_outcome,
    a_retry_finds_the_archived_steps_and_receipts,
    a_task_can_depend_on_an_archived_one,
    only_missed_rows_cross_the_network,
    the_source_dies_during_the_copy,
    the_source_of_a_follower_dies_during_the_copy,
    a_long_copy_does_not_end_in_starting_alone,
    replicas_that_are_catching_up_serve_their_archive,
    both_sides_keep_acting_while_they_copy,
    a_crash_loses_nothing_that_left_the_document,
    a_returning_replica_does_not_bring_expired_tasks_back,
    an_expired_key_runs_again_although_its_owner_still_has_the_row,
    a_dependency_outlives_its_retention,
    a_damaged_row_is_repaired_from_a_peer,
    a_damaged_row_does_not_read_as_never_done,
    a_salvaged_archive_is_refilled_before_its_replica_acts,
    a_salvaged_replica_does_not_block_the_restart_of_the_others,
    a_follower_cannot_vouch_for_a_salvaged_archive,
    a_row_arrives_however_long_it_takes,
    a_returning_replica_does_not_join_two_runs_of_a_key,
    drift_is_found_by_the_fingerprint,
    ram_does_not_grow_with_history,
)
