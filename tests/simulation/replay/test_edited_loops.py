"""A deploy changes an amount, or sorts, filters or regroups a loop's items. No call may get another one's outcome."""

import asyncio
import itertools
import linecache
from collections import Counter
from contextlib import suppress

import pytest
from tests.simulation.replay.deploying import release

from actonce import Effect, Step, TaskFailed
from actonce.features.replay.exact import Exactness
from actonce.features.replay.matching import Matcher
from actonce.testing import Harness

ROWS = [{"id": number} for number in (1, 2, 3, 4)]
EDITS = {"sorted": "rows[::-1]", "filtered": "rows[1:]"}
LOOPS = {
    "argument": """
    for row in ROWS:
        draft = await ctx.step("draft", echo, row["id"])
        await ctx.post("other", "Working")
        await ctx.post("out", [row["id"], draft])
""",
    "closure": """
    for row in ROWS:
        await ctx.post("out", [row["id"], await ctx.step("draft", lambda: row["id"])])
""",
    "time in the text": """
    for row in ROWS:
        await ctx.post("out", [row["id"], row["id"], tick()])
        await ctx.sleep(1)
""",
    "helper": """
    async def draft(number):
        return await ctx.step("draft", echo, number)
    rows = ROWS
    drafts = {row["id"]: await draft(row["id"]) for row in rows}
    for pair in drafts.items():
        await ctx.post("out", list(pair))
""",
    "tasks": """
    async def one(number):
        await asyncio.sleep(number)
        await ctx.post("out", [number, await ctx.step("draft", echo, number, tick())])
    await asyncio.gather(*(one(row["id"]) for row in ROWS))
""",
    "functions": """
    def one(): return 1
    def two(): return 2
    def three(): return 3
    def four(): return 4
    for check in [[one, two, three, four][row["id"] - 1] for row in ROWS]:
        score = await ctx.step("check", check)
        await ctx.post("out", [check(), score])
""",
    "position as key": """
    for index, row in enumerate(ROWS):
        await ctx.post("out", [row["id"], await ctx.step(Step("draft", key=index), echo, row["id"])], key=index)
""",
    "batch number as key": """
    for index, start in enumerate(range(0, len(ROWS), 2)):
        batch = [row["id"] for row in ROWS][start : start + 2]
        for pair in zip(batch, await ctx.effect(Effect("store", key=index), echo, batch)):
            await ctx.post("out", list(pair))
""",
    "offset as a post's key": """
    numbers = [row["id"] for row in ROWS]
    for start in range(0, len(numbers), 4):
        await ctx.post("out", [numbers[start]] * 2, key=start)
""",
    "offset as a step's key": """
    numbers = [row["id"] for row in ROWS]
    for start in range(0, len(numbers), 2):
        batch = numbers[start : start + 2]
        for pair in zip(batch, await ctx.step(Step("draft", key=start), echo, batch)):
            await ctx.post("out", list(pair))
""",
    "batches": """
    numbers = [row["id"] for row in ROWS]
    for start in range(0, len(numbers), 2):
        batch = numbers[start : start + 2]
        for pair in zip(batch, await ctx.step("draft", echo, batch)):
            await ctx.post("out", list(pair))
""",
}
files = itertools.count()


async def echo(value, *ignored):
    return value


class Notes:
    def __init__(self):
        self.found = []

    async def add(self, number):
        self.found.append(number)


def agent_of(body, rows="rows", **options):
    text = f"async def job(ctx, rows):{body.replace('ROWS', rows)}"
    file = f"loop-{next(files)}.py"
    linecache.cache[file] = (len(text), None, text.splitlines(keepends=True), file)
    names = {
        "asyncio": asyncio,
        "echo": echo,
        "tick": tick,
        "Step": Step,
        "Effect": Effect,
        "Notes": Notes,
        "__name__": __name__,
    }
    exec(compile(text, file, "exec"), names)
    return release(names["job"], **options)


tick = itertools.count(1_800_000_000).__next__


