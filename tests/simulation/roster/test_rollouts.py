"""Replacing machines loses nothing: readiness, leaving, `retire` and the autopilot wait for a complete copy."""

import asyncio
from functools import partial
from unittest.mock import patch

import pytest
from tests.marks import first_is_quick
from tests.runtime.harness import run
from tests.simulation.roster import planted_copies
from tests.simulation.roster.replacing import LIMIT
from tests.simulation.roster.rollouts import COPY_S_MAX, VALUE_BYTES, Studio, run_rollout

from actonce.core.errors import WrongState
from actonce.engine.retirement import Retired
from actonce.facade.commands import Commands
from actonce.facade.queries import Queries
from actonce.facade.status.steps import finish
from actonce.features.quotas.service import Quotas
from actonce.mesh.blobs import repair
from actonce.server.http.metrics import metrics

SLOW_BYTES_PER_S = 20_000
SCENES = 4
BLOBS = 4 * SCENES


@pytest.mark.seeds(quick=[1], slow=[832513687], release=[2], soak=range(3, 13))
@pytest.mark.draws_modes
def test_a_rollout_with_crashes_over_slow_links_loses_nothing(seed):
    violations, seen = run_rollout(seed)
    assert not violations
    assert seen["acknowledged tasks"] >= 2


@pytest.mark.slow
@pytest.mark.parametrize(
    ("plant", "shows"), [(planted_copies.ready_without_blobs, 2), (planted_copies.leaver_does_not_wait, 11)]
)
def test_the_seeds_find_a_planted_loss(plant, shows, catch, bug_patch):
    with bug_patch.context() as patch:
        plant(patch)
        catch(shows, lambda seed: any("is lost" in one for one in run_rollout(seed)[0]))
    assert not run_rollout(shows)[0]


async def copying(names="a", **options):
    """A mesh with data, and the replica n that has begun to copy it over slow links."""
    studio = await Studio(**options).form(names)
    await studio.fill(SCENES)
    studio.network.bytes_per_s = SLOW_BYTES_PER_S / len(names)
    studio.add("n")
    await studio.sure(lambda: len(studio.nodes["n"].disk.blobs.files) >= 1 and studio.engine("a").copies.lacking())
    return studio


def has_warning(studio, name, text):
    return any(text in warning for warning in studio.warnings(name))


def retire(studio, name, **options):
    replies = []
    Commands(studio.engine("n")).retire_replica(name, replies.append, stopped=True, **options)
    return replies


async def joiner_waits_for_blobs():
    studio = await copying()
    assert Queries(studio.engine("n")).is_acting()
    await studio.sure(lambda: studio.is_ready("n"), COPY_S_MAX)
    assert not studio.losses()


async def joiner_restarts():
    studio = await copying()
    studio.kill("n")
    studio.restart("n")
    await studio.sure(lambda: studio.is_ready("n"), COPY_S_MAX)
    assert not studio.losses()


async def source_is_down(*, joiner_restarts):
    studio = await copying()
    studio.kill("a")
    await asyncio.sleep(10)
    if joiner_restarts:
        studio.kill("n")
        studio.restart("n")
    assert not await studio.until(lambda: studio.is_ready("n"), 60)
    assert has_warning(studio, "n", "a may hold large values that are missing here")
    studio.restart("a")
    await studio.sure(lambda: studio.is_ready("n"), COPY_S_MAX)
    assert not studio.losses()


async def source_is_cut_off():
    studio = await copying()
    studio.network.cut({"a"}, {"n"})
    assert not await studio.until(
        lambda: len(studio.engine("n").membership.in_play()) == 1 and studio.is_ready("n"), 90
    )
    studio.network.heal()
    await studio.sure(lambda: studio.is_ready("n"), COPY_S_MAX)
    assert not studio.losses()


async def last_copy_leaves(names="a"):
    studio = await copying(names, drain_s=COPY_S_MAX)
    leaving = asyncio.gather(*map(studio.leave, names))
    await studio.sure(lambda: has_warning(studio, "a", "may hold the last copy") or leaving.done())
    assert not leaving.done()
    began = studio.loop.time()
    await leaving
    assert studio.loop.time() - began < COPY_S_MAX / 2
    assert not studio.losses()


