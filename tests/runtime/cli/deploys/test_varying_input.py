"""Tasks whose input varies in a replay, on a real process: what `actonce check` predicts, and what happens."""

import json

import pytest
from tests.runtime.cli.deploys import shop as shops

from actonce import SyncClient

pytestmark = pytest.mark.slow

AGENT = """
import time, uuid
from types import SimpleNamespace
from actonce import Agent, CallableSink

QUESTION = "Pay?"
# reword: QUESTION = "Pay now?"
agent = Agent("kit")
agent.sink("desk", CallableSink(lambda body, key: None))


@agent.around
def report(call):
    try:
        yield
    except Exception as error:
        with open("trace", "a") as file:
            file.write(f"error in {call.task}\\n")
        raise


@agent.task("ticket", executor="process")
def ticket(ctx, varying):
    def value(name):
        return str(uuid.uuid4()) if name == varying else name

    with ctx.may_differ():
        ctx.effect("log", len, value("log"))
    ctx.effect("open", len, value("open"))
    ctx.post("desk", value("question"))
    return ctx.wait_for("approval")


@agent.task("quote", executor="process")
def quote(ctx, varying):
    ctx.step("ask", str, f"It is {time.time()}.")
    ctx.step("price", repr, SimpleNamespace(code=str(uuid.uuid4()) if varying else ""))
    return ctx.wait_for("approval")


@agent.task("late")
async def late(ctx, payload):
    await ctx.post("desk", QUESTION)
    await ctx.wait_for("approval")
    await ctx.effect("ship", len, "tea")
    await ctx.sleep("1d")
"""


def test_check_names_the_task_whose_step_gets_other_input_and_a_restart_stops_it(tmp_path, monkeypatch):
    (tmp_path / "agent.py").write_text(AGENT)
    monkeypatch.setattr(shops, "HERE", tmp_path)
    (tmp_path / "shop").mkdir()
    tasks = {"quote/equal": False, "quote/other": True}
    with shops.Shop(tmp_path / "shop") as shop:
        shop.deploy(names=["a"])
        for task, varying in tasks.items():
            shop.submit(task, varying)
            shop.await_wait(task, "approval")
        findings = json.loads(shop.run("check", "agent.py:agent", "--json").stdout)["findings"]
        assert {row["task"]: row["verdict"] for row in findings} == {"quote/other": "diverges"}

        shop.deploy(names=["a"])
        for task in tasks:
            shop.signal(task)
        assert shop.outcome("quote/equal")["result"] is True
        assert "the step 'price' has finished with other input" in shop.outcome("quote/other")["result"]


def test_check_predicts_which_tasks_stop_and_the_flag_lets_them_go_on(tmp_path, monkeypatch):
    (tmp_path / "agent.py").write_text(AGENT)
    monkeypatch.setattr(shops, "HERE", tmp_path)
    (tmp_path / "shop").mkdir()
    tasks = {"ticket/log": "log", "ticket/1": "open", "ticket/2": "open", "ticket/question": "question"}
    with shops.Shop(tmp_path / "shop") as shop:
        shop.deploy(names=["a"])
        for task, varying in tasks.items():
            shop.submit(task, varying)
            shop.await_wait(task, "approval")
        shop.submit("late/1")
        shop.signal("late/1")
        shop.await_wait("late/1", "sleep")
        verdicts = {task: verdict for task, verdict in shop.verdicts("reword").items() if verdict != "differs"}
        assert verdicts.pop("late/1") == "unsure"
        assert verdicts == {"ticket/1": "diverges", "ticket/2": "diverges", "ticket/question": "asks"}

        shop.deploy("reword", names=["a"])
        for task in tasks:
            shop.signal(task)
        assert shop.outcome("ticket/log")["result"] is True
        for task in ("ticket/1", "ticket/2"):
            assert "was made with other input" in shop.outcome(task)["result"]
        shop.until("the new question", lambda: "ticket/question/#1+" in str(shop.get("a", "/explain/ticket/question")))
        assert "error in ticket/question" not in shop.trace()

        assert shop.run("dead", "retry", "ticket/1", "--accept-differences").stdout == "ticket/1 was retried\n"
        with SyncClient(f"127.0.0.1:{shop.ports['a']}") as client:
            assert client.handle("ticket/2").retry(accept_differences=True) == "retried"
        for task in ("ticket/1", "ticket/2"):
            shop.until("its success", lambda task=task: shop.outcome(task)["result"] is True)
