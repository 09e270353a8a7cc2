"""Declaring merges, and what a merge does with what it does not expect: see tests/simulation/memory/, too."""

from collections.abc import Callable
from typing import Any
from unittest.mock import patch

import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, run

from actonce import Conflict, Context
from actonce.core.errors import ConfigError, MemoryFull, MemoryInvalid
from actonce.features.memory.api import MemoryView
from actonce.features.memory.merges import Dispute, find_dispute, seen_by, still_there, unpack_dispute
from actonce.features.memory.service import pack_memory
from actonce.model.writes import Put
from actonce.tasks.readiness import Terms
from actonce_crdt import MemoryWrite, PlaceState, pack_value, place, unpack_value


async def merge(ctx: Context, conflict: Conflict) -> Any:
    """Nothing."""


@pytest.mark.parametrize(
    ("options", "words"),
    [
        ({"pattern": ""}, "a pattern of names"),
        ({"pattern": 7}, "a pattern of names"),
        ({"pattern": "x" * 201}, "a pattern of names"),
        ({"pattern": "x", "placement": "local"}, "nobody receives a conflict"),
        ({"pattern": "x", "name": "No"}, "a merge"),
        ({"pattern": "x", "name": "x", "guard": "none"}, "guard='none'"),
        ({"pattern": "mood", "name": "other"}, "a merge of 'mood' is declared twice"),
        ({"pattern": "other"}, "merge 'merge' is declared twice"),
    ],
)
def test_a_declaration_that_makes_no_sense_is_refused(options: Any, words: str) -> None:
    agent = new_agent("kevin")
    agent.merge("mood")(merge)
    with pytest.raises(ConfigError, match=words):
        agent.merge(**options)(merge)
    assert list(agent.merges) == ["merge"]


def memory_write(author: str, stamp: int, value: object = 1, seen: Any = (), expires_ms: int = 0) -> MemoryWrite:
    return MemoryWrite(place("r", "mood"), stamp, author, pack_value(value) if value else b"", seen, expires_ms, "t/1")


def test_a_conflict_is_two_different_values_and_names_all_writes() -> None:
    key = place("r", "mood")
    assert find_dispute(key, PlaceState((), (memory_write("a", 2, "x"), memory_write("b", 1, "x"))), 0) is None
    assert find_dispute(key, PlaceState((), (memory_write("a", 2, "x"), memory_write("b", 1, None))), 0) is None
    assert find_dispute(key, PlaceState((), (memory_write("a", 2, "x"), memory_write("b", 1, "y", (), 5))), 6) is None
    found = find_dispute(
        key, PlaceState((), (memory_write("b", 3, "x"), memory_write("a", 2, "y"), memory_write("a", 1, None))), 0
    )
    assert found == Dispute(key, (("a", 1), ("a", 2), ("b", 3)))
    assert unpack_dispute(found.pack()) == found
    assert seen_by(found, PlaceState((("a", 1), ("c", 7)))) == (("a", 2), ("b", 3), ("c", 7))