async def with_long_text():
    studio = await Studio(drain_s=COPY_S_MAX).form("a")
    for number in range(20):
        studio.submit("a", "write", 10_000, f"w{number}")
    await studio.sure(lambda: len(studio.engine("a").texts.read("log").text) == 200_000)
    await studio.sure(lambda: not studio.engine("a").ledger.archive.is_empty)
    studio.network.bytes_per_s = SLOW_BYTES_PER_S
    return studio, studio.add("n")


async def joiner_waits_for_texts():
    """A handler that ran sooner would read an empty text."""
    studio, joiner = await with_long_text()
    await studio.sure(Queries(joiner).is_acting, COPY_S_MAX)
    assert joiner.texts.read("log").text == studio.engine("a").texts.read("log").text


async def leaver_waits_for_rows_and_texts():
    studio, joiner = await with_long_text()
    leaver = studio.engine("a")
    await studio.sure(lambda: "n" in leaver.gossip.sessions)
    await studio.leave("a")
    assert joiner.texts.read("log").text == leaver.texts.read("log").text
    assert all(joiner.ledger.task(f"write/w{number}").done for number in range(20))


async def permits_wait_for_a_new_peer():
    studio = await Studio().form("a")
    await asyncio.sleep(1)
    studio.network.delay_s = (0.01, 0.01)
    with patch.object(Quotas, "linked", lambda *args: None):  # it reports its demand late, as release 0.3.0 does
        studio.add("n")
    await studio.sure(lambda: studio.is_ready("n"))
    await studio.leave("a")
    await studio.until(lambda: studio.permits() == LIMIT, 5)
    assert studio.permits() == LIMIT


async def vote_follows_the_copy():
    studio = await copying("abc", guard="majority")
    await studio.sure(lambda: studio.voters() == list("abcn"), COPY_S_MAX)
    assert not studio.losses()
    await studio.sure(lambda: studio.is_ready("n"))


TRAPS = {
    "joiner": (joiner_waits_for_blobs, planted_copies.ready_without_blobs),
    "joiner restarts": (joiner_restarts, planted_copies.ready_without_blobs),
    "source down": (partial(source_is_down, joiner_restarts=False), planted_copies.unreachable_taken_for_lost),
    "both down": (partial(source_is_down, joiner_restarts=True), planted_copies.unreachable_taken_for_lost),
    "source cut off": (source_is_cut_off, planted_copies.unreachable_taken_for_lost),
    "last copy": (last_copy_leaves, planted_copies.leaver_does_not_wait),
    "all leave": (partial(last_copy_leaves, "abc"), planted_copies.leaver_does_not_wait),
    "texts": (joiner_waits_for_texts, planted_copies.texts_not_awaited),
    "rows and texts": (leaver_waits_for_rows_and_texts, planted_copies.leaver_does_not_wait),
    "permits": (permits_wait_for_a_new_peer, planted_copies.permits_leave_unasked),
    "vote": (vote_follows_the_copy, planted_copies.votes_before_copy),
}


@pytest.mark.parametrize("trap", first_is_quick(TRAPS))
def test_a_trap_is_avoided_and_its_planted_bug_is_caught(trap, bug_patch):
    scenario, plant = TRAPS[trap]
    run(scenario)
    plant(bug_patch)
    with pytest.raises(AssertionError):
        run(scenario)


def test_a_joiner_waits_for_more_blobs_than_its_queues_hold(monkeypatch):
    monkeypatch.setattr(repair, "QUEUE_MAX", 3)
    monkeypatch.setattr(repair, "PAGE_DIGESTS", 2)
    monkeypatch.setattr(repair, "DOWNLOADS_MAX", 1)
    run(joiner_waits_for_blobs)


def test_a_copy_stores_its_first_blob_long_before_its_last():
    async def scenario():
        studio = await copying()
        downloads = studio.engine("n").blobs.downloads.active.values()
        assert len(downloads) == BLOBS - 1
        assert sum(download.received for download in downloads) < 2 * VALUE_BYTES

    run(scenario)


