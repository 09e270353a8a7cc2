"""Erasure in the simulator: scenarios, seeded faults and planted bugs."""

import pytest
from msgspec import structs
from tests.runtime.harness import run
from tests.simulation.erasure import erasing
from tests.simulation.erasure.erasing import Assistant, after

from actonce.core.errors import WrongState
from actonce.core.settings import EAGER_ARCHIVE, LAN
from actonce.features.conversations import erasure
from actonce.mesh.blobs.service import Blobs
from actonce.mesh.texts import Texts
from actonce.storage import eraser
from actonce.storage.ledger import Ledger
from actonce.storage.scopes import scope_of
from actonce.tasks.intake import inbox
from actonce_crdt.erasure.state import unconfirmed

CONNECTED = [
    erasing.everything_goes,
    erasing.a_running_turn_is_stopped,
    erasing.a_handler_says_goodbye,
    erasing.the_request_overtakes_a_message,
    erasing.reminders_end,
]
APART = [erasing.an_absent_replica_holds_unread_entries, erasing.the_other_side_goes_on, erasing.clocks_are_wrong]


@pytest.mark.slow
@pytest.mark.parametrize("settings", [LAN, EAGER_ARCHIVE], ids=["document", "archive"])
@pytest.mark.parametrize("scenario", CONNECTED + APART)
def test_scenario(scenario, settings):
    run(lambda: scenario(settings=settings))


@pytest.mark.slow
@pytest.mark.parametrize("scenario", CONNECTED)
def test_scenario_under_a_guard(scenario):
    run(lambda: scenario(guard="majority"))


def test_a_child_is_erased_after_its_turn_has_expired():
    run(erasing.a_child_outlives_its_turn)


@pytest.mark.seeds(quick=[1], slow=[66], soak=[2, 3, 4, 5, *range(100, 400)])
@pytest.mark.draws_modes(but=[66])
def test_nothing_returns_under_faults(seed):
    run(erasing.under_faults, seed)


def test_a_replica_that_reads_an_erasure_right_after_a_stall_confirms_it():
    async def scenario():
        lab = Assistant()
        await lab.form()
        await lab.ask("c", 1)
        lab.pause("c")
        await lab.lapse(10)
        await lab.erase()
        lab.resume("c")
        await lab.erased()
        await lab.sure(lambda: not unconfirmed(lab.engine("a").ledger.archive.erasure(scope_of(erasing.ADA))), 30)

    run(scenario)


@pytest.mark.modes(guard="available")
def test_a_follower_erases_and_an_empty_disk_spares_later_turns():
    async def scenario():
        lab = Assistant(settings=EAGER_ARCHIVE)
        lab.nodes["c"].follow = True
        await lab.form("ab")
        lab.start("c")
        await lab.ask("a", 1, times=2000)
        await lab.sure(lambda: "c" in lab.holders())
        await lab.erase()
        await lab.sure(lambda: not lab.holders())
        await lab.ask("b", 2, "hello")
        lab.kill("b")
        lab.wipe("b")
        lab.start("b")
        assert await lab.ask("b", 3, "again") == after("hello")
        assert lab.task("b", 2).done.ok

    run(scenario)


def test_a_backup_keeps_the_replica_pending_and_a_shared_blob_stays():
    async def scenario():
        lab = Assistant("a")
        engine = await lab.form()
        await lab.ask("a", "bob", "tea", chat="bob", times=9000)
        await lab.ask("a", 1, "tea", times=9000)
        await lab.ask("a", 2, times=2000)
        blobs = lab.nodes["a"].disk.blobs
        blobs.pinned = True
        await lab.erase()
        await lab.lapse(20)
        assert lab.status()["pending"] == ["a"]
        blobs.pinned = False
        await lab.erased()
        assert len(blobs.files) == 1
        with pytest.raises(WrongState, match="erased"):
            engine.commands.retry("chat/1", print)

    run(scenario)


def test_streams_and_notes_are_dropped():
    async def scenario():
        lab = Assistant("a")
        engine = await lab.form()
        await lab.say("a", 1, waits=True)
        await lab.sure(lambda: engine.streams.total_bytes > 0)
        engine.steps.report(engine.executor.running["chat/1"], erasing.MARKER)
        await lab.erase()
        await lab.erased()
        assert engine.streams.total_bytes == 0
        assert erasing.MARKER not in str(engine.notes)

    run(scenario)


def confirm_without_extending(known, ours, join=erasure.join_erasures):
    return join(known, erasure.replace(ours, acted=(), submitted=()))


def screen_only_erasures(self, records, screen=eraser.Eraser.screen):
    screen(self, [record for record in records if isinstance(record, eraser.Erase)])


def origin_elsewhere(*fields, origin=inbox.Origin, **named):
    return origin(*fields, **named | {"conversation": "chat/nobody"})


PLANTED = {
    "no snapshot": (Ledger, "snapshot", lambda self: True, erasing.everything_goes, "holds the marker"),
    "blobs stay": (Blobs, "collect_now", lambda self: (), erasing.everything_goes, "holds the marker"),
    "texts stay": (Texts, "empty_erased", lambda self, scopes: (), erasing.everything_goes, "holds the marker"),
    "wrong origin": (inbox, "Origin", origin_elsewhere, erasing.a_child_outlives_its_turn, "holds the marker"),
    "no farewell": (eraser, "FAREWELL_S", 0, erasing.a_handler_says_goodbye, "farewell was lost"),
    "queue erased": (
        erasure.Erasures,
        "_start",
        lambda self, name, turn, start=erasure.Erasures._start: start(
            self, name, structs.replace(turn, position=2**63)
        ),
        erasing.a_handler_says_goodbye,
        "afresh",
    ),
    "by time alone": (erasure, "join_erasures", confirm_without_extending, erasing.the_other_side_goes_on, "holds the"),
    "not screened": (
        eraser.Eraser,
        "screen",
        screen_only_erasures,
        erasing.an_absent_replica_holds_unread_entries,
        "returned",
    ),
}


@pytest.mark.slow
@pytest.mark.parametrize("bug", PLANTED)
def test_a_planted_bug_is_caught(bug, bug_patch):
    target, name, replacement, scenario, symptom = PLANTED[bug]
    bug_patch.setattr(target, name, replacement)
    with pytest.raises(AssertionError, match=symptom):
        run(scenario)
