"""`ctx.memory` of one handler after the other, its limits, and `/memory`."""

from typing import Any

import pytest
from tests.agents import new_agent
from tests.runtime.features.memory.reading import names, recall
from tests.runtime.features.memory.running import agent_of, outcomes
from tests.runtime.harness import Lab, run
from tests.runtime.server.http_api import JSON, Api

from actonce.core.errors import ConfigError, MemoryFull, MemoryInvalid
from actonce.engine.context import Context, SyncContext
from actonce.facade.status import memory as memory_report
from actonce.facade.status import partition_report
from actonce.features.memory.api import MemoryView
from actonce.features.memory.service import VALUE_BYTES_MAX, WRITES_MAX
from actonce_crdt import State


def test_what_one_handler_writes_the_next_reads() -> None:
    def write(memory: MemoryView) -> None:
        memory["mood"] = {"good": True}
        memory.counter("posts").add(3)
        memory.counter("posts").add(-1)
        memory.set("seen").add("x")
        memory.set("seen").add("y")
        memory.map("users")["ada"] = [1]
        memory.list("log").append("one")
        memory.list("log").append("two")

    def read(memory: MemoryView) -> Any:
        seen, users = memory.set("seen"), memory.map("users")
        assert ("x" in seen, "z" in seen, len(seen), len(users), "ada" in users) == (True, False, 2, 1, True)
        assert (memory.get("none", 7), users.get("bob", 8), "none" in memory, "mood" in memory) == (7, 8, False, True)
        return [memory["mood"], memory.counter("posts").value, list(seen), users["ada"], list(memory.list("log"))]

    assert outcomes(write, read, names="ab")[1] == (True, [{"good": True}, 2, ["x", "y"], [1], ["one", "two"]])


def test_a_handler_sees_its_own_writes_and_nobody_else_does_until_it_succeeds() -> None:
    def fail(memory: MemoryView) -> None:
        memory["a"] = 1
        memory.counter("n").add(5)
        memory.list("l").append("x")
        memory.set("s").add("x")
        memory.map("m")["f"] = 1
        assert [memory["a"], memory.counter("n").value, list(memory.list("l"))] == [1, 5, ["x"]]
        assert [list(memory.set("s")), list(memory.map("m"))] == [["x"], ["f"]]
        raise ValueError("no")

    def read(memory: MemoryView) -> Any:
        return [memory.get("a"), memory.counter("n").value, len(memory.list("l")), len(memory.set("s")), "a" in memory]

    assert outcomes(fail, read)[1] == (True, [None, 0, 0, 0, False])


def test_what_is_taken_away_is_gone() -> None:
    def write(memory: MemoryView) -> None:
        memory["a"] = 1
        memory.set("s").add("x")
        memory.map("m")["f"] = 1

    def erase(memory: MemoryView) -> None:
        del memory["a"]
        memory.set("s").discard("x")
        memory.set("s").discard("never there")
        del memory.map("m")["f"]
        assert "a" not in memory

    def read(memory: MemoryView) -> Any:
        with pytest.raises(KeyError):
            del memory["a"]
        with pytest.raises(KeyError):
            del memory.map("m")["f"]
        with pytest.raises(KeyError):
            memory["a"]
        with pytest.raises(KeyError):
            memory.map("m")["f"]
        return ["a" in memory, len(memory.set("s")), len(memory.map("m"))]

    assert outcomes(write, erase, read)[2] == (True, [False, 0, 0])


def test_a_name_can_be_of_another_shape_once_nothing_is_left_there() -> None:
    def write(memory: MemoryView) -> None:
        memory["deleted"] = 1
        memory.put("expired", 1, ttl=1)
        memory.map("emptied")["x"] = 1
        memory.text("blank").append("x")

    def erase(memory: MemoryView) -> None:
        del memory["deleted"]
        del memory.map("emptied")["x"]
        memory.text("blank").set("")

    def use(memory: MemoryView) -> Any:
        memory.set("deleted").add("x")
        memory.map("expired")["x"] = 1
        memory["emptied"] = memory["blank"] = "x"

    def read(memory: MemoryView) -> Any:
        with pytest.raises(MemoryInvalid, match="is a set"):
            memory["deleted"] = 1
        return [*memory.set("deleted"), *memory.map("expired"), memory["emptied"], memory["blank"]]

    async def scenario() -> None:
        lab = Lab(agent_of(write, erase, use, read))
        await lab.form()
        assert [await lab.outcome("0"), await lab.outcome("1")] == [(True, None)] * 2
        await lab.until(lambda: False, 2.0)
        assert [await lab.outcome("2"), await lab.outcome("3")] == [(True, None), (True, ["x"] * 4)]

    run(scenario)