def test_a_conflict_of_very_many_values_is_merged_in_parts(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("actonce.features.memory.merges.VALUES_MAX", 2)
    key, live = place("r", "mood"), tuple(memory_write("a", stamp, stamp) for stamp in (4, 3, 2, 1))
    assert find_dispute(key, PlaceState((), live), 0) == Dispute(key, (("a", 1), ("a", 2)))


def test_what_was_replaced_is_known_to_be_and_what_did_not_come_is_not() -> None:
    dispute = Dispute(place("r", "mood"), (("a", 2), ("b", 3)))
    a, b = memory_write("a", 2), memory_write("b", 3)
    assert still_there(dispute, PlaceState((), (b, a))) == ([b, a], True)
    assert still_there(dispute, PlaceState((("a", 2),), (b, memory_write("c", 9)))) == ([b], True)
    assert still_there(dispute, PlaceState((), (b,))) == ([b], False)


@pytest.mark.parametrize(
    "payload", [None, {"place": "x", "writes": [["a", 1]]}, {"place": place("r", "x"), "writes": []}, {"place": 7}]
)
def test_what_is_no_conflict_is_refused(payload: Any) -> None:
    with pytest.raises(MemoryInvalid, match="cannot be submitted"):
        unpack_dispute(pack_value(payload))


def test_a_task_that_somebody_submits_by_hand_fails_with_a_sentence() -> None:
    async def scenario() -> None:
        agent = new_agent("kevin")
        agent.merge("mood", retries=0)(merge)
        lab = Lab(agent, "a")
        await lab.form()
        ok, error = await lab.outcome("merge:merge", {"place": "mood"})
        assert (ok, "cannot be submitted" in error) == (False, True)

    run(scenario)


def test_what_would_expire_expires_when_the_last_of_the_values_would_have() -> None:
    async def scenario() -> None:
        agent = new_agent("kevin")

        @agent.merge("*")
        async def first(ctx: Context, conflict: Conflict) -> Any:
            ctx.memory.counter("merged").add()  # a merge may write elsewhere as well
            return conflict.values[0].value

        lab = Lab(agent, "ab")
        await lab.form()
        now_ms = int(lab.engine("a").world.wall() * 1000)
        for name, far in (("a", 60_000), ("b", 90_000)):
            for where, ends in (("soon", now_ms + far), ("never", now_ms + far if name == "a" else 0)):
                lab.engine(name).memory.write([Put("r", where, "", pack_memory(name), (), ends)], "")
        same = [Put("r", "same", "", pack_memory(value), (), ends) for value, ends in ((1, 0), (1, now_ms + 60_000))]
        lab.engine("a").memory.write([*same, Put("r", "same", "", pack_memory(2), (), now_ms + 60_000)], "")
        states = lab.engine("a").ledger.state.place_states
        tallies = lab.engine("a").ledger.state.tallies
        await lab.sure(lambda: place("c", "merged") in tallies and tallies[place("c", "merged")].value == 3)
        assert states[place("r", "soon")].live[0].expires_ms == now_ms + 90_000
        assert states[place("r", "never")].live[0].expires_ms == states[place("r", "same")].live[0].expires_ms == 0

    run(scenario)


def test_a_conflict_that_was_resolved_meanwhile_is_left_alone() -> None:
    async def scenario() -> None:
        agent = new_agent("kevin")
        called: list[Conflict] = []

        @agent.merge("mood")
        async def first(ctx: Context, conflict: Conflict) -> Any:
            called.append(conflict)

        lab = Lab(agent, "a")
        engine = await lab.form()
        engine.memory.write([Put("r", "mood", "", pack_memory(1)), Put("r", "mood", "", pack_memory(2))], "")
        dispute = find_dispute(place("r", "mood"), engine.ledger.state.place_states[place("r", "mood")], 0)
        assert dispute is not None
        seen = engine.ledger.state.place_states[place("r", "mood")].context()
        engine.memory.write([Put("r", "mood", "", pack_memory(3), seen)], "")
        assert await lab.outcome("merge:first", {"place": dispute.place, "writes": list(dispute.writes)}) == (
            *(True,),
            "resolved meanwhile",
        )
        assert called == []

    run(scenario)


def test_a_handler_that_read_one_of_the_values_replaces_only_that_one() -> None:
    async def scenario() -> None:
        agent = new_agent("kevin")
        agent.merge("mood")(merge)

        @agent.task("write")
        async def write(ctx: Context, how: Any) -> None:
            recall: MemoryView = ctx.memory
            if how == "all":
                recall.conflicts("mood")
            else:
                recall.get("mood")
            recall["mood"] = how

        lab = Lab(agent, "ab")
        await lab.form()
        state = lab.engine("a").ledger.state

        def texts() -> list[bytes]:
            return sorted(one.value for one in state.place_states[place("r", "mood")].live)

        for name in "ab":
            lab.engine(name).memory.write([Put("r", "mood", "", pack_memory(name))], "")
        await lab.sure(lambda: len(texts()) == 2)
        assert await lab.outcome("write", "one") == (True, None)
        await lab.sure(lambda: len(texts()) == 2)
        assert pack_memory("one") in texts()
        assert await lab.outcome("write", "all", key="k2") == (True, None)
        assert texts() == [pack_memory("all")]

    run(scenario)


def read(memory: MemoryView) -> None:
    memory.get("mood")
    memory["mood"] = "new"


def look(memory: MemoryView) -> None:
    memory.conflicts("mood")
    read(memory)


def remove(memory: MemoryView) -> None:
    del memory["mood"]


def change_and_remove(memory: MemoryView) -> None:
    read(memory)
    remove(memory)


def left_by(do: Callable[[MemoryView], None], values: str) -> list[str]:
    """What is there after a handler did that to a place at which two replicas had written these values at once."""

    async def scenario() -> list[str]:
        agent = new_agent("kevin")
        agent.merge("mood")(merge)

        @agent.task("write", retries=0)
        async def write(ctx: Context, payload: Any) -> None:
            do(ctx.memory)

        lab = Lab(agent, "ab")
        await lab.form()
        states, key = lab.engine("a").ledger.state.place_states, place("r", "mood")
        for name, value in zip("ab", values, strict=True):
            lab.engine(name).memory.write([Put("r", "mood", "", pack_memory(value))], "")
        await lab.sure(lambda: len(states[key].live) == 2)
        assert await lab.outcome("write") == (True, None)
        return [str(unpack_value(one.value)) for one in states[key].values(0)]

    return run(scenario)


@pytest.mark.parametrize(
    ("values", "do", "left"),
    [("xx", read, ["new"]), ("xy", look, ["new"]), ("xy", remove, []), ("xy", change_and_remove, [])],
)
def test_nothing_that_a_handler_had_seen_and_replaced_comes_back(values: str, do: Any, left: list[str]) -> None:
    assert left_by(do, values) == left


def write_too_much(memory: MemoryView) -> None:
    with patch("actonce.features.memory.service.WRITES_MAX", 0), pytest.raises(MemoryFull):
        memory["mood"] = "refused"
    read(memory)


def look_too_late(memory: MemoryView) -> None:
    read(memory)
    assert memory.conflicts("mood") == []
    memory["mood"] = "new"


@pytest.mark.parametrize("do", [write_too_much, look_too_late])
def test_what_a_handler_was_not_shown_is_left_to_the_merge(do: Any) -> None:
    left = left_by(do, "xy")
    assert (len(left), "new" in left) == (2, True)


def test_an_open_merge_that_nobody_has_a_function_for_holds_no_other_one_back() -> None:
    async def scenario() -> None:
        agent = new_agent("kevin")

        @agent.merge("mood")
        async def renamed(ctx: Context, conflict: Conflict) -> Any:
            return "merged"

        lab = Lab(agent, "a")
        engine, key = await lab.form(), place("r", "mood")
        engine.memory.write([Put("r", "mood", "", pack_memory(one)) for one in (1, 2)], "")
        dispute = find_dispute(key, engine.ledger.state.place_states[key], 0)
        assert dispute is not None
        engine.inbox.add("merge:old/mood/1", "merge:old", dispute.pack(), Terms())
        await lab.sure(
            lambda: [one.value for one in engine.ledger.state.place_states[key].live] == [pack_memory("merged")]
        )

    run(scenario)


def test_what_a_merge_that_always_fails_leaves_has_an_end(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("actonce.features.memory.transaction.VALUES_MAX", 5)

    async def scenario() -> None:
        agent = new_agent("kevin")

        @agent.merge("mood", retries=0)
        async def fail(ctx: Context, conflict: Conflict) -> Any:
            raise ValueError("no")

        @agent.task("write", retries=0)
        async def write(ctx: Context, payload: Any) -> None:
            ctx.memory["mood"] = [*ctx.memory.get("mood", []), payload]

        lab = Lab(agent, "a")
        engine = await lab.form()
        engine.memory.write([Put("r", "mood", "", pack_memory([one])) for one in (1, 2)], "")
        outcomes = [await lab.outcome("write", key=str(number)) for number in range(6)]
        assert len(engine.ledger.state.place_states[place("r", "mood")].live) == 5
        assert "'mood' has 5 values in conflict: `actonce dead list` shows the merges that failed" in outcomes[-1][1]

    run(scenario)