def outcome(old, new=None, at=None):
    with Harness(old) as bot:
        if new is not None:
            bot.deploy(new, at=at)
        task = bot.submit("job", ROWS)
        bot.skip("1m")
        return task.state, [tuple(body[:2]) for body in bot.posts("out")], bot.points


def faults(loop, edit):
    old, new = agent_of(LOOPS[loop]), agent_of(LOOPS[loop], EDITS[edit])
    wanted = set(outcome(new)[1])
    for point in [one for one in outcome(old)[2] if one.startswith("after")][:4]:
        state, pairs, _ = outcome(old, new, point)
        is_doubled = any(count > 1 for count in Counter(pairs).values())
        if is_doubled or any(item != draft for item, draft in pairs) or (state == "done" and wanted - set(pairs)):
            yield point, pairs


@pytest.mark.parametrize("edit", EDITS)
@pytest.mark.parametrize("loop", LOOPS)
def test_each_item_gets_its_own_outcome_or_the_task_stops(loop, edit):
    assert list(faults(loop, edit)) == []


@pytest.mark.parametrize("loop", LOOPS)
def test_a_match_by_order_is_caught(loop, bug_patch):
    bug_patch.setattr(Matcher, "check_confirmed", lambda self: None)
    if loop not in ("position as key", "offset as a step's key", "batches"):  # the others have a second check
        bug_patch.setattr(Exactness, "compare", lambda *args: None)
    assert any(faults(loop, "filtered"))


@pytest.mark.parametrize("head", ["for row in rows", "for _ in rows", "while len(sent) < len(rows)"])
def test_text_that_may_differ_outlasts_an_edit_in_any_loop(head):
    item = 'row["id"]' if "row in" in head else "len(sent) + 1"
    body = f"""
    sent = []
    {head}:
        with ctx.may_differ():
            sent.append(await ctx.post("out", [{item}, 0, tick()]))
        await ctx.sleep(1)
"""
    old, new = agent_of(body), agent_of(f"{body}    return 1\n")
    assert outcome(old, new, "during sleep#2")[:2] == ("done", [(row["id"], 0) for row in ROWS])


INSTALMENTS = """
    for _ in range(len(ROWS)):
        await ctx.effect("charge", echo, 1200 // len(ROWS))
        await ctx.sleep(1)
"""
REMINDERS = """
    for row in ROWS:
        await ctx.sleep(row["id"])
        await ctx.post("out", [row["id"], 0])
"""
NOTES = """
    notes = Notes()
    for row in ROWS:
        await ctx.step("add", notes.add, row["id"])
    await ctx.post("out", notes.found)
"""
COUNTED = """
    for row in ROWS:
        await ctx.post("other", row["id"])
        ctx.memory.counter("sent").add(1)
"""
CHUNKS = """
    rest = [row["id"] for row in ROWS]
    while rest:
        await ctx.step("summary", echo, rest[:2])
        del rest[:2]
"""
CHEAPEST = """
    price = min(row["id"] for row in ROWS)
    await ctx.post("other", f"Best: {price}")
    await ctx.sleep(1)
    await ctx.effect("book", echo, price)
"""
PARTS = """
    text = "".join("abcde"[row["id"]] for row in ROWS)
    while text:
        await ctx.post("other", text[:2])
        text = text[2:]
"""
MIGRATIONS = """
    return [await ctx.effect("migrate", echo, row["id"]) for row in ROWS]
"""


@pytest.mark.parametrize(
    ("body", "rows", "at"),
    [
        (INSTALMENTS, "rows[1:]", "during sleep"),
        (REMINDERS, "rows[::-1]", "during sleep"),
        (MIGRATIONS, "rows[:-1]", "before return"),
        (COUNTED, "rows[1:]", "before return"),
        (CHUNKS, "rows[1:]", "after step"),
        (CHEAPEST, "rows[1:]", "during sleep"),
        (PARTS, "rows[::-1]", "after post"),
        (NOTES, "rows[::-1]", "before post"),
    ],
    ids=[
        "another amount",
        "another deadline",
        "a removed effect",
        "a filtered post",
        "a while loop",
        "an announced number",
        "the parts of a text",
        "changes to self",
    ],
)
def test_an_edit_that_contradicts_what_was_done_stops_the_task_and_a_comment_does_not(body, rows, at):
    assert outcome(agent_of(body), agent_of(body, rows), at)[:2] == ("failed", [])
    assert outcome(agent_of(body), agent_of(f"{body}    # unchanged\n"), at)[0] == "done"


