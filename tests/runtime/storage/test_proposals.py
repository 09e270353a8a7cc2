"""Which proposals the next holder of a task must publish."""

import pytest

from actonce.storage.proposals import Body, Staged, due_proposals
from actonce_crdt import Done, Reopen, State, Task, encode


@pytest.mark.parametrize(("epoch", "is_due"), [(1, False), (2, False), (3, True)])
def test_a_retry_voids_the_proposals_up_to_its_own_epoch(epoch, is_due):
    outcome = Done("job/k", 2, "a", epoch, True, b"")
    staged = Staged(body=Body([encode(outcome)]), records=[outcome])
    staged.split(task="job/k", epoch=epoch, stamp=3, author="a")
    retry = Reopen("job/k", 4, "b", epoch=2, attempts=0, deaths=0)
    records = [Task("job/k", 1, "a", "job", b""), *staged.parts, retry]
    state = State.fold(((1, clock), record) for clock, record in enumerate(records))
    assert [due.outcome for due in due_proposals(state, "job/k")] == ([outcome] if is_due else [])
