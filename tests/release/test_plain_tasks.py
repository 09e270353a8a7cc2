"""No task that 0.9.0 has stored in a mode that is gone acts twice. One that stops names a command that finishes it.

The real release makes the data, with the agent in `plain/`.
"""

import os
import re

import pytest
from tests.marks import others_soak, require
from tests.release.old_release import old_release, with_old_sdk
from tests.release.program import CURRENT, ROOT
from tests.release.rig import HERE, Rig

pytestmark = pytest.mark.slow

COMMANDS_MAX = 4
OLD_AGENTS = {
    "plain": 'Agent("kit")',
    "only exact": 'Agent("kit", replay="exact")',
    "only pausing": 'Agent("kit", on_doubt="pause")',
}
"""Each has put another wrapper around a function that is marked with `@effect`."""


@pytest.fixture
def rig(tmp_path):
    with Rig(fixtures=HERE / "plain", folder=tmp_path) as rig:
        yield rig


def start(rig, program):
    """Kill the replica if it runs, and start this program on its data."""
    rig.kill()
    path = os.pathsep.join([*program.import_path, str(ROOT)])
    rig.start("a", "--new", program=program, KIT_WHEN="now" if program is CURRENT else "then", PYTHONPATH=path)
    rig.wait_for_route("/readyz")


def edit(rig, old, new):
    file = rig.folder / "agent.py"
    assert old in file.read_text()
    file.write_text(file.read_text().replace(old, new))


def signal(rig, task, name="go"):
    rig.post("a", "/signal", {"task": task, "name": name, "value": True})


def wait_until_at(rig, task, name="go"):
    def is_waiting():
        return any(wait["name"] == name for wait in rig.get("a", f"/explain/{task}")["waiting_for"])

    rig.until(f"{task} to wait for {name}", is_waiting)


def store_waiting(rig, *tasks):
    start(rig, old_release("0.9.0"))
    for task in tasks:
        rig.submit(task)
    for task in tasks:
        wait_until_at(rig, task)
    rig.stop("a")


def retry(rig, task):
    rig.cli("dead", "retry", task, f"--at={rig.address('a')}")


def see_through(rig, task):
    """Run each command that the task advises until it is done. Return the commands."""
    commands = []
    while not (outcome := rig.outcome(task))["ok"]:
        assert len(commands) < COMMANDS_MAX, outcome["result"]
        commands.append(rig.run_advised_command(outcome["result"]))
        if commands[-1].startswith("doubts"):
            retry(rig, task)
    return commands


def assert_nothing_ran_twice(rig):
    rig.linger()
    assert sorted(rig.trace()) == sorted(set(rig.trace()))


@pytest.mark.promise("Stored data stays readable")
def test_a_handler_that_went_on_after_a_doubt_takes_the_same_path(rig):
    results = {
        "caught-timeout/1": "tell caught-timeout/1",
        "caught-doubt/1": "tell caught-doubt/1",
        "doubt-in-step/1": "unknown",
        "barred/1": ["EffectInDoubt", "EffectInDoubt"],
        "retry-loop/1": "unknown",
        "skipped-post/1": None,
    }
    store_waiting(rig, *results)
    stored = rig.trace()
    start(rig, CURRENT)
    for task in results:
        signal(rig, task)
    assert {task: rig.outcome(task)["result"] for task in results} == results
    rig.linger()
    assert rig.trace() == stored


def test_a_barred_repeat_stops_with_the_commands_that_finish_its_task(rig):
    tasks = ["barred-to-the-end/handler", "barred-to-the-end/step"]
    store_waiting(rig, *tasks)
    stored = rig.trace()
    start(rig, CURRENT)
    for task in tasks:
        signal(rig, task)
        resolve, rewind = re.findall(r"`actonce .+?`", rig.outcome(task)["result"])
        rig.run_advised_command(resolve, "--result=1")
        rig.run_advised_command(rewind, "--yes")
        assert see_through(rig, task) == []
    assert rig.trace() == stored


