"""Cycles of gathers, concurrency limits, turns and `after=`: one gather is refused, or else the cycle is named."""

import asyncio

import anyio
import pytest
from tests.agents import new_agent
from tests.marks import first_is_quick
from tests.runtime.harness import Lab, run

from actonce import Concurrency, PayloadInvalid, WaitTimeout
from actonce.facade.status import reporting
from actonce.features.waits.deadlocks import TASKS_MAX
from actonce_crdt import Note, read_note, unpack_value

REFUSAL = "this gather would never end: "
MESHES = ["a", "abc"]


async def gather(ctx, children):
    return await ctx.gather(*children)


def nested(how=gather, **kinds):
    """A payload lists the children to gather, each with `kind`, its own `children`, and further terms."""
    agent = new_agent("kevin")

    async def handle(ctx, job):
        await anyio.sleep(job.get("sleep", 0))
        children = []
        for child in job.get("children", ()):
            terms = {name: child[name] for name in ("conversation", "after") if name in child}
            children.append(await ctx.spawn(child["kind"], child, **terms))
        if job.get("detached"):
            return await anyio.sleep(job["detached"])
        return await (how if job.get("is_special") else gather)(ctx, [*children, *job.get("others", ())])

    for kind, options in {"plain": {}, "one": {"concurrency": 1}, **kinds}.items():
        agent.task(kind, retries=0, **options)(handle)
    return agent


def job(kind, *children, **fields):
    return {"kind": kind, "children": list(children), **fields}


async def started(agent, names, *roots):
    lab = Lab(agent, names)
    await lab.form()
    for number, root in enumerate(roots):
        lab.put(root["kind"], root, key=f"r{number}")
    return lab


def refusals(lab):
    outcomes = [state.done for state in lab.engine(lab.live()[0].me.name).ledger.state.tasks.values()]
    errors = [unpack_value(done.result) for done in outcomes if not done.ok]
    return [error for error in errors if error.startswith(REFUSAL)]


def warnings(lab):
    return [text for engine in lab.live() for text in reporting.degraded(engine)]


def finish(agent, names, *roots):
    """The refusals, once all tasks have ended."""

    async def scenario():
        lab = await started(agent, names, *roots)
        assert await lab.done(), lab.story()
        assert warnings(lab) == []
        return refusals(lab)

    return run(scenario)


CYCLES = {
    "a child": [job("one", job("plain", job("one")))],
    "five levels": [job("one", job("plain", job("plain", job("plain", job("plain", job("one"))))))],
    "two groups": [job("one", job("other"), sleep=1), job("other", job("one"), sleep=1)],
    "a limit of two": [job("two", job("plain", job("two")), sleep=1)] * 2,
    "a conversation": [job("plain", job("plain", job("one", job("plain", conversation="c")), conversation="c"))],
    "a turn and a limit": [
        job("one", job("plain", conversation="c"), sleep=2),
        job("plain", job("plain", job("one"), conversation="c"), sleep=1),
    ],
    "after": [job("plain", job("plain", after=["plain/r0"]))],
    "after and a limit": [job("one", job("plain", after=["one/r1"]), sleep=1), job("one")],
    "gathers alone": [job("plain", job("plain", others=["plain/r0"]))],
}


@pytest.mark.parametrize("names", MESHES)
@pytest.mark.parametrize("cycle", CYCLES)
def test_one_gather_of_a_cycle_is_refused(cycle, names):
    agent = nested(other={"concurrency": 1}, two={"concurrency": 2})
    assert len(finish(agent, names, *CYCLES[cycle])) == 1


def test_the_refusal_spells_the_cycle_out():
    [refusal] = finish(nested(), "a", *CYCLES["a child"])
    plan = refusal.removeprefix(REFUSAL).split()[0]
    assert plan.startswith("plain/one/r0>")
    assert (
        f"which waits for a place in its concurrency limit, which is held by one/r0, which gathers {plan}." in refusal
    )


@pytest.mark.parametrize("names", MESHES)
def test_a_task_that_only_waits_for_a_cycle_is_not_refused(names):
    [refusal] = finish(nested(), names, *CYCLES["a child"], job("plain", job("one"), sleep=0.5))
    assert refusal.startswith(f"{REFUSAL}plain/one/r0>")


def test_a_cycle_is_found_among_more_children_than_are_followed():
    children = [job("plain", sleep=3)] * (2 * TASKS_MAX)
    assert len(finish(nested(), "abc", job("one", *children, job("plain", job("one"))))) == 1


