"""The entries of one task arrive in three logs and leave them in any order. Its row and state follow from them."""

import random
from dataclasses import astuple

import pytest
from tests.marks import first_is_quick
from tests.runtime.storage.ledgers import Made

from actonce.storage.archive_rows import NO_CLIENT, Contents, make_row, read_contents, task_key
from actonce_crdt import (
    Attributes,
    BlobRef,
    Cancel,
    Claim,
    Cut,
    Document,
    Done,
    Doubt,
    Grant,
    Intent,
    Proposal,
    Receipt,
    Reopen,
    Seal,
    State,
    Step,
    Task,
    Try,
    Turn,
    Waiting,
    encode,
    pack_value,
)
from actonce_crdt.history.proposals import spent_parts
from actonce_crdt.step import READ_SUFFIX, READS, WRITES_SUFFIXES

TASK = "reply/k"
ROW = task_key(TASK)
LOGS = ("x", "y", "z")
STEP_NAMES = ("think", READS + "mood" + READ_SUFFIX, "think" + WRITES_SUFFIXES[0])
VALUES = (b"\xc0", b"\x01", BlobRef.of(b"a large value").encode())
SEEDS_A_TEST = 150


def random_entry(rng):
    stamp, author, epoch, value = rng.randint(1, 50), rng.choice(LOGS), rng.randint(1, 2), rng.choice(VALUES)
    about_task = (TASK, stamp, author)
    about_effect = (f"{TASK}/post{rng.randint(1, 2)}", stamp, author)
    number = rng.randint(1, 4)
    attributes = pack_value({"plan": rng.choice("ab")})
    return rng.choice(
        [
            Task(*about_task, "reply", value),
            Turn(*about_task, TASK, True, "reply/chat", stamp, "", 0),
            Claim(*about_task, epoch, 1),
            Grant(*about_task, epoch, "x", 1, "j", 1, 0),
            Try(*about_task, epoch, number, 0, "failed"),
            Done(*about_task, epoch, rng.random() < 0.5, value, rng.choice(["", "", "skipped"])),
            Cancel(*about_task, epoch),
            Reopen(*about_task, epoch, 0, 0),
            Seal(*about_task, epoch + 1, epoch, rng.randint(1, 50)),
            Waiting(*about_task, TASK, True, epoch, (("signal", "go", 0, 0, 0),), True, ()),
            Attributes(*about_task, TASK, False, epoch, attributes, b""),
            Step(f"{TASK}#{number}", stamp, author, TASK, epoch, number, 0, "", 0, rng.choice(STEP_NAMES), "f", value),
            Proposal(f"{TASK}#p{number}", stamp, author, TASK, epoch, 0, rng.choice([b"", b"part"]), b""),
            Intent(*about_effect, TASK, epoch, "room", value),
            Receipt(*about_effect, epoch, value),
            Doubt(*about_effect, epoch, rng.choice(["open", "skipped"])),
        ]
    )


class Mesh:
    """The logs of three peers, and a replica that reads them."""

    def __init__(self):
        self.replica = Made()
        self.ledger = self.replica.it
        self.logs = {log: Document(log, client) for client, log in enumerate(LOGS, 10)}

    def append(self, log, *records):
        self.ledger.integrate(self.logs[log].append([encode(record) for record in records]).update)

    def held(self, log):
        """The number of entries that `remove` may take from a log."""
        return self.logs[log].count(log)

    def remove(self, log, count):
        self.ledger.integrate(self.logs[log].compact(log, count, [encode(Cut(log, 1, log))]).update)

    def remove_all(self, log):
        if self.held(log):
            self.remove(log, self.held(log))

    def archived(self):
        row = self.ledger.archive.get(ROW)
        return read_contents(row.data).records if row is not None else []


def check(mesh):
    """The row is what its entries fold to, and the joins of the state are those of its entries."""
    if (row := mesh.ledger.archive.get(ROW)) is not None:
        assert astuple(row) == astuple(make_row(ROW, Contents.of(mesh.archived()).without_spent_parts()))
    state = mesh.ledger.state
    folded = State.fold(state._present.items())
    assert (state.canonical(), state.blobs, state.ignored) == (folded.canonical(), folded.blobs, folded.ignored)
    if state.knows(TASK):
        assert {record for (client, _), record in state._present.items() if client == NO_CLIENT} <= {*mesh.archived()}
        assert {*mesh.archived()} <= {*state._present.values()}


