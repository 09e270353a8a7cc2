"""Tasks coming in: when they are safe, what makes two of them one, what is refused."""

import asyncio
from dataclasses import replace
from functools import partial
from typing import Any

import pytest
from tests.runtime.echo_agent import make_agent
from tests.runtime.harness import Lab, run, turns

from actonce.core.errors import KeyReused, PayloadInvalid, PayloadTooLarge, UnknownKind
from actonce.core.settings import INLINE_BYTES_LIMIT, KEY_BYTES_MAX, LAN, PAYLOAD_BYTES_MAX
from actonce.core.values.payloads import pack_payload
from actonce.engine.context import Context
from actonce.tasks.intake.inbox import Submitted, task_id
from actonce.tasks.replication.acknowledgements import CROWD, Acknowledgements
from actonce_crdt import Done, unpack_value


def test_alone_the_disk_is_enough() -> None:
    async def scenario() -> None:
        lab = Lab(make_agent())
        engine = await lab.form()
        answers = lab.put("echo")
        await turns()
        assert answers == [], "not on disk yet"
        await lab.sure(lambda: bool(answers))
        assert answers == [Submitted("echo/k", new=True)]
        assert engine.ledger.durable_clock >= 1

    run(scenario)


def test_with_a_live_peer_it_must_have_read_it() -> None:
    async def scenario() -> None:
        lab = Lab(make_agent(), "ab")
        engine = await lab.form()
        lab.network.cuts.add(("a", "b"))
        answers = lab.put("echo")
        clock = engine.ledger.next_clock
        await lab.sure(lambda: engine.ledger.durable_clock >= clock)
        await turns()
        assert answers == [], "on our disk only"
        lab.network.heal()
        await lab.sure(lambda: bool(answers))
        assert "echo/k" in lab.engine("b").ledger.state.tasks

    run(scenario)


def test_a_peer_that_died_is_not_waited_for() -> None:
    async def scenario() -> None:
        lab = Lab(make_agent(), "ab")
        await lab.form()
        lab.kill("b")
        answers = lab.put("echo")
        await lab.sure(lambda: bool(answers))

    run(scenario)


def test_before_it_is_settled_nothing_is_acknowledged() -> None:
    async def scenario() -> None:
        lab = Lab(make_agent(), "ab")
        lab.start("a")
        answers = lab.put("echo")
        assert not await lab.until(lambda: bool(answers), 5)
        lab.start("b", new=True)
        await lab.sure(lambda: bool(answers))

    run(scenario)


def test_one_key_is_one_task_wherever_it_comes_in() -> None:
    async def scenario() -> None:
        lab = Lab(make_agent(), "ab")
        await lab.form()
        first = lab.put("echo", {"a": 1, "b": 2})
        await lab.sure(lambda: bool(first))
        for name in "ab":
            again = lab.put("echo", {"b": 2, "a": 1}, name=name)
            await lab.sure(partial(bool, again))
            assert again == [Submitted("echo/k", new=False)]

    run(scenario)


def test_one_key_with_two_payloads_is_refused() -> None:
    async def scenario() -> None:
        lab = Lab(make_agent())
        await lab.form()
        lab.put("echo", 1)
        with pytest.raises(KeyReused, match="'k' was used before"):
            lab.put("echo", 2)

    run(scenario)


def test_without_a_key_every_task_is_new() -> None:
    async def scenario() -> None:
        lab = Lab(make_agent())
        engine = await lab.form()
        answers = lab.put("echo", 1, key=None) + lab.put("echo", 1, key=None)
        await lab.sure(lambda: not engine.claims.open)
        assert len(engine.ledger.state.tasks) == 2, answers

    run(scenario)


def test_an_unknown_kind_is_refused_with_those_that_are_known() -> None:
    async def scenario() -> None:
        lab = Lab(make_agent())
        await lab.form()
        with pytest.raises(UnknownKind, match=r"no handler for 'reply'; it has: echo"):
            lab.put("reply")

    run(scenario)


def test_what_is_declared_too_late_is_refused_as_nobody_would_run_it() -> None:
    async def scenario() -> None:
        agent = make_agent()

        @agent.task("parent", retries=0)
        async def parent(ctx: Context, kind: str) -> None:
            await ctx.spawn(kind, kind)

        lab = Lab(agent)
        engine = await lab.form()
        agent.task("late")(parent)
        with pytest.raises(UnknownKind, match="'late' was declared after this replica had begun"):
            lab.put("late")
        ok, error = await lab.outcome("parent", "late")
        assert not ok
        assert error.startswith("UnknownKind: 'late' was declared after")
        assert not engine.claims.open

    run(scenario)


