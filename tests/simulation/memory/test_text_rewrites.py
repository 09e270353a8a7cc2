"""`text.set` in a mesh: what readers and the report show after concurrent rewrites."""

import asyncio

import pytest
from tests.runtime.features.memory.mesh import MemoryLab
from tests.runtime.harness import run
from tests.runtime.server.test_http_api import JSON, Api
from tests.simulation.history.test_commits import Shop

from actonce import Agent
from actonce_crdt import Done

NOTES = "- Ann lives in Bern\n- The fee is 40\n- The rent is 700"
EDITS = [{"Bern": "Oslo", "40": "50", "700": "800"}, {"40": "50", "700": "900"}]
MERGED = ["- Ann lives in Oslo", "- The fee is 50", "- The rent is 800", "- The rent is 900"]


def editor(**options):
    agent = Agent("kevin")

    @agent.task("edit", **options)
    async def edit(ctx, changes):
        notes = str(ctx.memory.text("notes"))
        await asyncio.sleep(1)
        for old, new in changes.items():
            notes = notes.replace(old, new)
        ctx.memory.text("notes").set(notes)

    return agent


async def clashes(lab):
    _, report = await Api(lab).ask("GET", "/report")
    return [(row["name"], sorted(one["value"] for one in row["values"])) for row in report["memory"]]


@pytest.mark.parametrize(
    ("names", "options", "is_split"), [("a", {}, False), ("ab", {}, True), ("abc", {"guard": "majority"}, False)]
)
def test_rewrites_merge_and_their_clash_is_reported_until_the_text_is_removed(names, options, is_split):
    async def scenario():
        lab = MemoryLab(names, agent=editor(**options))
        await lab.form()
        await lab.outcome("edit", {"": NOTES}, key="first")
        await lab.lapse(1)
        if is_split:
            lab.split(*names)
        for number, name in enumerate((names[0], names[-1])):
            lab.put("edit", EDITS[number], key=str(number), name=name)
        await lab.lapse(30)
        await lab.healed()
        for name in names:
            assert sorted(str(lab.view(name).text("notes")).split("\n")) == MERGED
        assert await clashes(lab) == [("notes", ["- The rent is 800\n", "- The rent is 900\n"])]

        await Api(lab).ask("POST", "/memory/notes", {"remove": True}, headers=JSON)
        await lab.lapse(1)
        assert await clashes(lab) == []
        assert not any(b"The" in engine.texts.document.diff({}) for engine in lab.live())

    run(scenario)


def test_a_mesh_of_the_last_version_merges_and_stores_nothing_hidden():
    async def scenario():
        lab = MemoryLab(agent=editor(), version=5)
        engine = await lab.form()
        await lab.outcome("edit", {"": NOTES}, key="first")
        assert b"700\n" not in engine.texts.document.diff({})
        for number, changes in enumerate(EDITS):
            lab.put("edit", changes, key=str(number))
        await lab.lapse(5)
        assert sorted(str(lab.view().text("notes")).split("\n")) == MERGED

    run(scenario)


def test_a_rewrite_that_two_replicas_publish_counts_once():
    def log(ctx):
        notes = ctx.memory.text("notes")
        notes.set(f"{notes}\npaid".replace("40", "50") if str(notes) else "fee 40")

    async def scenario():
        shop = await Shop(log).open()
        await shop.call(log)
        await shop.result(await shop.cut_at(Done, log), on="b")
        await shop.settle()
        assert [engine.texts.read("notes").text for engine in shop.live()] == ["fee 50\npaid"] * 3
        assert await clashes(shop) == []

    run(scenario)