WORKING = {
    "the holder does not gather": [job("one", job("plain", job("one")), detached=20)],
    "another holder ends": [job("two", job("plain", job("two")), sleep=1), job("two", sleep=20)],
    "the keys differ": [job("keyed", job("plain", job("keyed", user="bo", sleep=20)), user="ada")],
    "a failure ends the wait": [
        job("plain", job("plain", after=["plain/r0", "plain/r1"])),
        job("plain", sleep=20, others=["plain/r1"]),
    ],
    "a turn interrupts": [job("plain", job("chat", job("plain", job("chat", conversation="c")), conversation="c"))],
}


@pytest.mark.parametrize("names", first_is_quick(MESHES))
@pytest.mark.parametrize("program", WORKING)
@pytest.mark.modes(guard="available")
def test_what_ends_by_itself_is_not_refused(program, names):
    keyed = {"concurrency": Concurrency(1, key=lambda job: job["user"])}
    agent = nested(two={"concurrency": 2}, keyed=keyed, chat={"interrupt": lambda job: True})
    assert finish(agent, names, *WORKING[program]) == []


async def with_timeout(ctx, children):
    with pytest.raises(WaitTimeout):
        await ctx.gather(*children, timeout=20)


async def in_timeout(ctx, children):
    with anyio.move_on_after(20):
        await ctx.gather(*children)


async def in_wait_for(ctx, children):
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(ctx.gather(*children), 20)


async def in_race(ctx, children):
    racers = [asyncio.ensure_future(one) for one in (ctx.gather(*children), asyncio.sleep(20))]
    await asyncio.wait(racers, return_when=asyncio.FIRST_COMPLETED)
    racers[0].cancel()


async def beside_a_watchdog(ctx, children):
    async def watch():
        await anyio.sleep(20)
        group.cancel_scope.cancel()

    async with anyio.create_task_group() as group:
        group.start_soon(watch)
        await ctx.gather(*children)


@pytest.mark.parametrize("names", first_is_quick(MESHES))
@pytest.mark.parametrize(
    ("how", "warns"),
    [(with_timeout, False), (in_timeout, False), (in_wait_for, False), (in_race, True), (beside_a_watchdog, True)],
)
def test_a_cycle_that_a_handler_may_end_is_only_named(how, warns, names):
    async def scenario():
        lab = await started(nested(how), names, job("one", job("plain", job("one")), is_special=True))
        await lab.lapse(18)
        assert any(text.startswith("tasks wait for each other: ") for text in warnings(lab)) == warns
        [row] = reporting.status(lab.engine("a"))["overdue"]
        assert (row["cause"], "deadlock" in row["reason"]) == ("concurrency", warns)
        assert await lab.done(), lab.story()
        assert all(state.done.ok for state in lab.engine("a").ledger.state.tasks.values())
        assert warnings(lab) == []

    run(scenario)


def notes(lab):
    return [step for step in lab.engine("a").ledger.state.steps.values() if read_note(step)[0] is Note.GATHERS]


@pytest.mark.slow
@pytest.mark.parametrize(("kind", "most"), [("plain", 0), ("one", 4)])
def test_a_long_gather_writes_few_notes(kind, most):
    async def scenario():
        lab = await started(nested(), "abc", job("plain", *[job(kind, sleep=0.3)] * 150))
        assert await lab.done(), lab.story()
        assert bool(most) <= len(notes(lab)) <= most

    run(scenario)


@pytest.mark.parametrize("victim", "abc")
def test_a_cycle_is_ended_after_a_takeover(victim):
    async def scenario():
        lab = await started(nested(), "abc", *CYCLES["five levels"])
        await lab.lapse(2.5)
        lab.kill(victim)
        assert await lab.done(), lab.story()
        assert len(refusals(lab)) <= 1

    run(scenario)


@pytest.mark.parametrize("is_sync", [False, True])
def test_a_caught_refusal_is_replayed(run_agent, is_sync):
    agent = new_agent("kevin")

    @agent.task("research", concurrency=1)
    async def research(ctx, depth):
        if not depth:
            await ctx.gather(await ctx.spawn("plan", None, cancel_with_parent=False))
        return "facts"

    async def plan(ctx, payload):
        child = await ctx.spawn("research", 1)
        try:
            found = await ctx.gather(child)
        except PayloadInvalid:
            found = "refused"
        await ctx.wait_for("go")
        return found

    def sync_plan(ctx, payload):
        child = ctx.spawn("research", 1)
        try:
            found = ctx.gather(child)
        except PayloadInvalid:
            found = "refused"
        ctx.wait_for("go")
        return found

    agent.task("plan")(sync_plan if is_sync else plan)
    harness = run_agent(agent)
    root = harness.submit("research", 0)
    [planning] = harness.tasks("plan")
    root.cancel()
    harness.skip("1h")
    assert [task.state for task in harness.tasks("research")] == ["cancelled", "done"]
    planning.signal("go")
    assert planning.result() == "refused"