def test_a_write_to_a_large_set_looks_at_none_of_its_members(monkeypatch: pytest.MonkeyPatch) -> None:
    looked: list[str] = []
    monkeypatch.setattr(State, "places", lambda state, shape, name: looked.append(shape) or [])

    def fill(memory: MemoryView) -> int:
        for number in range(100):
            memory.set("seen").add(str(number))
        return looked.count("s")

    assert outcomes(fill, fill) == [(True, 0), (True, 0)]


@pytest.mark.parametrize(
    ("wrong", "error", "words"),
    [
        (lambda memory: memory.put("", 1), MemoryInvalid, "the name is"),
        (lambda memory: memory.get("a\0b"), MemoryInvalid, "printable"),
        (lambda memory: memory.get(7.5), MemoryInvalid, "the name is 7.5"),
        (lambda memory: memory.put("x" * 201, 1), MemoryInvalid, "201 bytes: the limit is 200"),
        (lambda memory: memory.set("s").add("x" * 257), MemoryInvalid, "the limit is 256"),
        (lambda memory: memory.set("s").add(7.5), MemoryInvalid, "the member is 7.5"),
        (lambda memory: memory.put("a", object()), MemoryInvalid, "cannot be remembered"),
        (lambda memory: memory.put("a", "x" * VALUE_BYTES_MAX), MemoryInvalid, "the limit is 33,554,432"),
        (lambda memory: memory.put("a", 1, ttl="soon"), ConfigError, "write 250ms"),
        (lambda memory: memory.counter("c").add(1.5), MemoryInvalid, "a whole number"),
        (lambda memory: memory.counter("c").add(True), MemoryInvalid, "a whole number"),
        (lambda memory: memory.counter("kept").add(1), MemoryInvalid, "is a register: it cannot be used as a counter"),
        (lambda memory: [memory.list("l").append(n) for n in range(WRITES_MAX + 1)], MemoryFull, "1,000 writes"),
        (lambda memory: memory.list("l").trim(-1), MemoryInvalid, "-1 is no number of items"),
        (lambda memory: memory.list("l").last("3"), MemoryInvalid, "'3' is no number of items"),
        (lambda memory: memory.list("l").pop(), IndexError, "the list 'l' has no item -1"),
        (lambda memory: memory.list("kept").clear(), MemoryInvalid, "is a register: it cannot be used as a list"),
    ],
)
def test_what_cannot_be_remembered_is_refused_and_changes_nothing(wrong: Any, error: Any, words: str) -> None:
    def write(memory: MemoryView) -> None:
        memory["kept"] = 1

    def attempt(memory: MemoryView) -> Any:
        with pytest.raises(error, match=words):
            wrong(memory)
        return memory["kept"]

    assert outcomes(write, attempt)[1] == (True, 1)


def test_memory_holds_more_than_8_mib() -> None:
    def fill(memory: MemoryView) -> None:
        for _ in range(150):
            memory.list("l").append("x" * 60_000)

    assert outcomes(fill) == [(True, None)]


def test_concurrent_writers_conflict_until_one_has_seen_both() -> None:
    async def scenario() -> None:
        agent = new_agent("kevin")

        @agent.task("write")
        def write(ctx: SyncContext, payload: Any) -> Any:
            seen = [value.value for value in ctx.memory.conflicts("mood")]
            ctx.memory["mood"] = payload
            return seen

        lab = Lab(agent, "ab")
        await lab.form()
        engines = [lab.engine(name) for name in "ab"]
        for engine, text in zip(engines, ("left", "right"), strict=True):
            engine.memory.write([_put(engine, text)], f"by {engine.me.name}")  # in one turn: neither has seen the other
        await lab.sure(lambda: all(list(partition_report.memory(engine.ledger.state, [])) for engine in engines))
        state = engines[0].ledger.state
        (clash,) = partition_report.memory(state, [])
        assert (clash["name"], {(one["value"], one["by"]) for one in clash["values"]}) == (
            *("mood",),
            {("left", "a"), ("right", "b")},
        )
        assert names(engines[0], "mo") == [{"name": "mood", "shape": "register", "values": 1, "conflicts": 1}]
        api = Api(lab)
        status, found = await api.ask("GET", "/memory/mood")
        assert (status, len(found["conflicts"][0]["values"])) == (200, 2)
        assert sorted((await lab.outcome("write", "both"))[1]) == ["left", "right"]
        assert not list(partition_report.memory(engines[0].ledger.state, []))
        rows = memory_report.history(engines[0].memory, "mood")
        assert [(row["value"], row["counts"]) for row in rows][-1] == ("both", True)
        assert {row["counts"] for row in rows[:-1]} == {False}

    run(scenario)


