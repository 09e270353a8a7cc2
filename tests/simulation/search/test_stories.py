"""Handlers that once went wrong in the search, written out so that they outlast changes to its generators."""

import anyio
import pytest
from tests.simulation.search.chores import Chore, Write
from tests.simulation.search.plans import Fault, Heal, Kind, Place, Plan
from tests.simulation.search.programs import Program
from tests.simulation.search.services import Acts, Ends
from tests.simulation.search.setups import Service, Setup
from tests.simulation.search.trials import Subject

from actonce.features.effects.pauses import Pauses
from actonce.features.effects.pausing import PausingEffect

SERVICES = {"feed": Service(can_lookup=True), "bank": Service(dedupes=True), "mail": Service()}
CRASH = Fault(Kind.CRASH, reach=0, has_companion=False, seed=0)

MODEL = "x = await ctx.step('model', model, x)"
EACH = "x = await asyncio.gather(*(ctx.step('model', model, item) for item in x))"
OTHER = "await ctx.step('other', model, [])"
POST = "await ctx.post('feed', x)"
CHILD = "await ctx.spawn('echo', x)"
SLEEP = "await ctx.sleep(0.8)"
APPROVAL = "await ctx.wait_for('approval')"
REGISTER = "x = ctx.memory['register']"
TEXT = "x = str(text).split()"
CHORES = {
    "child": ["x = list(notes)", "notes.clear()", CHILD, APPROVAL, "add", "crash"],
    "new step before a write": [REGISTER, MODEL, "add", "crash", OTHER, "ctx.memory['register'] = x"],
    "error before a rewrite": [TEXT, MODEL, "add", "crash", OTHER, "error", "text.set(as_lines(x))"],
    "length of a text after a wait": [TEXT, SLEEP, MODEL, POST, "add", "crash", "text.delete(0, len(text))"],
    "look at a text before a rewrite": [TEXT, MODEL, SLEEP, "add", "crash", "if str(text): text.set(as_lines(x))"],
    "deletion after a wait": [REGISTER, SLEEP, "del ctx.memory['register']", EACH, CHILD, "add", "crash"],
    "step for each field": ["x = [fields[key] for key in fields]", "fields.clear()", EACH, POST, "add", "crash"],
    "step for each item": ["x = list(notes)", "notes.clear()", EACH, POST, "add", "crash"],
    "step for each part": [REGISTER, "del ctx.memory['register']", EACH, POST, "add", "crash"],
    "post before an approval": ["x = list(notes)", "notes.clear()", POST, APPROVAL, "add", "crash"],
    "pop after a step": [
        "x = await ctx.step('read', call, lambda: notes[:1])",
        "notes.pop(0)",
        POST,
        "swap",
        "crash",
    ],
    "counter after a wait": [
        "x = as_items(counter.value)",
        SLEEP,
        "add",
        "counter.clear()",
        EACH,
        POST,
        "add",
        "crash",
    ],
}
"""A handler's statements. Between them stand the other tasks' writes and the faults."""

REFUSED = (Acts.NEVER, Ends.UNREACHED)
LOST = (Acts.NOW, Ends.RESET)
ANSWERED = (Acts.NOW, Ends.WELL)
POSTING = "lambda request: ctx.post('mail', request)"
CALLING = "lambda request: ctx.effect(declared('mail', 'mail', None), mail, request)"
RETRIES_IN_A_STEP = {
    "a post runs out of tries": (f"insist({POSTING}, 'hi')", (REFUSED, REFUSED, REFUSED, LOST)),
    "a post times out": (f"insist({POSTING}, 'hi', 0.03)", (REFUSED, LOST)),
    "an effect times out": (f"insist({CALLING}, 'hi', 0.03)", (REFUSED, LOST)),
}
"""An action fails, and its repeat pauses. The step's replay must not send the first one after all."""
RETRIES_IN_A_HANDLER = {
    "post": "insist(lambda request: ctx.post('bank', request), 'hi', 0.03)",
    "post with a key": "insist(lambda request: ctx.post('bank', request, key='k'), 'hi', 0.03)",
    "effect with a key": "insist(lambda request: ctx.effect(declared('bank', 'bank', 'k'), bank, request), 'hi', 0.03)",
}
"""An action is cancelled unsent, and its repeat has the same key."""