def test_the_retry_of_a_task_that_a_timeout_has_failed_waits_for_an_operator(rig):
    task = "uncaught-timeout/1"
    start(rig, old_release("0.9.0"))
    assert not rig.outcome(rig.submit(task)["task"])["ok"]
    start(rig, CURRENT)
    retry(rig, task)

    def advice():
        text = rig.cli("explain", task, f"--at={rig.address('a')}")
        return "`actonce doubts resolve '" in text and text[text.index("`actonce doubts resolve '") :]

    rig.run_advised_command(rig.until("the pause", advice), "--posted", "--result=1")
    assert rig.outcome(task)["ok"]
    assert rig.trace() == [f"charge {task}"]


def test_a_renamed_effect_is_sent_after_a_stored_refusal_but_not_after_a_stored_timeout(rig):
    services = {"repaired/timeout": "time_out", "repaired/refusal": "refuse_connection"}
    start(rig, old_release("0.9.0"))
    for task, service in services.items():
        assert not rig.outcome(rig.submit(task, service)["task"])["ok"]
    edit(rig, '"charge", globals()', '"pay", globals()')
    start(rig, CURRENT)
    for task in services:
        retry(rig, task)
    assert see_through(rig, "repaired/refusal") == []
    assert see_through(rig, "repaired/timeout") != []
    assert rig.trace() == ["charge repaired/timeout", "charge repaired/refusal"]


@pytest.mark.parametrize("cure", ["command", "edit"])
def test_a_post_that_holds_the_time_is_not_sent_again(rig, cure):
    store_waiting(rig, "clock/1")
    if cure == "edit":
        post = 'await ctx.post("desk", f"It is'
        edit(rig, post, f"with ctx.may_differ():\n        {post}")
    start(rig, CURRENT)
    signal(rig, "clock/1")
    assert see_through(rig, "clock/1") == (["dead retry clock/1 --accept-differences"] if cure == "command" else [])
    assert rig.trace() == ["post clock/1/#1", "post clock/1/#2"]


@pytest.mark.parametrize("policy", ["keep", "restart"])
def test_tasks_of_a_removed_policy_go_on_under_adapt(rig, policy):
    """The policy has taken the first task through a deploy. The second meets that deploy only after the upgrade."""
    early, late = "changed/early", "changed/late"
    edit(rig, 'on_changed="fail"', f'on_changed="{policy}"')
    store_waiting(rig, early, late)
    price = '    price = await ctx.step("price"'
    edit(rig, price, f'    await ctx.step("stock", int)\n{price}')
    start(rig, old_release("0.9.0"))
    signal(rig, early)
    wait_until_at(rig, early, "arrived")

    edit(rig, f'on_changed="{policy}"', 'on_changed="adapt"')
    start(rig, CURRENT)
    signal(rig, late)
    for task in (early, late):
        signal(rig, task, "arrived")
        assert see_through(rig, task) == []
    side_effects = sorted(line for line in rig.trace() if not line.startswith("price"))
    due = (f"charge {early}", f"charge {late}", f"post {early}/#1", f"post {late}/#1", f"ship {early}", f"ship {late}")
    assert side_effects == list(due)


@pytest.mark.parametrize("old_agent", others_soak(OLD_AGENTS, but=["plain"]))
def test_a_marked_function_is_recognized_whatever_its_wrapper_was(rig, old_agent):
    for module in ("langchain.agents", "agents", "pydantic_ai"):
        require(module)
    tools = [f"tool/{framework}" for framework in ("langgraph", "openai_agents", "pydantic_ai")]
    edit(rig, OLD_AGENTS["plain"], OLD_AGENTS[old_agent])
    start(rig, with_old_sdk(old_release("0.9.0")))
    for task in ("marked/1", *tools):
        rig.submit(task)
    wait_until_at(rig, "marked/1")
    rig.until("the first bookings", lambda: all(f"held {task}" in rig.trace() for task in tools))
    start(rig, CURRENT)
    signal(rig, "marked/1")
    results = {task: f"book {task} hotel, book {task} flight" for task in tools} | {"marked/1": "book marked/1 hotel"}
    assert {task: rig.outcome(task)["result"] for task in results} == results
    assert_nothing_ran_twice(rig)