@pytest.mark.parametrize("key", ["", "\n", "a\x00b", "\ud800", 7.5, None, "x" * (KEY_BYTES_MAX + 1), "ä" * 101])
def test_what_cannot_be_a_key(key: object) -> None:
    with pytest.raises(PayloadInvalid):
        task_id("echo", key)


@pytest.mark.parametrize("key", ["x", "message 1/2", "ä" * 100, "x" * KEY_BYTES_MAX, "#1"])
def test_what_can(key: str) -> None:
    assert task_id("echo", key) == f"echo/{key}"


@pytest.mark.parametrize("value", [{"a": [1, {2}]}, {1.5: 2}, float("inf"), float("nan"), [10**4300], object()])
def test_payloads_are_like_json(value: Any) -> None:
    with pytest.raises(PayloadInvalid, match="the payload cannot be stored"):
        pack_payload("the payload", value)


def test_what_is_wrong_with_a_payload_is_said_with_its_place() -> None:
    with pytest.raises(PayloadInvalid, match=r"a\[1\]"):
        pack_payload("the payload", {"a": [1, float("nan")]})


def test_the_limit_of_a_payload() -> None:
    overhead = 5
    assert len(pack_payload("it", "x" * (PAYLOAD_BYTES_MAX - overhead))) == PAYLOAD_BYTES_MAX
    with pytest.raises(PayloadTooLarge, match=r"it has 33,554,433 bytes; the limit is 33,554,432 bytes"):
        pack_payload("it", "x" * (PAYLOAD_BYTES_MAX - overhead + 1))


def test_the_largest_inline_payload_travels() -> None:
    async def scenario() -> None:
        lab = Lab(make_agent(), "ab", replace(LAN, inline_bytes_max=INLINE_BYTES_LIMIT))
        await lab.form()
        payload = "x" * (INLINE_BYTES_LIMIT - 5)
        assert await lab.outcome("echo", payload) == (True, payload)
        await lab.sure(lab.converged)

    run(scenario)


def test_an_outcome_is_told_to_all_who_wait_and_only_to_them() -> None:
    async def scenario() -> None:
        lab = Lab(make_agent(), "ab")
        await lab.form()
        told: list[Done] = []
        stopped: list[Done] = []
        for name in "ab":
            lab.engine(name).inbox.result("echo/k", told.append)
            stop = lab.engine(name).inbox.result("echo/k", stopped.append)
            stop()
            stop()
        lab.put("echo", 7)
        await lab.sure(lambda: len(told) == 2)
        lab.engine("a").inbox.result("echo/k", told.append)
        assert [unpack_value(done.result) for done in told] == [7, 7, 7]
        assert stopped == []

    run(scenario)


def test_an_outcome_of_our_own_is_told_from_disk() -> None:
    async def scenario() -> None:
        lab = Lab(make_agent())
        engine = await lab.form()
        durable: list[bool] = []
        told = asyncio.Event()

        def reply(done: Done) -> None:
            durable.append(engine.ledger.durable_clock == engine.ledger.next_clock)
            told.set()

        engine.inbox.result("echo/k", reply)
        lab.put("echo", 7)
        await lab.sure(told.is_set)
        assert durable == [True]

    run(scenario)


def test_an_outcome_is_told_once_it_is_on_disk_also_to_who_asks_late() -> None:
    async def scenario() -> None:
        lab, done = Lab(make_agent()), list[Done]()
        engine = await lab.form()
        lab.nodes["a"].disk.sync_s = (0.5, 0.5)
        lab.put("echo", 1)
        await lab.sure(lambda: "echo/k" in engine.ledger.state.tasks and lab.state("echo/k").done is not None)
        clock = engine.ledger.next_clock
        engine.inbox.result("echo/k", done.append)
        await turns()
        assert done == [], "a crash now would make another one"
        await lab.sure(lambda: bool(done))
        assert engine.ledger.durable_clock >= clock

    run(scenario)


def test_submissions_that_wait_are_not_looked_through_for_each_one_more(monkeypatch: pytest.MonkeyPatch) -> None:
    """Ten thousand at once would take seconds, in which the replica says nothing, and looks dead."""
    looks, pump = list[None](), Acknowledgements.pump

    def counted(self: Acknowledgements) -> None:
        looks.append(None)
        pump(self)

    async def scenario() -> None:
        lab = Lab(make_agent(), "ab")
        await lab.form()
        monkeypatch.setattr(Acknowledgements, "pump", counted)
        answers = [lab.put("echo", key=f"k{number}") for number in range(5 * CROWD)]
        assert not looks, "none of them is on disk yet"
        await lab.sure(lambda: all(answers))

    run(scenario)