@pytest.mark.parametrize(("fee", "state"), [(10, "done"), (5, "held")])
def test_an_answer_counts_after_an_edit_only_if_the_question_is_the_same(fee, state):
    body = """
    euros = 100 - FEE
    await ctx.post("out", f"Refund {euros} euros?")
    await ctx.wait_for("approval")
    await ctx.effect("refund", echo, euros * 100)
"""
    with Harness(agent_of(body.replace("FEE", "10"))) as bot:
        task = bot.submit("job")
        bot.deploy(agent_of(body.replace("FEE", f"{fee}  # edited")))
        if task.state != "failed":
            task.signal("approval", True)
        assert task.state == state


def test_the_number_of_a_choice_does_not_count_for_a_menu_in_another_order():
    body = """
    slots = ROWS
    await ctx.post("out", [f"{number}. {slot}" for number, slot in enumerate(slots)])
    return slots[await ctx.wait_for("choice")]
"""
    with Harness(agent_of(body)) as bot:
        task = bot.submit("job", ["Thursday", "Monday"])
        bot.deploy(agent_of(body, "sorted(rows)"))
        with pytest.raises(TaskFailed, match="was made with other input"):
            task.result()


@pytest.mark.parametrize("edit", ["", "    # a comment\n"])
def test_a_framework_may_read_the_steps_of_all_rounds_back_in_the_first(edit):
    body = """
    states = []
    for row in rows:
        while await ctx.has_step(checkpoint := Step("checkpoint", key=len(states))):
            states.append(await ctx.step(checkpoint, echo, None))
        if row["id"] not in states:
            states.append(await ctx.step(checkpoint, echo, row["id"]))
        await ctx.post("out", [row["id"], states[row["id"] - 1]])
        await ctx.sleep(1)
"""
    state, pairs, _ = outcome(agent_of(body), agent_of(body + edit), "during sleep#2")
    assert (state, pairs) == ("done", [(row["id"], row["id"]) for row in ROWS])


def test_a_new_prompt_does_not_stop_a_tool_loop_that_waits_for_an_approval():
    body = """
    messages = ["PROMPT" * 20]
    while await ctx.step("model", len, messages) < 3:
        await ctx.post("out", [len(messages), 0])
        await ctx.sleep(1)
        messages.append("result")
"""
    new = agent_of(body.replace("PROMPT", "Be brief. ").replace("* 20", "* 21"))
    assert outcome(agent_of(body), new, "during sleep#2")[:2] == ("done", [(1, 0), (2, 0)])


PARALLEL = {
    "an effect in each task": """
    async def one(number):
        await ctx.step("look", echo, number)
        if {"id": number} in ROWS:
            return await ctx.effect("mail", echo, number)
    mailed = await asyncio.gather(*(one(row["id"]) for row in rows))
""",
    "a post in each task": """
    async def one(number):
        await ctx.step("look", echo, number)
        if {"id": number} in ROWS:
            await ctx.post("other", number)
            return number
    mailed = await asyncio.gather(*(one(row["id"]) for row in rows))
""",
    "a loop beside other work": """
    async def tell():
        for row in ROWS:
            await ctx.post("other", row["id"])
        return len(ROWS)
    mailed, _ = await asyncio.gather(tell(), ctx.step("slow", asyncio.sleep, 1))
""",
}


@pytest.mark.parametrize("shape", PARALLEL)
def test_what_an_edit_leaves_out_of_parallel_work_is_not_taken_for_a_heartbeat(shape):
    body = f"""{PARALLEL[shape]}    await ctx.post("out", [0, 0])\n    return mailed\n"""
    assert outcome(agent_of(body), agent_of(body, "rows[:-1]"), "before post out")[0] == "failed"
    assert outcome(agent_of(body), agent_of(f"{body}    # unchanged\n"), "before post out")[0] == "done"


