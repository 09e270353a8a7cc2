"""An operator's day on three real processes: a bad deploy, a hold, a rollback, and a rerun from a step."""

import json

import pytest
from tests.release.rig import NAMES
from tests.runtime.cli.deploys.shop import Shop

pytestmark = pytest.mark.slow

TASKS = ("order/1", "heavy/1")
"""One runs on the event loop, and one in a worker process."""


def hold_and_roll_back(shop):
    assert shop.verdicts("insert") == dict.fromkeys(TASKS, "diverges")
    shop.deploy("insert")
    for task in TASKS:
        shop.signal(task)
        shop.await_wait(task, "deploy")
    assert all(task in shop.run("tasks", "--waiting-for=deploy").stdout for task in TASKS)
    shop.until("a warning", lambda: any("held" in one for one in shop.get("a", "/status")["degraded"]))
    assert shop.verdicts("fix") == dict.fromkeys(TASKS, "heals")
    shop.deploy("fix")
    for task in TASKS:
        assert shop.outcome(task)["result"] == "NonRetryable: 4000 is too much"


def refuse_bad_rewinds(shop):
    def refusal(task, **body):
        status, answer = shop.call("a", f"/rewind/{task}", body)
        return status, answer["error"]

    assert refusal("order/2", step="price")[0] == 404
    assert refusal("order/1", step=5)[0] == 400
    assert refusal("order/1", step="prize")[1].startswith("task 'order/1' has no finished step 'prize'")
    assert "--void-answers" in refusal("order/1", step="price")[1]
    assert "has made no 'nothing'" in refusal("order/1", step="price", void_answers=True, repeat=["nothing"])[1]
    assert refusal("order/1", void_answers=True)[0] == 400
    assert "give --from with its step" in refusal("heavy/1", step="pay", repeat=["heavy/1/#2"])[1]
    unasked = shop.run("dead", "retry", "order/1", "--from=price", "--void-answers")
    assert (unasked.returncode, "nothing was changed" in unasked.stderr) == (1, True)
    assert "'order/1/#1' ('desk') is MADE AGAIN" in unasked.stderr
    assert "'order/1/#2' ('desk') stays as it was made" in unasked.stderr
    assert sorted(row["task"] for row in shop.get("a", "/dead")) == sorted(TASKS)


def test_a_held_task_heals_and_a_failed_one_runs_again_from_a_step(tmp_path):
    with Shop(tmp_path) as shop:
        shop.deploy()
        for task in TASKS:
            shop.submit(task, {"euros": 40})
            shop.await_wait(task, "approval")
        hold_and_roll_back(shop)
        refuse_bad_rewinds(shop)

        arguments = ["heavy/1", "--from=price", "--void-answers", "--repeat=heavy/1/#2", "--yes", "--json"]
        [answer] = json.loads(shop.run("dead", "retry", *arguments).stdout)
        assert (answer["state"], answer["steps"]) == ("retried", ["price"])
        assert shop.post(NAMES[1], "/rewind/order/1", {"step": "price", "void_answers": True})["steps"] == ["price"]
        for task in TASKS:
            shop.until("the new question", lambda task=task: f"post {task} for 40?" in shop.trace())
            shop.await_wait(task, "approval")
        assert shop.verdicts("fix") == {}
        for task in TASKS:
            [question] = shop.get("a", f"/explain/{task}")["waiting_for"]
            shop.post("a", "/signal", {"task": task, "name": "approval", "value": False, "question": question["id"]})
            shop.await_wait(task, "deploy")  # it now gives other input to a side effect that stays as it was made
            assert shop.run("dead", "retry", task, "--accept-differences").returncode == 0
            assert shop.outcome(task)["result"] == 40

        actions = shop.actions()
    assert {action: count for action, count in actions.items() if action not in ("poll", "close")} == {
        "step stock of order/1": 1,
        "step fraud of order/1": 1,
        "step pack": 1,
        "effect pay 4000": 1,
        "post heavy/1 is False": 1,
        **{f"step price of {task}": 2 for task in TASKS},
        **{f"post {task} {text}": 1 for task in TASKS for text in ("for 4000?", "for 40?", "is True")},
    }
