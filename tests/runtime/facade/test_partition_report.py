"""What the heal report makes of entries, one case at a time."""

from itertools import permutations
from typing import Any

import pytest

from actonce.facade.status import partition_report
from actonce_crdt import (
    Claim,
    Done,
    Doubt,
    Intent,
    MemoryWrite,
    Receipt,
    Record,
    Reopen,
    State,
    Step,
    Task,
    order,
    pack_value,
    place,
)

TASK, EFFECT, NOTHING = "reply/k", "reply/k/#1", pack_value(None)
LOW, HIGH = sorted("ab", key=lambda name: order(TASK, name))
"""In one epoch the claim of `HIGH` wins."""


def claim(author: str, epoch: int, stamp: int, holder: str = "") -> Claim:
    return Claim(TASK, stamp, author, epoch, 1, holder, 1 if holder else 0)


def done(author: str, epoch: int, stamp: int, how: str = "") -> Done:
    return Done(TASK, stamp, author, epoch, not how, pack_value(author), how)


def failure(author: str, epoch: int, stamp: int) -> Done:
    return Done(TASK, stamp, author, epoch, False, pack_value("it has failed"))


def intent(author: str, epoch: int, stamp: int) -> Intent:
    return Intent(EFFECT, stamp, author, TASK, epoch, "room", NOTHING)


def receipt(author: str, epoch: int, stamp: int) -> Receipt:
    return Receipt(EFFECT, stamp, author, epoch, pack_value(f"of {author}"))


def doubt(author: str, epoch: int, stamp: int, settled: str) -> Doubt:
    return Doubt(EFFECT, stamp, author, epoch, settled)


def state_of(*records: Record) -> State:
    return State.fold(((1, clock), record) for clock, record in enumerate([*records, TASK_ENTRY]))


TASK_ENTRY = Task(TASK, 1, "a", "reply", NOTHING)

ONCE = (claim("a", 3, 10), intent("a", 3, 11), receipt("a", 3, 12), done("a", 3, 13))
TAKEN_OVER = (claim("a", 3, 10), intent("a", 3, 11), claim("b", 4, 20))
FOUND = (*TAKEN_OVER, intent("b", 4, 21), doubt("b", 4, 22, "found"), receipt("b", 4, 22), done("b", 4, 23))
RESENT = (*TAKEN_OVER, intent("b", 4, 21), doubt("b", 4, 22, "resent"), receipt("b", 4, 22), done("b", 4, 23))
SKIPPED = (*TAKEN_OVER, intent("b", 4, 21), doubt("b", 4, 22, "skipped"), done("b", 4, 23))
BOTH = (*ONCE, claim("b", 3, 10), intent("b", 3, 11), receipt("b", 3, 12), done("b", 3, 13))
AGAIN = (claim("a", 3, 10), failure("a", 3, 11), Reopen(TASK, 12, "a", 3, 1, 0), claim("b", 4, 13), done("b", 4, 14))
RETRIED_TWICE = (failure("a", 3, 11), failure("b", 4, 14), Reopen(TASK, 15, "a", 4, 2, 0), done("c", 5, 17))
"""Compaction has discarded the first retry."""
CUT_SHORT = (*ONCE, claim("b", 2, 10), intent("b", 2, 11))
SENT_AGAIN = (claim("a", 3, 10), intent("a", 3, 11), doubt("a", 3, 12, "refused"), doubt("a", 3, 13, "sending"))


@pytest.mark.parametrize(
    ("records", "twice", "sends", "doubts", "unknown"),
    [
        (ONCE, False, [], [], []),
        (TAKEN_OVER, False, [], [], ["a"]),
        (FOUND, False, [], ["found"], []),
        ((*FOUND, receipt("a", 3, 12)), False, [], ["found"], []),
        (RESENT, False, [], ["resent"], []),
        ((*RESENT, receipt("a", 3, 12)), True, ["a", "b"], ["resent"], []),
        (SKIPPED, False, [], ["skipped"], []),
        (BOTH, True, ["a", "b"], [], []),
        (CUT_SHORT, True, [], [], ["b"]),
        ((*SENT_AGAIN, receipt("a", 3, 14), done("a", 3, 15)), False, [], [], []),
        ((*SENT_AGAIN, claim("b", 4, 20)), False, [], ["refused", "sending"], ["a"]),
        (AGAIN, False, [], [], []),
        (RETRIED_TWICE, False, [], [], []),
        ((*RETRIED_TWICE, failure("c", 4, 14)), True, [], [], []),
        ((*RETRIED_TWICE, done("c", 2, 9)), True, [], [], []),
        ((*RETRIED_TWICE, failure("b", 6, 18)), True, [], [], []),
        ((*AGAIN, claim("b", 3, 10), done("b", 3, 11)), True, [], [], []),
        ((claim("a", 3, 10), done("a", 3, 11), done("b", 0, 12, "skipped")), False, [], [], []),
        ((claim("a", 3, 10, "b"), intent("b", 3, 11), receipt("b", 3, 12), done("b", 3, 13)), False, [], [], []),
    ],
)
def test_cases(
    records: tuple[Record, ...], twice: bool, sends: list[str], doubts: list[str], unknown: list[str]
) -> None:
    found = partition_report.report(state_of(*records))
    assert [row["task"] for row in found["ran_twice"]] == [TASK] * twice
    assert [one["by"] for row in found["doubled"] for one in row["sends"]] == sends
    assert [one["settled"] for row in found["doubts"] for one in row["doubts"]] == doubts
    assert [one["by"] for row in found["doubts"] for one in row["unknown"]] == unknown