def verdict_of(story, guard):
    statements, writes, faults = [], [], {}
    for line in story:
        if line in ("add", "swap"):
            writes.append(Write(len(statements), line))
        elif line in ("crash", "error"):
            faults[line] = len(statements)
        else:
            statements.append(line)
    chore = Chore(tuple(statements), tuple(writes), error_at=faults.get("error"))
    subject = Subject(Program(chore=chore), Setup("a", SERVICES, unloads=False, chore_guard=guard))
    points = [number for number, point in enumerate(subject.without_faults.points) if point.place is Place.STATEMENT]
    trial = subject.trial(Plan(points[faults["crash"]], CRASH, Heal.EARLY))
    assert (trial.faults, trial.breakdowns) == (1, [])
    return subject.chore_verdict(trial)


def kinds_of(call, script, numbers_attempts=True):
    """Run a turn that makes one call, and return the kinds of its findings."""
    source = f"async def turn0(ctx):\n    return await {call}\n"
    program = Program((source,), numbers_attempts=numbers_attempts, gives_up=True)
    subject = Subject(program, Setup("a", SERVICES, script=script))
    return {finding.kind for finding in subject.findings(subject.without_faults)}


def kinds_in_a_step(call, script):
    return kinds_of(f"in_step(ctx, 'outer', lambda: {call})", script)


@pytest.mark.parametrize("guard", ["majority", pytest.param("available", marks=pytest.mark.soak)])
@pytest.mark.parametrize("name", CHORES)
def test_a_rerun_of_a_chore_keeps_each_item_once(name, guard):
    verdict = verdict_of(CHORES[name], guard)
    assert verdict.kind == "right", verdict


@pytest.mark.parametrize("name", RETRIES_IN_A_STEP)
def test_a_step_that_retries_an_action_acts_once(name):
    assert kinds_in_a_step(*RETRIES_IN_A_STEP[name]) == set()


@pytest.mark.parametrize("name", RETRIES_IN_A_STEP)
def test_a_step_that_forgets_a_failed_action_is_caught(name, bug_patch):
    bug_patch.setattr(Pauses, "recorded_failure", lambda *_: None)
    assert kinds_in_a_step(*RETRIES_IN_A_STEP[name]) & {"posts", "effects"}


@pytest.mark.parametrize("name", RETRIES_IN_A_HANDLER)
def test_a_replayed_cancellation_leads_to_the_repeat_that_settles_its_doubt(name):
    assert kinds_of(RETRIES_IN_A_HANDLER[name], (REFUSED, LOST), numbers_attempts=False) == set()


def test_a_task_ends_although_a_deduplicating_service_loses_its_refusal():
    call = "insist(lambda request: ctx.effect(declared('bank', 'bank', None), bank, request), 'declined')"
    assert kinds_of(call, (LOST, REFUSED, ANSWERED)) == set()


@pytest.mark.parametrize("action", [POSTING, CALLING], ids=["post", "effect"])
def test_a_timer_does_not_repeat_an_action_whose_answer_was_lost(action):
    assert kinds_of(f"insist({action}, 'hi', 0.08)", (LOST, ANSWERED)) == set()


@pytest.mark.parametrize(("action", "kind"), [(POSTING, "posts"), (CALLING, "effects")], ids=["post", "effect"])
def test_a_timer_that_passes_for_a_failure_is_caught(action, kind, bug_patch):
    bug_patch.setattr(Pauses, "unload", lambda *_: None)
    bug_patch.setattr(Pauses, "pause", lambda *_, **__: None)
    bug_patch.setattr(PausingEffect, "_wait", lambda *_, **__: anyio.sleep_forever())
    assert kinds_of(f"insist({action}, 'hi', 0.08)", (LOST, ANSWERED)) >= {kind, "false failure"}
