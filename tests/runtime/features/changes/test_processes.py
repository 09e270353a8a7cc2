"""Changed arguments and caught errors on real processes that are killed, with releases before and beside them."""

from pathlib import Path

import pytest
from tests.release.old_release import old_release
from tests.release.program import CURRENT
from tests.release.rig import Rig

pytestmark = pytest.mark.slow

PROGRAM = Path(__file__).with_name("program")
PLAIN = (
    "Basket(rows=[{'n': 1}, {'n': 2}, {'n': 3}], notes={'a/b': {'new': 1}}, tags={2}, recent=deque([2], maxlen=1), "
    "total=3)"
)
ERROR = "[('no', {'codes': [1]}), %s]"


def taken_over(folder, tasks, *, first, second, is_mixed=False):
    """The outcomes of tasks that one program began, and the other finished."""
    with Rig(fixtures=PROGRAM, folder=folder) as rig:
        if is_mixed:
            rig.start("b", "--new", program=second)
        rig.start(
            "a", "--priority=9", *([] if is_mixed else ["--new"]), join=["b"] * is_mixed, program=first, STOPS="1"
        )
        rig.wait_for_route("/readyz")
        rig.wait_for_equal_digests()
        for task in tasks:
            rig.submit(task, task.partition("/")[2])
        rig.until("all tasks to stop", lambda: rig.trace().count("stopped") == len(tasks))
        victim = rig.processes.pop("a")
        victim.kill()
        victim.wait()
        if not is_mixed:
            rig.start("a", program=second)
        return [str(rig.outcome(task).get("result") or rig.outcome(task)) for task in tasks]


def test_a_restart_restores_them_in_the_replica_and_in_a_worker(tmp_path):
    tasks = ["change/plain", "change/typed", "isolated/slots", "catch/1", "pages/1", "change/large", "isolated/large"]
    plain, typed, slots, error, pages, *large = taken_over(tmp_path, tasks, first=CURRENT, second=CURRENT)
    assert (plain, slots, error) == (PLAIN, "Quote([1])", ERROR % "<HTTPStatus.PAYMENT_REQUIRED: 402>, Decimal('2')")
    assert "total=Decimal('1.50')" in typed
    assert "pass a cursor" in pages
    assert large == ["200000", "200000"]


def test_a_changed_closure_and_a_forgotten_await_fail_in_a_worker(tmp_path):
    expected = {
        "step": "variable `cart` through a closure",
        "effect": "variable `cart` through a closure",
        "await": "the handler has gone on without awaiting",
        "await in step": "step 'draw' has gone on without awaiting",
        "nothing": "'result': 'done'",
    }
    with Rig(fixtures=PROGRAM, folder=tmp_path) as rig:
        rig.start("a", "--new", program=CURRENT)
        rig.wait_for_route("/readyz")
        for number, (how, says) in enumerate(expected.items()):
            rig.submit(f"forget/{number}", how)
            assert says in str(rig.outcome(f"forget/{number}"))


def test_what_the_old_release_stored_is_restored(tmp_path):
    tasks = ["change/plain", "isolated/plain", "catch/1"]
    assert taken_over(tmp_path, tasks, first=old_release("0.4.0"), second=CURRENT) == [
        PLAIN,
        PLAIN,
        ERROR % "402, None",
    ]


def test_a_buffer_is_restored_in_the_replica_and_in_a_worker(tmp_path):
    assert taken_over(tmp_path, ["change/buffer", "isolated/buffer"], first=CURRENT, second=CURRENT) == ["pdf", "pdf"]


def test_a_task_with_a_buffer_stops_if_release_0_7_0_has_begun_it(tmp_path):
    tasks = ["change/plain", "change/buffer"]
    plain, buffer = taken_over(tmp_path, tasks, first=old_release("0.7.0"), second=CURRENT)
    assert (plain, "a replay cannot repeat" in buffer) == (PLAIN, True)


def test_the_last_release_takes_over_and_restores_them(tmp_path):
    tasks = ["change/plain", "change/typed", "isolated/slots", "catch/1", "change/buffer"]
    outcomes = taken_over(tmp_path, tasks, first=CURRENT, second=old_release("0.9.0"), is_mixed=True)
    plain, typed, slots, error, buffer = outcomes
    assert (plain, slots, buffer) == (PLAIN, "Quote([1])", "pdf")
    assert error == ERROR % "<HTTPStatus.PAYMENT_REQUIRED: 402>, Decimal('2')"
    assert "total=Decimal('1.50')" in typed
