"""Slots, attempts, retries, outcomes; and which of the open tasks a replica claims."""

import asyncio
import dataclasses
from typing import Any

import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, run, turns

from actonce.core.ownership import owner
from actonce.core.settings import LAN, PAYLOAD_BYTES_MAX
from actonce.engine.context import Context
from actonce.engine.engine import Engine
from actonce.features.sources.listeners import SourceContext
from actonce.model.agent import GuardName
from actonce_crdt import Claim, Task, pack_value

TWO_SLOTS = dataclasses.replace(LAN, slots=2)
FEW_SLOTS = 2


class Handlers:
    """One kind of task that fails as often as its payload says, another that waits to be told."""

    def __init__(self) -> None:
        self.agent = new_agent("kevin")
        self.attempts: list[int] = []
        self.begun: list[str] = []
        self.cancelled: list[str] = []
        self.go = asyncio.Event()
        self.agent.task("flaky", retries=2)(self.flaky)
        self.agent.task("waits")(self.waits)
        self.agent.task("endless", retries=1, timeout=5.0)(self.endless)
        self.agent.task("returns")(self.returns)

    async def flaky(self, ctx: Context, failures: int) -> str:
        self.attempts.append(ctx.attempt)
        if ctx.attempt <= failures:
            raise ValueError(f"failure {ctx.attempt}")
        return f"attempt {ctx.attempt} under {ctx.fence}"

    async def waits(self, ctx: Context, payload: Any) -> None:
        self.begun.append(ctx.task)
        try:
            await self.go.wait()
        except asyncio.CancelledError:
            self.cancelled.append(ctx.task)
            raise

    async def endless(self, ctx: Context, payload: Any) -> None:
        self.attempts.append(ctx.attempt)
        await asyncio.Event().wait()

    async def returns(self, ctx: Context, what: str) -> Any:
        values = {"a set": {1}, "a float": 0.5, "too much": "x" * PAYLOAD_BYTES_MAX, "nan": float("nan")}
        self.attempts.append(ctx.attempt)
        return values[what]


@pytest.mark.parametrize("failures", [0, 1, 2])
def test_a_failed_attempt_is_tried_again(failures: int) -> None:
    async def scenario() -> None:
        handlers = Handlers()
        lab = Lab(handlers.agent)
        await lab.form()
        ok, result = await lab.outcome("flaky", failures)
        assert (ok, result) == (True, f"attempt {failures + 1} under 1000")
        assert handlers.attempts == list(range(1, failures + 2))

    run(scenario)


def test_the_last_failure_is_the_outcome() -> None:
    async def scenario() -> None:
        handlers = Handlers()
        lab = Lab(handlers.agent)
        await lab.form()
        assert await lab.outcome("flaky", 9) == (False, "ValueError: failure 3")
        assert handlers.attempts == [1, 2, 3]
        tries = lab.state("flaky/k").tries
        assert tries is not None
        assert tries.attempt == 2, "the last one is the outcome itself"

    run(scenario)


def test_attempts_are_counted_over_all_replicas() -> None:
    async def scenario() -> None:
        handlers = Handlers()
        lab = Lab(handlers.agent, "ab", dataclasses.replace(LAN, retry_wait_s=5.0))
        await lab.form()
        lab.put("flaky", 9)
        await lab.sure(lambda: bool(handlers.attempts))
        await lab.sure(lambda: all(e.ledger.state.tasks["flaky/k"].tries is not None for e in lab.live()))
        first = lab.state("flaky/k").claim
        assert first is not None
        lab.kill(first.author)
        other = "b" if first.author == "a" else "a"
        assert await lab.outcome("flaky", 9, name=other) == (False, "ValueError: failure 3")
        assert handlers.attempts == [1, 2, 3]

    run(scenario)


def test_an_attempt_has_a_time_limit() -> None:
    async def scenario() -> None:
        handlers = Handlers()
        lab = Lab(handlers.agent)
        await lab.form()
        assert await lab.outcome("endless") == (False, "timed out after 5 s")
        assert handlers.attempts == [1, 2]
        assert lab.loop.time() >= 10.0

    run(scenario)


@pytest.mark.parametrize(
    ("what", "words"),
    [
        ("a set", "the result cannot be stored"),
        ("nan", "the result cannot be stored"),
        ("too much", f"the limit is {PAYLOAD_BYTES_MAX:,} bytes"),
    ],
)
def test_a_result_that_cannot_be_stored_fails_for_good(what: str, words: str) -> None:
    async def scenario() -> None:
        handlers = Handlers()
        lab = Lab(handlers.agent)
        await lab.form()
        ok, error = await lab.outcome("returns", what)
        assert not ok
        assert words in error
        assert handlers.attempts == [1]

    run(scenario)