def play(seed):
    """Yield the mesh after each random change. The task has a submission and an outcome from the start."""
    rng = random.Random(seed)
    mesh = Mesh()
    mesh.append(rng.choice(LOGS), Task(TASK, 1, "x", "reply", b"\xc0"))
    mesh.append(rng.choice(LOGS), Done(TASK, 40, "x", 1, rng.random() < 0.6, b"\xc0"))
    for _ in range(rng.randint(0, 10)):
        mesh.append(rng.choice(LOGS), random_entry(rng))
    for _ in range(12):
        log = rng.choice(LOGS)
        chance = rng.random()
        if chance < 0.1:
            mesh.ledger.write(random_entry(rng))  # it stays unflushed
        elif chance < 0.4 or not mesh.held(log):
            mesh.append(log, random_entry(rng))
        else:
            mesh.remove(log, rng.randint(1, mesh.held(log)))
        yield mesh


@pytest.mark.parametrize("first_seed", first_is_quick(range(0, 4 * SEEDS_A_TEST, SEEDS_A_TEST)))
def test_rows_and_state_are_the_folds_of_their_entries(first_seed):
    for seed in range(first_seed, first_seed + SEEDS_A_TEST):
        for mesh in play(seed):
            check(mesh)


def test_a_finished_task_ends_as_the_same_row_in_any_order_of_removal():
    finished = 0
    for seed in range(SEEDS_A_TEST):
        rng = random.Random(seed)
        records = [Task(TASK, 1, "x", "reply", b"\xc0"), Done(TASK, 40, "x", 1, seed % 2 == 0, b"\xc0")]
        records += [random_entry(rng) for _ in range(10)]
        mesh = Mesh()
        for record in records:
            mesh.append(rng.choice(LOGS), record)
        if not mesh.ledger.residency.is_finished(TASK) or set(mesh.ledger.residency.records(TASK)) != set(records):
            continue
        finished += 1
        for log in rng.sample(LOGS, len(LOGS)):
            mesh.remove_all(log)
        expected = make_row(ROW, Contents.of(set(records) - spent_parts(records)))
        assert astuple(mesh.ledger.archive.get(ROW)) == astuple(expected)
        assert not mesh.ledger.state.knows(TASK)
    assert finished > SEEDS_A_TEST / 10


def test_a_planted_row_without_its_effects_is_found(bug_patch):
    bug_patch.setattr(State, "effects_of", lambda self, task: [])
    with pytest.raises(AssertionError):
        test_rows_and_state_are_the_folds_of_their_entries(0)


def succeeded_in_three_logs():
    mesh = Mesh()
    mesh.append("x", Task(TASK, 1, "x", "reply", b"\xc0"))
    mesh.append("y", Step(f"{TASK}#1", 2, "y", TASK, 1, 1, 0, "", 0, STEP_NAMES[1], "f", b"\xc0"))
    mesh.append("y", Done(TASK, 3, "y", 1, True, b"\xc0"))
    mesh.append("z", Grant(TASK, 2, "z", 1, "y", 1, "j", 1, 0))
    return mesh


def test_a_finished_task_is_announced_only_when_its_last_entry_leaves():
    mesh = succeeded_in_three_logs()
    announced = []
    for log in LOGS:
        mesh.replica.changed.clear()
        mesh.remove_all(log)
        announced.append(any(TASK in keys for keys in mesh.replica.changed))
    assert announced == [False, False, True]


def test_a_row_is_not_read_again_for_entries_that_are_spent(monkeypatch):
    mesh = succeeded_in_three_logs()
    mesh.remove_all("x")
    monkeypatch.setattr("actonce.storage.residency.read_contents", pytest.fail)
    mesh.remove_all("y")
    mesh.remove_all("z")
    assert [type(record) for record in mesh.archived()].count(Step) == 0
    assert not mesh.ledger.state.knows(TASK)
