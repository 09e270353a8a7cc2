"""Which entries of a task's attributes count, and that the others can be dropped."""

from functools import reduce
from itertools import permutations

from hypothesis import given
from hypothesis import strategies as st
from tests.crdt.records import attributes

from actonce_crdt import Attributes, TaskState, task
from actonce_crdt.history.proposals import spent_parts

entries_of_one_task = st.lists(attributes(st.just("t")), max_size=6)


def entry(*, epoch, stamp):
    return Attributes("t", stamp, "a", "t", False, epoch, b"", b"")


def joined(entries):
    return reduce(task.absorb, entries, TaskState())


def test_the_first_submission_and_the_last_entry_of_the_latest_run_count():
    submitted, repeated = entry(epoch=0, stamp=1), entry(epoch=0, stamp=2)
    replaced, latest = entry(epoch=2, stamp=3), entry(epoch=2, stamp=4)
    from_earlier_run = entry(epoch=1, stamp=9)
    for entries in permutations([submitted, repeated, replaced, latest, from_earlier_run]):
        assert joined(entries) == TaskState(submitted_attributes=submitted, attributes=latest)
        assert spent_parts(entries) == {repeated, replaced, from_earlier_run}


@given(entries_of_one_task, entries_of_one_task)
def test_no_later_entry_makes_a_spent_one_count(stored, later):
    kept = set(stored) - spent_parts(stored)
    assert len(kept) <= 2
    assert joined([*kept, *later]) == joined([*stored, *later])


@given(entries_of_one_task)
def test_a_state_is_written_down_with_its_attributes(entries):
    assert joined(task.records(joined(entries))) == joined(entries)