def test_no_more_handlers_than_slots_in_the_order_of_coming() -> None:
    async def scenario() -> None:
        handlers = Handlers()
        lab = Lab(handlers.agent, settings=TWO_SLOTS)
        engine = await lab.form()
        for index in range(5):
            lab.put("waits", key=f"k{index}")
        await lab.sure(lambda: len(handlers.begun) == FEW_SLOTS)
        await turns()
        assert handlers.begun == ["waits/k0", "waits/k1"]
        assert engine.executor.free == 0
        assert lab.state("waits/k2").claim is None, "what cannot run is not claimed"
        handlers.go.set()
        await lab.sure(lambda: not engine.claims.open)
        assert handlers.begun == [f"waits/k{index}" for index in range(5)]
        assert engine.executor.idle

    run(scenario)


@pytest.mark.modes(guard="available")
def test_a_higher_claim_cancels_the_handler() -> None:
    async def scenario() -> None:
        handlers = Handlers()
        lab = Lab(handlers.agent)
        engine = await lab.form()
        lab.put("waits")
        await lab.sure(lambda: bool(handlers.begun))
        run_ = engine.executor.running["waits/k"]
        engine.ledger.write(Claim("waits/k", engine.ledger.stamp(), "z", run_.epoch + 1, 1))
        assert run_.revoked
        await lab.sure(lambda: bool(handlers.cancelled))
        await turns()
        assert engine.executor.running.get("waits/k") is not run_
        assert lab.state("waits/k").done is None, "what a superseded run has to say is not written"

    run(scenario)


def test_a_lower_claim_does_not() -> None:
    async def scenario() -> None:
        handlers = Handlers()
        lab = Lab(handlers.agent)
        engine = await lab.form()
        lab.put("waits")
        await lab.sure(lambda: bool(handlers.begun))
        engine.ledger.write(Claim("waits/k", engine.ledger.stamp(), "z", 0, 1))
        await turns()
        assert not engine.executor.running["waits/k"].revoked

    run(scenario)


@pytest.mark.modes(guard="available")
def test_a_replica_that_slept_does_not_fail_a_task_that_was_taken_over() -> None:
    """Its handler fails as it wakes, for a lost connection, before it has heard that another replica has the task."""

    async def scenario() -> None:
        agent, begun = new_agent("kevin"), list[str]()

        @agent.task("call", retries=0)
        async def call(ctx: Context, payload: Any) -> str:
            begun.append(ctx.task)
            if begun == ["call/k"]:
                await lab.lapse(1.0)
                raise ConnectionError("lost")
            await lab.lapse(3.0)
            return "done"

        lab = Lab(agent, "ab")

        def claimed() -> bool:
            states = [engine.ledger.state.tasks.get("call/k") for engine in lab.live()]
            return all(state is not None and state.claim is not None for state in states)

        await lab.form()
        lab.put("call")
        await lab.sure(lambda: bool(begun) and claimed())
        claim = lab.state("call/k").claim
        assert claim is not None
        lab.pause(claim.author)
        await lab.sure(lambda: bool(begun[1:]))
        lab.resume(claim.author)
        assert await lab.outcome("call") == (True, "done")
        assert begun == ["call/k", "call/k"]

    run(scenario)


def test_who_leaves_takes_nothing_new_and_finishes_what_it_has() -> None:
    async def scenario() -> None:
        handlers, idle = Handlers(), asyncio.Event()
        lab = Lab(handlers.agent, "ab")
        engine = await lab.form()
        keys = [f"k{index}" for index in range(20)]
        mine = next(key for key in keys if owner(f"waits/{key}", engine.membership.in_play(), bool) == engine.me)
        lab.put("waits", key=mine)
        await lab.sure(lambda: bool(handlers.begun))
        engine.drain(idle.set)
        assert not idle.is_set()
        for key in keys:
            lab.put("waits", key=key)
        await lab.sure(lambda: len(handlers.begun) == len(keys))
        assert list(engine.executor.running) == [f"waits/{mine}"]
        assert not idle.is_set()
        handlers.go.set()
        await lab.sure(idle.is_set)
        await lab.sure(lambda: not lab.engine("b").claims.open)

    run(scenario)


def owned(engine: Engine, kind: str) -> str:
    """A key whose task belongs to this replica."""
    keys = (f"k{index}" for index in range(100))
    return next(key for key in keys if owner(f"{kind}/{key}", engine.membership.in_play(), bool) == engine.me)


