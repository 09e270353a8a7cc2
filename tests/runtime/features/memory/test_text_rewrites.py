"""`text.set` in a mesh: what readers and the report show after concurrent rewrites."""

import asyncio

import pytest
from tests.agents import new_agent
from tests.runtime.features.memory.mesh import MemoryLab
from tests.runtime.harness import run
from tests.runtime.server.http_api import JSON, Api

from actonce.model.writes import Revision
from actonce_crdt import TextDocument, Version
from actonce_crdt.drafts import Draft
from actonce_crdt.text_merge import merge

NOTES = "- Ann lives in Bern\n- The fee is 40\n- The rent is 700"
EDITS = [{"Bern": "Oslo", "40": "50", "700": "800"}, {"40": "50", "700": "900"}]
MERGED = ["- Ann lives in Oslo", "- The fee is 50", "- The rent is 800", "- The rent is 900"]


def editor(**options):
    agent = new_agent("kevin")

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
    ("names", "options", "is_split"), [("a", {}, False), ("ab", {"guard": "available"}, True), ("abc", {}, False)]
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


def rewrite_as_release_0_6_0(document, name, base, text):
    """It stored a rewrite as a plain edit, without marks or flags."""
    present = document.read(name)
    pieces = Draft.between(present.text, merge(base, present.text, text)).pieces
    return document.plan_edit(name, present.text, present.number, pieces)


def test_rewrites_merge_in_a_text_that_release_0_6_0_has_rewritten(monkeypatch):
    async def scenario():
        lab = MemoryLab(agent=editor())
        engine = await lab.form()
        with monkeypatch.context() as old_writer:
            old_writer.setattr(TextDocument, "plan_rewrite", rewrite_as_release_0_6_0)
            await lab.outcome("edit", {"": NOTES.replace("700", "600")}, key="first")
            await lab.outcome("edit", {"600": "700"}, key="second")
        assert b"700\n" not in engine.texts.document.diff({})
        for number, changes in enumerate(EDITS):
            lab.put("edit", changes, key=str(number))
        await lab.lapse(5)
        assert sorted(str(lab.view().text("notes")).split("\n")) == MERGED

    run(scenario)


@pytest.mark.parametrize(("pieces", "text", "expected"), [((), "", "b;"), (((0, 2), "b;"), "a;b;", "a;b;b;")])
def test_a_clear_or_an_append_on_a_recorded_version_keeps_a_later_append(pieces, text, expected):
    async def scenario():
        lab = MemoryLab()
        engine = await lab.form()
        await lab.do(lambda memory: memory.text("notes").append("a;b;"))
        engine.memory.write([Revision("notes", Version("a;", -1), pieces, text, is_whole=True)], "")
        assert str(lab.view().text("notes")) == expected

    run(scenario)
