"""`on_changed="adapt"` lets new steps run, and stops rather than act twice."""

import runpy

import pytest
from tests.simulation.replay.deploying import release

from actonce.testing import Harness

HANDLER = """
async def job(ctx, payload):
    order = await ctx.step("load", note, "load")
    await ctx.effect("reserve", note, "reserve")
    draft = await ctx.step("draft", note, "draft")
    await ctx.post("out", f"Send {draft}?")
    if await ctx.wait_for("approval"):
        await ctx.effect("send", note, f"send {draft}")
"""
LOAD = '    order = await ctx.step("load", note, "load")\n'
calls = []


def note(what):
    calls.append(what)
    return what.upper()


@pytest.fixture
def deploy(tmp_path):
    """Edits the handler while a task waits, and says yes to each question. Returns what happened after the deploy."""

    def agent_of(text, policy):
        file = tmp_path / f"bot_{len(list(tmp_path.iterdir()))}.py"
        file.write_text(text)
        return release(runpy.run_path(str(file), {"note": note})["job"], on_changed=policy)

    def run(old, new, policy="adapt"):
        assert old in HANDLER
        with Harness(agent_of(HANDLER, policy)) as bot:
            task = bot.submit("job")
            bot.skip("1m")
            calls.clear()
            bot.deploy(agent_of(HANDLER.replace(old, new), policy))
            for _ in range(2):
                if task.state == "held":
                    task.signal("approval", True)
                    bot.skip("1m")
            return task.state, list(calls), bot.posts()[1:]

    return run


def test_an_added_step_runs_and_by_default_stops_the_task(deploy):
    added = f'{LOAD}    await ctx.step("moderate", note, "moderate")\n'
    assert deploy(LOAD, added) == ("done", ["moderate", "send DRAFT"], [])
    assert deploy(LOAD, added, "fail") == ("failed", [], [])


def test_a_step_may_be_added_after_one_whose_input_has_changed(deploy):
    edited = LOAD.replace('"load")', '"load all")') + '    await ctx.step("moderate", note, "moderate")\n'
    assert deploy(LOAD, edited) == ("done", ["moderate", "send DRAFT"], [])


def test_a_removed_step_is_left_out(deploy):
    assert deploy(LOAD, "") == ("done", ["send DRAFT"], [])


def test_a_renamed_step_runs_once_and_its_new_draft_is_asked_for(deploy):
    outcome = deploy('"draft", note, "draft"', '"write", note, "letter"')
    assert outcome == ("done", ["letter", "send LETTER"], ["Send LETTER?"])


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ('ctx.effect("reserve"', 'ctx.effect("hold"'),
        ('note, "reserve"', 'note, "reserve two"'),
        ('ctx.step("draft"', 'ctx.effect("draft"'),
        (LOAD, f'{LOAD}    await ctx.post("other", "Working")\n'),
        (LOAD, f'{LOAD}    await ctx.spawn("audit", 1)\n'),
        (LOAD, f'{LOAD}    await ctx.schedule("later", "audit", 1, every="1h")\n'),
        (LOAD, f'{LOAD}    await ctx.step("tell", lambda: ctx.post("other", "Working"))\n'),
    ],
    ids=["renamed effect", "other input", "step to effect", "post", "child", "schedule", "post in a new step"],
)
def test_an_action_before_a_recorded_one_stops_the_task(deploy, old, new, caplog):
    assert deploy(old, new) == ("failed", [], [])
    assert "comes before" in caplog.text or "was recorded with other input" in caplog.text