def test_equal_values_do_not_conflict() -> None:
    async def scenario() -> None:
        lab = Lab(agent_of(lambda memory: memory.conflicts("mood")), "a")
        engine = await lab.form()
        engine.memory.write([_put(engine, "good"), _put(engine, "good")], "")
        assert names(engine)[0]["conflicts"] == 0
        assert recall(engine, "mood")["conflicts"] == []
        assert await lab.outcome("0") == (True, [])

    run(scenario)


def _put(engine: Any, text: str) -> Any:
    from actonce.features.memory.service import pack_memory
    from actonce.model.writes import Put

    return Put("r", "mood", "", pack_memory(text))


def test_a_value_says_where_it_comes_from() -> None:
    def write(memory: MemoryView) -> Any:
        memory["mood"] = "good"
        return memory.source("mood")

    def read(memory: MemoryView) -> Any:
        found = memory.source("mood")
        assert found is not None
        return [found.value, found.replica, found.task, found.at > 1_700_000_000, memory.source("nothing")]

    assert outcomes(write, read) == [(True, None), (True, ["good", "a", "0/k", True, None])]


@pytest.mark.parametrize("plain", [False, True])
def test_a_step_cannot_write_since_it_does_not_run_again(plain: bool) -> None:
    agent = new_agent("kevin")

    def write(memory: MemoryView) -> str:
        says = "step 'think' cannot write to memory: return the value"
        with pytest.raises(MemoryInvalid, match=says):
            memory["mood"] = 1
        with pytest.raises(MemoryInvalid, match=says):
            memory.counter("posts").add()
        with pytest.raises(MemoryInvalid, match=says):
            memory.text("notes").append("x")
        return str(memory.get("mood", "none"))

    @agent.task("async", concurrency=1)
    async def handler(ctx: Context, payload: Any) -> None:
        ctx.memory["mood"] = await ctx.step("think", write, ctx.memory)

    @agent.task("plain", concurrency=1)
    def plain_handler(ctx: SyncContext, payload: Any) -> None:
        ctx.memory["mood"] = ctx.step("think", write, ctx.memory)

    async def scenario() -> None:
        lab = Lab(agent)
        engine = await lab.form()
        assert await lab.outcome("plain" if plain else "async") == (True, None)
        assert recall(engine, "mood")["value"] == "none"

    run(scenario)


def test_a_field_of_a_map_expires_alone() -> None:
    async def scenario() -> None:
        def write(memory: MemoryView) -> None:
            memory.map("m").put("soon", 1, ttl="5s")
            memory.map("m")["ever"] = 2

        lab = Lab(agent_of(write, lambda memory: list(memory.map("m"))), "a")
        await lab.form()
        assert (await lab.outcome("0"))[0]
        assert await lab.outcome("1") == (True, ["ever", "soon"])
        await lab.until(lambda: False, 6.0)
        assert await lab.outcome("1", key="later") == (True, ["ever"])

    run(scenario)


def test_what_expires_is_forgotten() -> None:
    async def scenario() -> None:
        lab = Lab(agent_of(lambda memory: memory.get("note")), "a")
        await lab.form()
        api = Api(lab)
        assert (await api.ask("POST", "/memory/note", {"value": 1, "ttl": 5}, headers=JSON))[0] == 200
        assert (await api.ask("GET", "/memory/note"))[1]["value"] == 1
        await api.lab.until(lambda: False, 6.0)
        assert await api.lab.outcome("0") == (True, None)
        assert (await api.ask("GET", "/memory/note"))[0] == 404
        assert (await api.ask("GET", "/memory"))[1] == []
        assert (await api.ask("GET", "/memory/note", query={"history": "1"}))[1][0]["value"] == 1

    run(scenario)


def test_a_clock_that_was_ahead_does_not_make_later_writes_void() -> None:
    def write(memory: MemoryView) -> None:
        memory["mood"] = "new" if "mood" in memory else "old"
        memory.text("notes").append("x")

    async def scenario() -> None:
        lab = Lab(agent_of(write), "a")
        await lab.form()
        lab.skew("a", 3600.0)
        assert (await lab.outcome("0", key="ahead"))[0]
        lab.kill("a")
        lab.skew("a", 0.0)
        lab.start("a")
        assert (await lab.outcome("0", key="right"))[0]
        api = Api(lab)
        assert (await api.ask("GET", "/memory/mood"))[1]["value"] == "new"
        assert (await api.ask("GET", "/memory/notes"))[1]["value"] == "xx"

    run(scenario)
