"""Seals and proposals: what a state ignores follows from its set of entries, and compaction loses none of it."""

import random
from itertools import permutations

import pytest

from actonce_crdt import (
    Cut,
    Done,
    Doubt,
    Intent,
    Note,
    Proposal,
    Receipt,
    Rules,
    Seal,
    State,
    Step,
    Task,
    Try,
    decode,
    fold_task,
    note_fields,
    rewrite,
)
from actonce_crdt.history.proposals import as_published, spent_parts

TASK = Task("t", 1, "a", "k", b"")


def step(epoch, stamp):
    return Step(f"t/{epoch}.{stamp}", stamp, "a", "t", epoch, stamp, 0, "", 0, "s", "", b"")


def note(kind, epoch, stamp):
    return Step(f"t/0.{epoch}.{stamp}", stamp, "a", "t", 0, stamp, epoch, "", 0, *note_fields(kind, "", ""), b"")


def intent(epoch, stamp, key="t/post"):
    return Intent(key, stamp, "a", "t", epoch, "out", bytes([epoch]))


def proposal(epoch, stamp):
    return Proposal(f"?{epoch}.{stamp}", stamp, "a", "t", epoch, 0, b"data", b"")


def seal(epoch, base=0, until=0):
    return Seal("t", 9, "b", epoch, base, until)


def fold(*records):
    return State.fold(((1, clock), record) for clock, record in enumerate((TASK, *records)))


def test_a_seal_leaves_out_the_rest_of_its_base_and_the_runs_between():
    late = [step(1, 3), note(Note.BEGAN, 1, 4), intent(1, 5), Try("t", 6, "a", 1, 1, 0, ""), proposal(2, 1)]
    state = fold(step(1, 2), *late, seal(3, 1, 2), step(3, 1))
    assert state.steps_of("t") == [step(1, 2), step(3, 1)]
    assert (state.effects_of("t"), state.tasks["t"].tries, state.unpublished) == ([], None, {})
    assert set(state.ignored["t"].values()) == set(late)


def test_a_successors_intent_counts_in_place_of_an_earlier_unsent_one():
    state = fold(intent(1, 2), Doubt("t/post", 3, "a", 1, "refused"), seal(2), intent(2, 4))
    assert (state.effects["t/post"].intent, state.effects["t/post"].doubt) == (intent(2, 4), None)


def test_a_dismissal_goes_with_its_error_unless_an_operator_wrote_it():
    records = [intent(1, 2), step(1, 3), Doubt("t/post", 3, "a", 0, "skipped"), seal(2, 1, 2)]
    assert {fold(*order).effects["t/post"].doubt for order in permutations(records)} == {None}
    by_operator = Doubt("t/post", 4, "a", 0, "skipped")
    assert fold(*records, by_operator).effects["t/post"].doubt == by_operator


def test_receipts_and_notes_from_outside_are_never_ignored():
    state = fold(seal(2), intent(1, 2), Receipt("t/post", 3, "a", 1, b""), note(Note.REPLIED, 1, 4))
    assert not state.ignored
    assert state.effects_of("t") == ["t/post"]


def test_a_later_seal_revives_what_one_that_nobody_continued_left_out():
    assert fold(step(1, 2), seal(2), step(2, 3), seal(3, 1, 2)).steps_of("t") == [step(1, 2)]
    assert fold(step(1, 2), seal(2), step(2, 3), seal(3, 2, 3)).steps_of("t") == [step(2, 3)]


def test_compaction_keeps_ignored_entries():
    late = [step(1, 2), intent(1, 3), proposal(1, 4), Try("t", 5, "a", 1, 1, 0, "")]
    state = fold(*late, seal(2), intent(2, 6))
    rules = Rules(retention=lambda task: 0, pinned=lambda task: False)
    made = rewrite(state, [(1, clock) for clock in range(1, 5)], {}, None, rules, Cut("a", 9, "a"))
    assert set(map(decode, made.entries)) == set(late)


def test_a_proposal_is_spent_once_it_is_published_or_its_task_has_succeeded():
    first, second = proposal(1, 2), proposal(1, 3)
    records = [first, as_published(first), second]
    assert fold(*records).unpublished == {"t": {second.key: second}}
    assert spent_parts([*records, Done("t", 4, "a", 1, False, b"")]) == {first}
    assert spent_parts([*records, Done("t", 4, "a", 1, True, b"")]) == set(records)


def random_record(rng):
    epoch, stamp, key = rng.randint(1, 4), rng.randint(1, 3), rng.choice(["t/x", "t/y"])
    return rng.choice(
        [
            seal(epoch, rng.randrange(epoch), stamp),
            step(epoch, stamp),
            proposal(epoch, stamp),
            as_published(proposal(epoch, stamp)),
            Try("t", stamp, "a", epoch, stamp, 0, ""),
            intent(epoch, stamp, key),
            Receipt(key, stamp, "a", epoch, b""),
            Doubt(key, stamp, "a", epoch, "refused"),
        ]
    )


@pytest.mark.parametrize("seed", range(20))
def test_the_view_follows_from_the_set_of_entries(seed):
    rng = random.Random(seed)
    state, present = fold(), {}
    for clock in range(60):
        if present and rng.random() < 0.3:
            entry_id = rng.choice(sorted(present))
            del present[entry_id]
            state.remove(entry_id)
        else:
            present[2, clock] = random_record(rng)
            state.add((2, clock), present[2, clock])
        shuffled = rng.sample(list(present.values()), len(present))
        again = fold(*shuffled)
        assert (state.canonical(), state.unpublished) == (again.canonical(), again.unpublished)
        assert (state.tasks["t"], dict(state.effects)) == fold_task([TASK, *shuffled])
    state.remove_keys([TASK, *present.values()])
    assert (len(state), state.ignored, state.known_tasks()) == (0, {}, [])
