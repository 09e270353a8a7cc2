"""Each rule of the archive is removed in turn, and the scenario that is there for it must fail."""

import pytest
from tests.simulation.archive import scenarios

from actonce.mesh.archive_sync import ArchiveSync
from actonce.mesh.compaction import Compactor
from actonce.sim.cluster import simulate
from actonce.storage.archive import Archive
from actonce.storage.archive_rows import is_intact
from actonce.storage.expiry import Expiry
from actonce.storage.ledger import Ledger
from actonce.storage.residency import Residency
from actonce.storage.retention import Retention

pytestmark = pytest.mark.slow


def skipping_update_applied_at_once(patch):
    patch.setattr(ArchiveSync, "hold", lambda self, session, apply: apply())


def archived_in_a_later_commit(patch):
    def append(self, rows, durable):
        self._world.journal.append(rows, durable)
        self._world.call_later(0.05, self.archive.commit)

    patch.setattr(Ledger, "_append", append)
    patch.setattr(Expiry, "step", lambda self: None)  # which would commit the rows


def new_entry_ignores_the_row(patch):
    patch.setattr(Residency, "prepare", lambda self, record: None)


def starts_alone_while_copying(patch):
    patch.setattr(ArchiveSync, "is_catching_up", False)


def admitted_before_it_caught_up(patch):
    patch.setattr(ArchiveSync, "is_caught_up", lambda self, peer: True)


def damaged_row_reads_as_absent(patch):
    def get(self, key):
        pending = self._uncommitted.get(key)
        row = pending.row if pending is not None else self._world.archive.get(key)
        return row if row is not None and is_intact(row) else None

    patch.setattr(Archive, "get", get)


def expired_rows_imported(patch):
    merge_rows = Ledger.merge_rows

    def merge_all(self, rows, horizon):
        with pytest.MonkeyPatch.context() as inner:
            inner.setattr(Expiry, "may_forget", lambda self, task, contents: False)
            merge_rows(self, rows, horizon)

    patch.setattr(Ledger, "merge_rows", merge_all)


def old_row_joined_with_the_new_run(patch):
    patch.setattr(Residency, "drop_superseded", lambda self: [])


def expired_run_archived_with_the_new_one(patch):
    patch.setattr(Residency, "_discard_expired_run", lambda self, task, gone: gone)


def dependencies_expire(patch):
    patch.setattr(Retention, "dependencies", lambda self, tasks: iter(()))


def finished_tasks_copied_forward(patch):
    patch.setattr(Compactor, "_archived_rule", lambda self: None)


@pytest.mark.parametrize(
    ("plant", "scenario"),
    [
        (skipping_update_applied_at_once, scenarios.the_source_dies_during_the_copy),
        (skipping_update_applied_at_once, scenarios.the_source_of_a_follower_dies_during_the_copy),
        (archived_in_a_later_commit, scenarios.a_crash_loses_nothing_that_left_the_document),
        (new_entry_ignores_the_row, scenarios.a_retry_finds_the_archived_steps_and_receipts),
        (starts_alone_while_copying, scenarios.a_long_copy_does_not_end_in_starting_alone),
        (starts_alone_while_copying, scenarios.a_salvaged_archive_is_refilled_before_its_replica_acts),
        (admitted_before_it_caught_up, scenarios.both_sides_keep_acting_while_they_copy),
        (damaged_row_reads_as_absent, scenarios.a_damaged_row_does_not_read_as_never_done),
        (expired_rows_imported, scenarios.a_returning_replica_does_not_bring_expired_tasks_back),
        (old_row_joined_with_the_new_run, scenarios.an_expired_key_runs_again_although_its_owner_still_has_the_row),
        (expired_run_archived_with_the_new_one, scenarios.a_returning_replica_does_not_join_two_runs_of_a_key),
        (dependencies_expire, scenarios.a_dependency_outlives_its_retention),
        (finished_tasks_copied_forward, scenarios.ram_does_not_grow_with_history),
    ],
    ids=lambda value: value.__name__,
)
def test_the_scenario_catches_it(plant, scenario, bug_patch):
    plant(bug_patch)
    with pytest.raises(AssertionError):
        simulate(scenario)
