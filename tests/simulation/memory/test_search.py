"""A rerun loses and doubles no item that a calm run keeps: generated handlers, and those that once went wrong."""

import pytest
from tests.simulation.memory.search.mesh import Plan, Write
from tests.simulation.memory.search.programs import Program
from tests.simulation.memory.search.trials import FAULTS, WRONG, compare, trial

from actonce.features.replay.reads import Reads

MODEL = "x = await ctx.step('model', model, x)"
EACH = "x = await asyncio.gather(*(ctx.step('model', model, item) for item in x))"
OTHER = "await ctx.step('other', model, [])"
POST = "await ctx.post('out', x)"
CHILD = "await ctx.spawn('child', x)"
SLEEP = "await ctx.sleep(0.8)"
APPROVAL = "await ctx.wait_for('approval')"
REGISTER = "x = ctx.memory['register']"
TEXT = "x = str(text).split()"
STORIES = {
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


def tell(story, replay):
    statements, writes, faults = [], [], []
    for line in story:
        if line in ("add", "swap"):
            writes.append(Write(len(statements), line, is_late=False))
        elif line in FAULTS:
            faults.append((len(statements), line))
        else:
            statements.append(line)
    return compare(Program(tuple(statements), replay, "available"), Plan("a", False, tuple(writes), tuple(faults)))


def wrong_trials(seed):
    trials = {number: trial(seed, number) for number in range(len(FAULTS))}
    return {number: str(one) for number, one in trials.items() if one.verdict in WRONG}


@pytest.mark.seeds(slow=[3], soak=range(4, 100))
def test_a_generated_handler_loses_nothing(seed):
    assert wrong_trials(seed) == {}


@pytest.mark.parametrize("replay", ["lenient", pytest.param("exact", marks=pytest.mark.soak)])
@pytest.mark.parametrize("name", STORIES)
def test_a_handler_that_once_went_wrong(name, replay):
    found = tell(STORIES[name], replay)
    assert found.verdict == "right", str(found)


def test_a_rerun_without_recorded_versions_is_caught(catch, bug_patch):
    bug_patch.setattr(Reads, "version", lambda *_, **__: None)
    catch(7, lambda seed: trial(seed, 0).verdict == "lost")