def test_a_look_that_counts_as_a_send_would_be_seen(bug_patch: pytest.MonkeyPatch) -> None:
    effect = partition_report._effect
    bug_patch.setattr(partition_report, "_effect", lambda *arguments: looks_sent(effect(*arguments)))
    assert partition_report.report(state_of(*FOUND, receipt("a", 3, 12)))["doubled"] != []


def looks_sent(row: partition_report.Row) -> partition_report.Row:
    return {**row, "sends": [*row["sends"], *row["looked_up"]]}


def test_the_evidence() -> None:
    found = partition_report.report(state_of(*BOTH))
    (row,) = found["doubled"]
    assert [(one["by"], one["epoch"], one["stamp"], one["receipt"]) for one in row["sends"]] == [
        ("a", 3, 12, "of a"),
        ("b", 3, 12, "of b"),
    ]
    (row,) = found["ran_twice"]
    assert row["evidence"][:2] == [
        "outcomes of a (epoch 3) and b (epoch 3)",
        f"effect {EFFECT} sent by a (epoch 3) and b (epoch 3)",
    ]
    assert [(one["for"], one["epoch"]) for one in row["claims"]] == [("a", 3), ("b", 3)]
    assert row["outcome_that_counts"]["by"] == HIGH
    assert (
        partition_report.summary(found) == "1 tasks ran on two sides, 1 effects were sent twice: see `actonce report`"
    )
    assert partition_report.summary(partition_report.report(state_of(*ONCE))) is None


def test_work_after_a_higher_claim_is_evidence_and_before_it_is_a_takeover() -> None:
    step = Step("s", 30, "a", TASK, 3, 1, 0, "", 0, "draft", "f", NOTHING)
    early = Step("s", 15, "a", TASK, 3, 1, 0, "", 0, "draft", "f", NOTHING)
    claims = (claim("a", 3, 10), claim("b", 4, 20), done("b", 4, 40))
    assert partition_report.report(state_of(*claims, early))["ran_twice"] == []
    (row,) = partition_report.report(state_of(*claims, step))["ran_twice"]
    assert row["evidence"] == ["a worked on in epoch 3 after b had claimed epoch 4"]


@pytest.mark.parametrize("records", [BOTH, RESENT, CUT_SHORT])
def test_the_order_of_arrival_does_not_matter(records: tuple[Record, ...]) -> None:
    wanted = partition_report.canonical(partition_report.report(state_of(*records)))
    for some in list(permutations(records))[:: max(1, len(records) ** 2)]:
        assert partition_report.canonical(partition_report.report(state_of(*some))) == wanted


def test_concurrent_values_in_memory_are_listed_and_those_that_were_replaced_are_not() -> None:
    key = place("r", "mood")
    one, other = (
        MemoryWrite(key, 5, "a", pack_value("good"), (), 0, ""),
        MemoryWrite(key, 6, "b", pack_value("bad"), (), 0, ""),
    )
    later = MemoryWrite(key, 7, "a", pack_value("fair"), (("a", 5), ("b", 6)), 0, "")
    (row,) = partition_report.report(state_of(one, other))["memory"]
    assert (row["shape"], row["name"]) == ("register", "mood")
    assert sorted((value["by"], value["value"]) for value in row["values"]) == [("a", "good"), ("b", "bad")]
    assert partition_report.report(state_of(one, other, later))["memory"] == []


def test_what_is_removed_is_not_reported() -> None:
    state = state_of(*BOTH)
    for clock in range(len(BOTH) + 1):
        state.remove((1, clock))
    assert partition_report.counts(partition_report.report(state)) == {
        "ran_twice": 0,
        "doubled": 0,
        "doubts": 0,
        "memory": 0,
    }


def test_so_many_disputes_that_not_all_are_looked_at(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(partition_report, "LOOK_MAX", 1)
    found: dict[str, Any] = partition_report.report(state_of(*BOTH))
    assert found["not_looked_at"] == 1
