"""Lists from both ends, deletion of every type, and reads that span the document and the archive."""

import random
from typing import Any

import pytest
from tests.agents import new_agent
from tests.runtime.facade.listed import finish
from tests.runtime.features.memory.mesh import MemoryLab
from tests.runtime.features.memory.reading import names, recall
from tests.runtime.harness import run
from tests.runtime.server.http_api import JSON, Api

from actonce import Agent, Conflict, Context
from actonce.core.errors import ArchiveDamaged
from actonce.facade.queries import Queries
from actonce.features.memory.api import MemoryView
from actonce.features.memory.service import pack_memory
from actonce.model.writes import Put
from actonce.sim.archive import SimArchive
from actonce.storage.archive_head import ArchiveHead

FILL = {
    "register": lambda memory: memory.put("x", "value"),
    "counter": lambda memory: memory.counter("x").add(5),
    "set": lambda memory: [memory.set("x").add(str(number)) for number in range(300)],
    "map": lambda memory: [memory.map("x").put(str(number), "value") for number in range(300)],
    "list": lambda memory: [memory.list("x").append("value") for _ in range(300)],
    "text": lambda memory: memory.text("x").append("value"),
}


def delete(memory: MemoryView) -> None:
    del memory["x"]


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(1, 5))])
def test_a_list_behaves_as_pythons(seed: int) -> None:
    rng = random.Random(seed)
    model: list[int] = []

    def operate(memory: MemoryView) -> None:
        items = memory.list("l")
        for _ in range(rng.randrange(1, 12)):
            luck = rng.random()
            if luck < 0.7 or not model:
                model.append(rng.randrange(1000))
                items.append(model[-1])
            elif luck < 0.85:
                index = rng.randrange(-len(model), len(model))
                assert items.pop(index) == model.pop(index)
            elif luck < 0.97:
                keep = rng.randrange(12)
                items.trim(keep)
                del model[: max(0, len(model) - keep)]
            else:
                items.clear()
                model.clear()
            bounds = [None, *range(-4, 5)]
            part = slice(rng.choice(bounds), rng.choice(bounds), rng.choice([None, 2, -1]))
            assert (list(items), list(reversed(items)), items[part]) == (model, model[::-1], model[part])
            assert (len(items), bool(items), items.last(3), items.last(0)) == (len(model), bool(model), model[-3:], [])
            assert not model or (items[0], items[-1]) == (model[0], model[-1])

    async def scenario() -> None:
        lab = MemoryLab("ab", concurrency=1)
        await lab.form()
        for _ in range(30):
            await lab.do(operate)
            await lab.lapse(0.1)
        await lab.archived()
        await lab.healed()
        assert list(lab.view("a").list("l")) == list(lab.view("b").list("l")) == model

    run(scenario)


def test_items_follow_those_of_a_writer_whose_clock_is_far_ahead() -> None:
    async def scenario() -> None:
        lab = MemoryLab()
        engine = await lab.form()
        engine.memory.write([Put("l", "l", f"{engine.ledger.stamp() * 2:016x}.z", pack_memory(0))], "")
        await lab.do(lambda memory: [memory.list("l").append(number) for number in (1, 2, 3)])
        await lab.archived()
        await lab.do(lambda memory: memory.list("l").append(4))
        assert list(lab.view().list("l")) == [0, 1, 2, 3, 4]

    run(scenario)


@pytest.mark.slow
@pytest.mark.parametrize("by", ["handler", "operator"])
@pytest.mark.parametrize("shape", FILL)
def test_every_type_is_deleted_and_its_name_takes_another(shape: str, by: str) -> None:
    async def scenario() -> None:
        lab = MemoryLab("ab")
        engine = await lab.form()
        await lab.do(FILL[shape])
        await lab.archived()
        assert [row["shape"] for row in names(engine)] == [shape]
        if by == "handler":
            await lab.do(delete)
        else:
            assert (await Api(lab).ask("POST", "/memory/x", {"remove": True}, headers=JSON))[1]["state"] == "forgotten"
        assert (recall(engine, "x"), names(engine)) == (None, [])
        await lab.sure(lambda: len(lab.rows("a")) <= 2 and len(lab.rows("b")) <= 2)
        with pytest.raises(KeyError):
            delete(lab.view())
        other = "list" if shape == "counter" else "counter"
        await lab.do(FILL[other])
        await lab.healed()
        assert recall(lab.engine("b"), "x")["shape"] == other

    run(scenario)


@pytest.mark.parametrize("shape", FILL)
def test_one_handler_deletes_a_name_and_fills_it_again(shape: str) -> None:
    def again(memory: MemoryView) -> Any:
        FILL[shape](memory)
        delete(memory)
        memory.counter("x").add(2)
        return memory.counter("x").value

    async def scenario() -> None:
        lab = MemoryLab()
        engine = await lab.form()
        await lab.do(FILL[shape])
        await lab.archived()
        assert await lab.do(again) == 2
        assert (recall(engine, "x")["value"], len(names(engine))) == (2, 1)

    run(scenario)


@pytest.mark.usefixtures("allow_races")
def test_the_end_of_a_long_list_costs_as_much_as_that_of_a_short_one(monkeypatch: pytest.MonkeyPatch) -> None:
    read: list[object] = []
    live_rows = SimArchive.live_rows

    def counted(*arguments: Any, **options: Any) -> Any:
        rows = live_rows(*arguments, **options)
        read.extend(rows)
        return rows

    def cost(memory: MemoryView, name: str) -> int:
        read.clear()
        items = memory.list(name)
        items.append("new")
        assert (items.pop(), items.pop(), items[-1], len(items.last(5))) == ("new", 0, 0, 5)
        return len(read)

    async def scenario() -> None:
        lab = MemoryLab()
        await lab.form()
        for name, size in (("short", 10), ("long", 1_000), ("long", 1_000)):
            await lab.do(lambda memory, name=name, size=size: [memory.list(name).append(0) for _ in range(size)])
        await lab.archived()
        monkeypatch.setattr(SimArchive, "live_rows", counted)
        assert 0 < cost(lab.view(), "long") == cost(lab.view(), "short")

    run(scenario)


