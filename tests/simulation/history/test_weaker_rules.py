"""The search notices when one part of the rule of one history is removed."""

import pytest
from msgspec.structs import replace
from tests.simulation.history.search.trials import TRIALS, Subject

from actonce.tasks import commits
from actonce.tasks.commits import Commits
from actonce.tasks.sealing import Sealing
from actonce_crdt.entries import reencode


def no_seals(patch):
    patch.setattr(Sealing, "is_due", lambda self, task, epoch: False)


def no_proposals(patch):
    patch.setattr(Commits, "proposes", lambda self, spec: False)


def no_wait_for_the_majority(patch):
    patch.setattr(Commits, "_publish_when_committed", Commits._publish_all)


def no_inherited_proposals(patch):
    patch.setattr(commits, "due_proposals", lambda state, task: [])


def new_stamps(patch):
    publish = Commits._publish

    def restamp(self, staged):
        if staged.parts[0].author != self._ledger.name:
            staged.records[:] = [replace(record, stamp=self._ledger.stamp()) for record in staged.records]
            staged.body.entries[:] = map(reencode, staged.records)
        publish(self, staged)

    patch.setattr(Commits, "_publish", restamp)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("remove_part", "program", "count"),
    [
        (no_seals, 24, 200),
        (no_proposals, 3, TRIALS),
        (no_wait_for_the_majority, 3, TRIALS),
        (no_inherited_proposals, 5, TRIALS),
        (new_stamps, 3, TRIALS),
    ],
)
def test_the_search_finds_a_wrong_history(remove_part, program, count, bug_patch):
    remove_part(bug_patch)
    subject = Subject(program, voters=3)
    trials = map(subject.trial, subject.plans(count).values())
    kinds = ({difference.kind for difference in trial.differences} for trial in trials)
    assert any(found and found.isdisjoint({"engine failed", "unfinished"}) for found in kinds)
