"""What an engine does in Python does not grow with the history of a text."""

from functools import cache

import pytest
from tests.budgets.growth import calls_of
from tests.budgets.limits import check
from tests.runtime.features.memory.mesh import MemoryLab
from tests.runtime.harness import run

from actonce.core.journal import TEXT, Row
from actonce.facade.status.partition_report import text_clashes
from actonce.mesh import compaction
from actonce_crdt import TextDocument, texts
from actonce_crdt.updates import encode_state_vector

NAME = "history of a text: Python calls"
REWRITES = 30


def rewrite(document, number):
    document.make(document.plan_rewrite("notes", document.read("notes").text, f"# Notes\n- It is {number}\n"))


@cache
def history(rewrites):
    document = TextDocument(1)
    for number in range(rewrites):
        rewrite(document, number)
    return document.diff({})


def aged(rewrites):
    document = TextDocument(2)
    document.take(document.parse(history(rewrites)))
    return document


def snapshot(engine):
    assert engine.ledger.snapshot()


def answer_a_joining_peer(engine):
    sync = engine.gossip.text_sync
    sync.answer(sync._peers["b"].session, encode_state_vector({}))


def edit(engine):
    rewrite(engine.texts.document, "new")


def list_clashes(engine):
    assert list(text_clashes(engine.texts)) == []


@pytest.mark.parametrize("work", [snapshot, answer_a_joining_peer, edit, list_clashes])
def test_the_work_of_an_engine_does_not_grow_with_the_history(work):
    calls = []

    async def scenario():
        lab = MemoryLab("ab")
        engine = await lab.form()
        for rewrites in (REWRITES, 10 * REWRITES):
            engine.texts.document = aged(rewrites)
            work(engine)
            calls.append(calls_of(lambda: work(engine)).total())

    run(scenario)
    check({NAME: calls[1] / calls[0]})


def test_no_edit_pays_for_a_whole_count_of_the_parts(monkeypatch):
    monkeypatch.setattr(texts, "COUNT_STEP", 50)
    most = []
    for rewrites in (REWRITES, 10 * REWRITES):
        document = aged(rewrites)
        estimate = document.used
        document._count_at = 0
        most.append(max(calls_of(lambda: rewrite(document, at)).total() for at in range(25)))  # noqa: B023
    assert document.used < estimate, "the count has ended"
    check({NAME: most[1] / most[0]})


def test_a_long_history_alone_calls_for_no_further_snapshot(monkeypatch):
    row = Row(TEXT, history(10 * REWRITES))
    monkeypatch.setattr(compaction, "QUIET_BYTES_MIN", len(row.data) // 2)
    snapshots = []

    async def scenario():
        lab = MemoryLab()
        engine = await lab.form()
        engine.texts.recover([row.data])
        engine.ledger.snapshot()
        take = engine.ledger.snapshot
        monkeypatch.setattr(engine.ledger, "snapshot", lambda: snapshots.append(take()))
        for _ in range(3):
            await lab.do(lambda memory: None)
            await lab.lapse(3)

    run(scenario)
    assert snapshots == []
