"""The recipes of `examples/recipes/team_agent.py`, in a strict test and under the faults of `explore`."""

import asyncio
import json
import runpy
import shlex
from uuid import uuid4

import pytest
from tests.docs.pages import DOCS
from tests.marks import require

from actonce import NonRetryable
from actonce.testing import explore

pytestmark = pytest.mark.slow
EXAMPLE = DOCS.parent / "examples" / "recipes" / "team_agent.py"
CALLS = {"support": ("ask_billing", {"request": "Refund invoice 7"}), "billing": ("refund", {"invoice": 7})}


async def model(ctx, messages):
    kind, text = ctx.task.partition("/")[0], messages[-1]["content"]
    if messages[-1]["role"] == "tool":
        return {"content": text}
    if kind in CALLS:
        name, arguments = CALLS[kind]
        return {"tool_calls": [{"id": uuid4().hex, "function": {"name": name, "arguments": json.dumps(arguments)}}]}
    if kind == "report":
        return {"content": text.replace(" and ", "\n\n")}
    if text == "dodos":
        raise NonRetryable("the model refuses")
    if text == "sloths":
        await asyncio.Event().wait()
    return {"content": f"All about {text}"}


@pytest.fixture
def agent(tmp_path, monkeypatch):
    require("openai")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("OPENAI_API_KEY", "none")
    example = runpy.run_path(str(EXAMPLE))
    example["MODEL"]["client"] = model
    return example["agent"]


def command(prefix):
    """Return the words of the command with this prefix in the example's docstring."""
    lines = EXAMPLE.read_text(encoding="utf-8").splitlines()
    return shlex.split(next(line for line in lines if line.strip().startswith(prefix)))


def gathered_workers(bot):
    assert bot.submit("report", "dodos and owls").result() == ["No answer.", "All about owls"]
    assert len(bot.tasks("research")) == 2


def sub_agent(bot):
    assert bot.submit("support", "I want my money back.").result() == "Refunded."
    assert bot.posts("refunds") == [{"invoice": 7}]


def first_answer(bot):
    assert bot.submit("fastest", ["sloths", "owls"]).result() == "All about owls"
    assert [child.state for child in bot.tasks("research")] == ["cancelled", "done"]


def progress(bot):
    _, _, kind, payload, _, key = command("actonce submit survey")
    assert bot.submit(kind, json.loads(payload), key=key).result() == ["All about herons", "All about owls"]
    assert bot.task(command("actonce explain")[-1]).attributes() == {"progress": "2 of 2"}


SCENARIOS = [gathered_workers, sub_agent, first_answer, progress]


@pytest.mark.parametrize("scenario", SCENARIOS)
def test_a_recipe_passes_a_strict_test(agent, scenario, run_agent):
    scenario(run_agent(agent, strict=True))


@pytest.mark.soak
@pytest.mark.parametrize("scenario", SCENARIOS)
def test_a_recipe_passes_every_trial(agent, scenario):
    assert explore(agent, scenario).takeovers


def test_a_failed_child_does_not_win(agent, run_agent):
    bot = run_agent(agent)
    assert bot.submit("fastest", ["dodos", "owls"]).result() == "All about owls"
    assert bot.submit("fastest", ["dodos"]).result() == "No answer."


def test_progress_is_readable_while_its_task_runs(agent, run_agent):
    bot = run_agent(agent)
    seen = []
    bot.at("before step model#2", lambda: seen.append(bot.task("survey/birds").attributes()))
    progress(bot)
    assert seen == [{"progress": "1 of 2"}]
