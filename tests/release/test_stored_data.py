"""Data that a release stored opens whole, work continues from it, and nothing runs a second time.

The fixtures hold three data folders (a was closed cleanly, b and c were killed) and an export file. Tests use copies.
"""

import json
from collections import Counter

import pytest
from tests.marks import first_is_quick, others_soak
from tests.release.rig import FORMATS, NAMES

from actonce.features.effects.keys import NAMED_KEYS_VERSION
from actonce_crdt import VERSION

POLL_WITH_STORED_CURSOR = 'poll {"page": 3}'


@pytest.fixture
def expected(fixtures):
    return json.loads((fixtures / "expected.json").read_text())


@pytest.fixture(params=["two hours later", pytest.param("today", marks=pytest.mark.soak)])
def clock(request, rig, expected):
    """Set the replicas' clock. Each day of absence costs them a scan of the 43,200 slots that their schedule missed."""
    if request.param != "today":
        rig.variables["KIT_CLOCK"] = str(expected["made_at"] + 2 * 3600)


def differences(where, wanted, found):
    """Additional keys are allowed."""
    if isinstance(wanted, dict) and isinstance(found, dict):
        for key, value in wanted.items():
            yield from differences(f"{where} {key}", value, found.get(key, "(missing)"))
    elif wanted != found:
        yield f"{where}: {found!r} instead of {wanted!r}"


def assert_contains(where, wanted, found):
    assert list(differences(where, wanted, found)) == []


def key_of_post(rig, task, *, is_stored):
    """The idempotency key has the agent's name, unless its task was stored before format 8."""
    is_older = is_stored and FORMATS.index(rig.fixtures) + 1 < NAMED_KEYS_VERSION
    return f"{task}/#1" if is_older else f"kit/{task}/#1"


def assert_work_continues(rig, wanted, *, replayed=()):
    rig.wait_for_route("/readyz")
    resumed = ["one then", {"id": key_of_post(rig, "half/1", is_stored=True)}, "two then", "three now"]
    assert rig.finish("half/1") == resumed  # its replay gives a finished post another text
    rig.until("a poll", lambda: any(line.startswith("poll") for line in rig.trace()))
    tasks = {task: row for task, row in wanted["tasks"].items() if task != "half/1"}
    assert_keys_are_remembered(rig, tasks)
    assert_a_new_task_changes_nothing_else(rig, wanted | {"tasks": tasks})
    assert_held_work_finishes(rig, wanted["memory"])
    assert_only_new_work_ran(rig, tasks, replayed)


def assert_keys_are_remembered(rig, tasks):
    for task, row in tasks.items():
        if task.startswith(("reply/", "guarded/", "fail/")):
            assert not rig.submit(task, row["payload"])["new"], f"the key of {task} was forgotten"


def assert_a_new_task_changes_nothing_else(rig, wanted):
    rig.until("the raise", lambda: rig.get("a", "/upgrade")["mesh_version"] == VERSION)
    rig.submit("guarded/new", "new")
    rig.outcome("guarded/new")
    memory = wanted["memory"] | {"answered": wanted["memory"]["answered"] + 1}
    for name in rig.processes:
        assert_contains(name, wanted | {"memory": memory}, rig.facts(name))


def assert_held_work_finishes(rig, stored_memory):
    rig.post("a", "/control", {"mode": "run", "kind": "paused"})
    rig.post("a", "/doubts/pay/1/%231", {"answer": "posted", "result": "by hand"})
    rig.submit("remember/ibis", "ibis")
    for task in ("paused/1", "reply/after", "pay/1", "remember/ibis"):
        assert_contains(task, {"ok": True}, rig.outcome(task))
    wanted = {
        "answered": stored_memory["answered"] + 3,
        "list": sorted([*stored_memory["list"], "ibis"]),
        "counter": stored_memory["counter"] + 7,
        "text": stored_memory["text"] + "ibis ü🦩\n",
    }
    memory = rig.facts("a")["memory"]
    memory["list"].sort()  # with a clock that is behind the data, the new item comes first
    assert_contains("memory", wanted, memory)


def assert_only_new_work_ran(rig, stored_tasks, replayed):
    due = Counter(["step three", "run remember/ibis", *(f"run {task}" for task in replayed)])
    for task, body in (("guarded/new", "new"), ("paused/1", "paused"), ("reply/after", "after")):
        key = key_of_post(rig, task, is_stored=task in stored_tasks)
        due.update([f"run {task}", f'post {key} "{body}"'])

    def is_new_occurrence(line):
        return line.startswith("slot ") and not any(line.removeprefix("slot ") in task for task in stored_tasks)

    ran = Counter(line for line in rig.trace() if line != POLL_WITH_STORED_CURSOR and not is_new_occurrence(line))
    assert ran == due


@pytest.mark.parametrize("fixtures", first_is_quick(FORMATS), ids=lambda folder: folder.name)
def test_each_folder_opens_alone(rig, expected):
    for name, facts in rig.facts_of_each_folder(made_at=expected["made_at"]).items():
        assert_contains(f"folder {name}", expected["all"] | expected["own"][name], facts)


@pytest.mark.slow
@pytest.mark.parametrize("fixtures", others_soak(FORMATS, but=[FORMATS[0], FORMATS[-1]]), ids=lambda one: one.name)
@pytest.mark.usefixtures("clock")
def test_the_folders_continue_as_a_mesh(rig, expected):
    """In the slow tier, `test_stored_turns.py` continues meshes of formats 2 to 4."""
    rig.unpack_data()
    for name in NAMES:
        rig.start(name, "--roster=a,b,c", join=NAMES)
    assert_work_continues(rig, expected["all"])
    rig.wait_for_equal_digests()


@pytest.mark.slow
@pytest.mark.usefixtures("clock")
def test_a_new_mesh_continues_from_the_export(rig, fixtures, expected):
    rig.cli("journal", "import", str(fixtures / "export.actonce"), "--data=a", "--agent=kit", "--name=a")
    rig.start("a", "--new", "--roster=a")
    wanted = expected["all"] | {"roster": {}}  # an import begins a new roster
    with rig.confirming_after_restore():  # a task that has waited for the operator is replayed
        assert_work_continues(rig, wanted, replayed=["paused/1", "reply/after"])


def test_the_fixtures_are_found():
    """Without them, the tests of this folder would be skipped."""
    assert "format-1" in [folder.name for folder in FORMATS]


def test_missing_and_changed_facts_are_reported():
    wanted = {"tasks": {"kept": 1, "changed": 2, "lost": None}}
    found = {"tasks": {"kept": 1, "changed": 3, "added": 4}}
    assert list(differences("a", wanted, found)) == [
        "a tasks changed: 3 instead of 2",
        "a tasks lost: '(missing)' instead of None",
    ]
