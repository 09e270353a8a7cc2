"""Typed values through steps, takeovers, merges and sources."""

import asyncio
from datetime import date

import pydantic
import pytest
from tests.agents import new_agent
from tests.runtime.core.generated_models import Generator, anatomy
from tests.runtime.harness import Lab, run
from tests.runtime.server.exact_agent import Change, Charge

from actonce import Step
from actonce.core.values import payloads
from actonce.core.values.exact.notes import NO_TYPE_NOTES
from actonce.core.values.payloads import pack_payload
from actonce.core.values.typed import unpack_typed
from actonce.testing import Harness
from actonce_crdt import decode, has_type_notes, parse_ref, parse_update
from actonce_crdt.blobs import VALUE_FIELDS


def check_step_and_replay(seeds):
    """The replica that ran the steps dies, and another replays them."""
    cases = {seed: Generator(seed).case() for seed in seeds}
    agent = new_agent("pond")
    calls = []
    runs = []

    async def make(seed):
        calls.append(seed)
        return cases[seed][1]

    @agent.task("carry")
    async def carry(ctx, payload):
        runs.append({seed: await ctx.step(Step("make", returns=cases[seed][0]), make, seed) for seed in seeds})
        if len(runs) == 1:
            await asyncio.sleep(30)

    async def scenario():
        lab = Lab(agent, "ab")
        await lab.form()
        lab.put("carry")
        await lab.sure(lambda: len(runs) == 1 or lab.state("carry/k").done is not None)
        assert runs, lab.state("carry/k").done
        await lab.lapse(1)
        lab.kill(lab.state("carry/k").claim.claimant[0])
        await lab.sure(lambda: len(runs) == 2)

    run(scenario)
    assert calls == list(seeds)
    for found in runs:
        for seed, (_, value) in cases.items():
            assert found[seed] == value, f"seed {seed}"
            assert anatomy(found[seed]) == anatomy(value), f"seed {seed}"


@pytest.mark.parametrize("seeds", [range(40), pytest.param(range(1000, 1300), marks=pytest.mark.slow)])
def test_generated_values_pass_a_step_and_its_replay(seeds):
    check_step_and_replay(seeds)


def test_the_check_notices_values_without_notes(bug_patch):
    bug_patch.setattr(payloads, "write_type_notes", lambda value, plain: NO_TYPE_NOTES)
    with pytest.raises(AssertionError):
        check_step_and_replay(range(10))


class Event(pydantic.BaseModel):
    day: date
    key: pydantic.SecretStr | None = pydantic.Field(None, exclude=True)


def test_an_unvalidated_copy_with_a_secret_arrives_alike_on_every_path_and_in_a_rerun():
    agent = new_agent("pond")
    seen = []

    async def move() -> Event:
        return Event(day=date(2030, 1, 1), key="hunter2").model_copy(update={"day": "2031-02-02"})

    @agent.task("child")
    async def child(ctx, event: Event) -> Event:
        seen.append(event)
        ctx.memory["event"] = await move()
        return await move()

    @agent.task("parent", retries=1)
    async def parent(ctx, _):
        seen.extend([await ctx.step("step", move), await ctx.effect("effect", move)])
        seen.extend(await ctx.gather(await ctx.spawn("child", await move())))
        seen.append(ctx.memory.get("event", returns=Event))
        if ctx.attempt == 1:
            raise ValueError("once more")

    with Harness(agent) as bot:
        bot.submit("parent").result()
    assert seen == [Event(day=date(2031, 2, 2))] * 9


def values_with_notes(size):
    """The types of the entries that get notes when a task uses every kind of value."""
    agent = new_agent("pond")
    change = Change(name="x" * size)
    results = []

    async def make() -> Change:
        return change

    @agent.task("echo")
    async def echo(ctx, payload: Change) -> Change:
        ctx.memory["change"] = await ctx.step("make", make)
        await ctx.effect("send", make)
        results.append(await ctx.wait_for("go", returns=Change))
        return payload

    async def scenario():
        lab = Lab(agent, "ab")
        await lab.form()
        engine = lab.engine("a")
        packed = pack_payload("the payload", change, with_type_notes=True)
        for key in range(6):  # some run on each replica
            engine.intake.submit("echo", packed, str(key), lambda answer: None)
            await lab.lapse(0.2)
            engine.signals.send(task=f"echo/{key}", name="go", value=packed, key=None, request_id=None, reply=bool)
        await lab.sure(lambda: all(engine.ledger.task(f"echo/{key}").done for key in range(6)))
        assert results == [change] * 6
        found = set()
        for chain in parse_update(engine.ledger.document.diff({}), known={}, logs={}, deleted={}):
            for record in map(decode, chain.entries):
                stored = VALUE_FIELDS[type(record)](record) if type(record) in VALUE_FIELDS else b""
                ref = parse_ref(stored)
                if has_type_notes(stored if ref is None else lab.world(record.author).blobs.read(ref.digest)):
                    found.add(type(record).__name__)
        return found

    return run(scenario)


@pytest.mark.parametrize("size", [1, 20_000])
def test_every_kind_of_value_is_stored_with_its_notes(size):
    found = values_with_notes(size) - {"Proposal"}  # it refers to the blobs of the entries that it proposes
    assert found == {"Task", "Step", "Receipt", "Signal", "MemoryWrite", "Done"}


@pytest.mark.modes(guard="available")
def test_the_value_that_a_merge_chooses_keeps_its_notes():
    agent = new_agent("pond")
    merged = []

    @agent.task("write")
    async def write(ctx, euros):
        ctx.memory["charge"] = Charge(amount=euros)

    @agent.task("read")
    async def read(ctx, payload):
        return ctx.memory.get("charge", returns=Charge).amount

    @agent.merge("charge")
    async def cheapest(ctx, conflict):
        merged.append(min((one.value for one in conflict.values), key=lambda charge: charge["amount"]))
        return merged[-1]

    async def scenario():
        lab = Lab(agent, "ab")
        await lab.form()
        lab.network.cut({"a"}, {"b"})
        await lab.lapse(10)
        for name, euros in (("a", 5), ("b", 7)):
            await lab.outcome("write", euros, key=name, name=name)
        lab.network.heal()
        await lab.sure(lambda: bool(merged))
        await lab.lapse(2)
        assert await lab.outcome("read") == (True, 500)

    run(scenario)


def test_the_items_and_the_cursor_of_a_poll_arrive_unchanged():
    agent = new_agent("pond")
    seen = []

    @agent.task("charge")
    async def charge(ctx, charge: Charge):
        seen.append(charge)

    @agent.poll("1s", kind="charge", name="charges")
    async def charges(ctx, cursor: Charge | None):
        if cursor is not None:
            seen.append(cursor)
        return [("k", Charge(amount=5))], Charge(amount=5)

    async def scenario():
        lab = Lab(agent)
        await lab.form()
        await lab.sure(lambda: len(seen) >= 2)
        assert unpack_typed(lab.state("charge/k").task.payload, Charge, what="the payload") == Charge(amount=5)

    run(scenario)
    assert seen[:2] == [Charge(amount=5)] * 2