@pytest.mark.parametrize("loop", ["while True", "for _ in range(100)"])
@pytest.mark.parametrize(
    "beat", ['with ctx.may_differ(): await ctx.post("other", tick())', 'await ctx.effect("typing", echo, 0)']
)
def test_a_heartbeat_survives_an_edit(loop, beat):
    body = f"""
    async def beat():
        {loop}:
            {beat}
            await asyncio.sleep(1)
    beating = asyncio.create_task(beat())
    await ctx.step("slow", asyncio.sleep, 3.5)
    beating.cancel()
    await ctx.post("out", [0, 0])
"""
    assert outcome(agent_of(body), agent_of(f"{body}    # edited\n"), "before post out")[:2] == ("done", [(0, 0)])


@pytest.mark.parametrize("at", ["after step pitch", "after post other"])
@pytest.mark.parametrize("call", ['echo, best["name"]', 'lambda: best["name"]'])
def test_a_step_keeps_no_result_of_the_member_that_the_old_code_chose(call, at):
    body = f"""
    leads = await ctx.step("leads", lambda: [{{"name": "acme"}}, {{"name": "globex"}}])
    best = leads[ROWS]
    pitch = await ctx.step("pitch", {call})
    await ctx.post("other", "Working")
    await ctx.post("out", [best["name"], pitch])
"""
    assert outcome(agent_of(body, "0"), agent_of(body, "1"), at)[:2] == ("failed", [])
    assert outcome(agent_of(body, "0"), agent_of(f"{body}    # edited\n", "0"), at)[:2] == ("done", [("acme", "acme")])


def test_other_data_in_a_closure_counts_as_other_input_after_an_edit():
    body = """
    order = {"euros": ROWS}
    await ctx.post("out", [order["euros"], await ctx.step("quote", lambda: order["euros"])])
"""
    assert outcome(agent_of(body, "10"), agent_of(body, "20"), "after step quote")[:2] == ("failed", [])


@pytest.mark.parametrize("edit", ['[1, "Booked now"]', '[2, "Booked"]'])
@pytest.mark.parametrize(
    "body",
    [
        """
    async with asyncio.TaskGroup() as group:
        group.create_task(ctx.post("out", ROWS))
        group.create_task(ctx.effect("book", echo, "room"))
""",
        """
    telling = asyncio.ensure_future(ctx.post("out", ROWS))
    await ctx.effect("book", echo, "room")
    await ctx.step("next", echo, "day")
    await telling
""",
    ],
    ids=["task group", "background"],
)
def test_an_edited_post_is_not_sent_again_when_a_later_call_overtakes_it(body, edit):
    with Harness(agent_of(body, '[1, "Booked"]')) as bot:
        bot.deploy(agent_of(body, edit), at="before return job")
        with suppress(TaskFailed):
            bot.submit("job").result()
        assert bot.posts() == [[1, "Booked"]]


def test_a_shorter_loop_does_not_abandon_the_round_that_it_has_announced():
    body = """
    for _ in range(ROWS):
        await ctx.post("out", [0, 0])
        await ctx.sleep(1)
"""
    assert outcome(agent_of(body, "5"), agent_of(body, "2"), "after post out#3")[0] == "failed"


def test_an_effect_of_one_member_does_not_count_for_the_method_of_another():
    body = """
    class Person:
        def __init__(self, name): self.name = name
        async def send(self, text): return self.name
    for_two = await ctx.step("people", lambda: ["ann", "bob"])
    first, second = map(Person, ROWS)
    await ctx.post("out", [first.name, await ctx.effect("mail", first.send, "Sold")])
    await ctx.post("out", [second.name, await ctx.effect("mail", second.send, "Sold")])
"""
    old = agent_of(body, "for_two")
    assert outcome(old, agent_of(body, "for_two[::-1]"), "after effect mail")[:2] == ("failed", [])
    assert outcome(old, agent_of(body, "list(for_two)"), "after effect mail")[0] == "done"