def test_names_and_collections_come_in_pages(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("actonce.facade.status.memory.COUNTED_MAX", 4)

    def fill(memory: MemoryView, numbers: range) -> None:
        for number in numbers:
            memory[f"n{number}"] = number
            memory.list("n").append(number)
            memory.set(f"n{number}s").add("x")
            memory.set(f"n{number}s").add("y")

    async def scenario() -> None:
        lab = MemoryLab()
        await lab.form()
        api = Api(lab)
        await lab.do(lambda memory: (fill(memory, range(0, 12, 2)), memory.put("other", 1)))
        await lab.archived()
        await lab.do(lambda memory: fill(memory, range(1, 12, 2)))
        rows: list[Any] = []
        query = {"prefix": "n", "limit": "4"}
        while page := (await api.ask("GET", "/memory", query=query))[1]:
            rows += page
            query["after"] = page[-1]["name"]
        assert [row["name"] for row in rows] == sorted(["n", *(f"n{n}{end}" for n in range(12) for end in ("", "s"))])
        assert rows[0] == {"name": "n", "shape": "list", "values": 4, "conflicts": 0, "more": True}
        first = (await api.ask("GET", "/memory/n", query={"limit": "7"}))[1]
        rest = (await api.ask("GET", "/memory/n", query={"after": first["next"]}))[1]
        assert (first["value"], rest["value"], "next" in rest) == ([0, 2, 4, 6, 8, 10, 1], [3, 5, 7, 9, 11], False)

    run(scenario)


@pytest.mark.slow
def test_expired_values_free_their_space_and_uncover_nothing() -> None:
    async def scenario() -> None:
        lab = MemoryLab("ab")
        await lab.form()
        await lab.do(lambda memory: memory.put("replaced", "old"))
        await lab.do(lambda memory: [memory.put(name, "x" * 9_000, ttl="20s") for name in ("replaced", "new")])
        await lab.archived()
        assert lab.view().get("new") is not None
        lab.skew("b", -20.0)
        await lab.lapse(105.0)
        await lab.healed()
        for name in "ab":
            (row,) = lab.engine(name).ledger.archive.rows_between("m", "n")
            assert len(row.data) < 100
            assert lab.view(name).get("replaced") is None

    run(scenario)


@pytest.mark.parametrize("archived", ["one", "both"])
def test_a_conflict_is_reported_and_merged_wherever_its_values_are(archived: str) -> None:
    def merging() -> Agent:
        agent = new_agent("kevin")

        @agent.merge("mood")
        async def both(ctx: Context, conflict: Conflict) -> Any:
            return sorted(one.value for one in conflict.values)

        return agent

    async def scenario() -> None:
        lab = MemoryLab()
        engine = await lab.form()
        engine.memory.write([Put("r", "mood", "", pack_memory("old"))], "")
        await lab.archived()
        engine.memory.write([Put("r", "mood", "", pack_memory("new"))], "")
        await (lab.archived() if archived == "both" else lab.lapse(0.01))
        assert [len(row["values"]) for row in finish(Queries(engine).report())["memory"]] == [2]
        lab.kill("a")
        lab.agent.merges.update(merging().merges)
        lab.agent.tasks.update(merging().tasks)
        lab.start("a")
        await lab.sure(lambda: lab.view().get("mood") == ["new", "old"])

    run(scenario)


@pytest.mark.parametrize("shape", ["register", "counter", "list"])
@pytest.mark.parametrize("replicas", ["a", "ab"])
def test_a_damaged_row_never_reads_as_absent(shape: str, replicas: str) -> None:
    def read(memory: MemoryView) -> Any:
        return memory.get("x"), memory.counter("x").value, len(list(memory.list("x")))

    async def scenario() -> None:
        lab = MemoryLab(replicas)
        engine = await lab.form()
        await lab.do(FILL[shape])
        await lab.archived()
        await lab.lapse(1.0)
        whole = read(lab.view())
        lab.nodes["a"].disk.archive.flip(lab.rows()[0])
        assert len(lab.view().list("x")) == whole[2]  # which reads no item
        with pytest.raises(ArchiveDamaged, match="'x' in memory is damaged on this replica"):
            read(lab.view())
        await lab.lapse(3.0)
        if replicas == "a":
            assert (await Api(lab).ask("GET", "/memory/x"))[0] == 503
            assert names(engine)[0]["damaged"]
            assert (await Api(lab).ask("POST", "/memory/x", {"remove": True}, headers=JSON))[0] == 200
            await lab.sure(lambda: not engine.ledger.archive.incomplete)
        assert read(lab.view()) == (whole if replicas == "ab" else (None, 0, 0))

    run(scenario)


def test_a_head_that_is_rebuilt_from_the_rows_knows_writers_and_deletions() -> None:
    async def scenario() -> None:
        lab = MemoryLab()
        archive = (await lab.form()).ledger.archive
        await lab.do(FILL["list"])
        await lab.do(lambda memory: memory.list("x").trim(3))
        await lab.archived()
        await lab.sure(lambda: not archive.head.sweep_due)
        rebuilt = ArchiveHead()
        for row in archive.rows_between("m", "n"):
            rebuilt.count(row, 1)
        assert (rebuilt.writers, rebuilt.has_clears, rebuilt.sweep_due) == (archive.head.writers, True, True)
        assert len(lab.rows()) == 4

    run(scenario)