@pytest.mark.slow
@pytest.mark.parametrize("guard", ["available", "majority"])
@pytest.mark.parametrize("fails_first", [True, False])
def test_another_attempt_does_not_wait_for_who_leaves(fails_first: bool, guard: GuardName) -> None:
    async def scenario() -> None:
        handlers, idle, fail = Handlers(), asyncio.Event(), asyncio.Event()

        @handlers.agent.task("stumbles", retries=1, guard=guard)
        async def stumbles(ctx: Context, payload: Any) -> None:
            if ctx.attempt == 1:
                await fail.wait()
                raise ValueError("once")

        lab = Lab(handlers.agent, "ab", dataclasses.replace(LAN, retry_wait_s=5.0))
        lab.roster = ("a", "b")
        engine = await lab.form()
        await lab.sure(lambda: all(one.electorate.votes for one in lab.live()))
        task = f"stumbles/{owned(engine, 'stumbles')}"
        lab.put("waits", key=owned(engine, "waits"))
        lab.put("stumbles", key=task.partition("/")[2])
        await lab.sure(lambda: len(engine.executor.running) == 2)
        if fails_first:
            fail.set()
            await lab.sure(lambda: lab.state(task).tries is not None)
        engine.drain(idle.set)
        fail.set()
        await lab.sure(lambda: lab.state(task, "b").done is not None)
        assert not idle.is_set()
        handlers.go.set()
        await lab.sure(idle.is_set)

    run(scenario)


def test_who_leaves_passes_its_tasks_on_to_one_that_comes_later() -> None:
    async def scenario() -> None:
        handlers, idle = Handlers(), asyncio.Event()
        lab = Lab(handlers.agent, "ab")
        lab.start("a", new=True)
        engine = lab.engine("a")
        lab.put("waits")
        lab.put("endless")
        await lab.sure(lambda: len(engine.executor.running) == 2)
        engine.drain(idle.set)
        await lab.sure(lambda: lab.state("endless/k").tries is not None and not engine.executor.shutdown.left)
        lab.start("b")
        await lab.sure(lambda: handlers.attempts == [1, 2])
        assert not idle.is_set()

    run(scenario)


@pytest.mark.parametrize("leaves", [True, False])
def test_a_handler_that_others_cancel_has_failed_only_if_its_replica_stays(leaves: bool) -> None:
    """`asyncio.run` cancels all tasks at its end: handlers first, perhaps, and then who lets the replica leave."""

    async def scenario() -> None:
        handlers, jobs = Handlers(), list[Any]()

        @handlers.agent.task("lasting", retries=0)
        async def lasting(ctx: Context, payload: Any) -> str:
            jobs.append(asyncio.current_task())
            if len(jobs) == 1:
                await asyncio.Event().wait()
            return "done"

        lab = Lab(handlers.agent, "ab")
        engine = await lab.form()
        key = owned(engine, "lasting")
        lab.put("lasting", key=key)
        await lab.sure(lambda: bool(jobs))
        jobs[0].cancel()
        await turns()
        if leaves:
            engine.drain(lambda: None)
        expected = (True, "done") if leaves else (False, "the handler was cancelled")
        assert await lab.outcome("lasting", key=key) == expected

    run(scenario)


@pytest.mark.modes(guard="available")
def test_who_leaves_passes_a_poll_on_once_its_call_has_ended() -> None:
    async def scenario() -> None:
        handlers, idle, ended = Handlers(), asyncio.Event(), asyncio.Event()
        calls = list[str]()

        @handlers.agent.poll(0.1, kind="flaky")
        async def source(ctx: SourceContext, cursor: Any) -> Any:
            calls.append(ctx.replica)
            try:
                await asyncio.Event().wait()
            finally:
                await ended.wait()

        lab = Lab(handlers.agent, "ab")
        await lab.form()
        await lab.sure(lambda: bool(calls))
        engine = lab.engine(calls[0])
        lab.put("waits", key=owned(engine, "waits"))
        await lab.sure(lambda: bool(handlers.begun))
        engine.drain(idle.set)
        await lab.lapse(1.0)
        assert calls == [engine.me.name]
        ended.set()
        await lab.sure(lambda: len(calls) > 1)
        assert calls[1] != engine.me.name
        assert not idle.is_set()

    run(scenario)


def test_a_task_of_a_kind_that_only_another_version_has_waits() -> None:
    async def scenario() -> None:
        handlers = Handlers()
        lab = Lab(handlers.agent)
        engine = await lab.form()
        engine.ledger.write(Task("new/k", engine.ledger.stamp(), "a", "new", pack_value(None)))
        assert await lab.outcome("flaky", 0) == (True, "attempt 1 under 1000")
        assert list(engine.claims.open) == ["new/k"]

    run(scenario)


def test_a_claim_takes_an_epoch_above_the_last() -> None:
    async def scenario() -> None:
        handlers = Handlers()
        lab = Lab(handlers.agent)
        engine = await lab.form()
        engine.ledger.write(Claim("flaky/k", engine.ledger.stamp(), "gone", 41_000, 1))
        assert await lab.outcome("flaky", 0) == (True, "attempt 1 under 41001")
        assert any("takes flaky/k over from gone" in text for _, text in engine.notes)

    run(scenario)