def test_status_and_metrics_show_how_far_a_copy_has_come():
    async def scenario():
        studio = await copying()
        for name, who in (("a", "n"), ("n", "this replica")):
            assert studio.copies(name)["under_replicated"]
            (row,) = studio.copies(name)["lacking"]
            assert (row["replica"], row["starting"], row["blobs_held"] + row["blobs_lacking"]) == ("n", True, BLOBS)
            assert has_warning(studio, name, f"{who} has an incomplete copy: it lacks {row['blobs_lacking']} of 16 ")
            assert "\nactonce_mesh_under_replicated 1\n" in finish(metrics(Queries(studio.engine(name))))
        assert f"\nactonce_blobs_lacking {row['blobs_lacking']}\n" in finish(metrics(Queries(studio.engine("n"))))
        await studio.sure(lambda: studio.is_ready("n") and studio.is_quiet(), COPY_S_MAX)
        for name in "an":
            assert (studio.copies(name), studio.warnings(name)) == ({"under_replicated": False, "lacking": []}, [])
            assert "\nactonce_mesh_under_replicated 0\n" in finish(metrics(Queries(studio.engine(name))))

    run(scenario)


def test_a_leaver_does_not_wait_for_a_joiner_if_another_peer_has_everything():
    async def scenario():
        studio = await copying("ab")
        began = studio.loop.time()
        await studio.leave("a")
        assert studio.loop.time() - began < 2
        assert not studio.is_ready("n")

    run(scenario)


def test_a_blob_that_nobody_has_delays_neither_readiness_nor_leaving():
    async def scenario():
        studio = await Studio().form("ab")
        await studio.fill(1)
        lost = min(studio.nodes["a"].disk.blobs.files)
        for name in "ab":
            del studio.nodes[name].disk.blobs.files[lost]
        studio.add("n")
        await studio.sure(lambda: studio.is_ready("n"), 8)
        assert has_warning(studio, "n", "1 large values are missing here")
        for name in "ab":
            began = studio.loop.time()
            await studio.leave(name)
            assert studio.loop.time() - began < 2

    run(scenario)


def test_the_wait_for_a_source_that_never_returns_ends():
    async def scenario():
        studio = await copying(compact_absent_after_s=40.0)
        studio.kill("a")
        assert not await studio.until(lambda: studio.is_ready("n"), 40)
        await studio.sure(lambda: studio.is_ready("n"), 10)
        assert studio.copies("n")["under_replicated"]

    run(scenario)


def test_a_joiner_whose_disk_is_full_stays_unready():
    async def scenario():
        studio = await copying(compact_absent_after_s=10.0)
        studio.network.bytes_per_s = float("inf")
        studio.nodes["n"].disk.blobs.full = True
        assert not await studio.until(lambda: studio.is_ready("n"), 25)
        studio.nodes["n"].disk.blobs.full = False
        await studio.sure(lambda: studio.is_ready("n"))
        assert not studio.losses()

    run(scenario)


def test_retire_refuses_the_holder_of_the_last_copy_unless_the_data_is_given_up():
    async def scenario():
        studio = await copying()
        studio.kill("a")
        for wait_s in (0.5, 20):  # while the downloads go on, and when they were given up
            await asyncio.sleep(wait_s)
            with pytest.raises(WrongState, match="a may hold the last copy"):
                retire(studio, "a")
        replies = retire(studio, "a", lose_data=True)
        await studio.sure(lambda: replies and studio.is_ready("n"), 5)
        assert isinstance(replies[0], Retired)

    run(scenario)


def test_retire_accepts_a_replica_whose_data_a_member_has():
    async def scenario():
        studio = await copying("ab")
        studio.kill("a")
        await asyncio.sleep(1)
        replies = retire(studio, "a")
        await studio.sure(lambda: replies)
        assert isinstance(replies[0], Retired)
        assert not studio.is_ready("n")

    run(scenario)


def test_a_joiner_that_copies_gets_its_vote_when_a_voter_is_lost():
    async def scenario():
        studio = await copying("abc", guard="majority")
        studio.kill("c")
        await studio.sure(lambda: studio.voters() == list("abn"))
        assert studio.losses()

    run(scenario)


def test_a_joiner_that_restarts_is_not_ready_while_the_roster_lists_the_voter_that_it_replaces():
    async def scenario():
        studio = await Studio(guard="majority").form("bcd")
        await studio.leave("d")
        studio.add("a")
        await studio.sure(lambda: studio.voters("b") == list("abcd"))
        studio.kill("a")
        await asyncio.sleep(5)
        assert studio.voters("b") == list("abcd")
        studio.restart("a")
        await studio.sure(lambda: studio.is_ready("a"))
        assert studio.voters("a") == list("abc")

    run(scenario)


def test_a_single_voter_hands_over_to_a_member_whose_name_sorts_first():
    async def scenario():
        studio = await Studio(guard="majority").form("ba")
        await studio.leave("b")
        assert studio.voters() == ["a"]

    run(scenario)
