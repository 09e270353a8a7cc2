"""Two tasks move, renumber, tick and edit the rows of lists and tables. Each fact stays with its row, or the report
lists a clash."""

import asyncio
import random
import re
from collections import Counter
from typing import NamedTuple

import pytest
from tests.agents import new_agent
from tests.runtime.facade.listed import finish
from tests.runtime.features.memory.mesh import MemoryLab
from tests.runtime.harness import run

from actonce.facade.queries import Queries
from actonce_crdt import text_merge, text_rivals

TEXTS = 20
"""Of one seed."""
NAMES = ["milk", "rent", "tax", "Zürich", "Ann on Monday", "Ann on Friday", "Bob on Monday", "Bob on Friday"]
LAYOUTS = [
    "{number}. [{tick}] See to {name} for {euros} euros",
    "- [{tick}] {name}: {euros}",
    "| {number} | {name} | {euros} | {tick} |",
    "| {name} | It costs {euros} euros. | {tick} |",
    "{number}. See to {name}. It is {state}. It costs {euros} euros.",
    "- It is {state}. It costs {euros} euros. See to {name}.",
]


class Row(NamedTuple):
    is_done: bool
    euros: int


class Case:
    """A list, and two edits of it. Each version maps names to rows, in the order of its lines."""

    def __init__(self, rng):
        self.layout = rng.choice(LAYOUTS)
        names = rng.sample(NAMES, rng.randint(2, 7))
        self.base = {name: Row(rng.random() < 0.3, rng.choice([40, 50])) for name in names}
        self.sides = [edited(rng, self.base), edited(rng, self.base)]
        self.texts = [self.text(rows, rng.choice(["\n", "\r\n"])) for rows in (self.base, *self.sides)]

    def line(self, name, row, number=0):
        tick, state = ("x", "done") if row.is_done else (" ", "open")
        return self.layout.format(number=number, name=name, tick=tick, state=state, euros=row.euros)

    def text(self, rows, ending):
        lines = [self.line(name, row, number) for number, (name, row) in enumerate(rows.items(), 1)]
        return ending.join(["# To do", *lines, "", "The end", ""])

    def merged(self, name):
        """Return the row with the changes of both sides, or None if they contradict each other."""
        facts = list(zip(self.base[name], *(side[name] for side in self.sides), strict=True))
        if any(len(set(fact)) == 3 for fact in facts):
            return None
        return Row(*(other if one == old else one for old, one, other in facts))

    def may_double(self):
        """Whether both sides have reordered rows without numbers. One may then be there twice, as in git."""
        return "{number}" not in self.layout and all(list(side) != list(self.base) for side in self.sides)

    def faults(self, text, clashing):
        """List what is wrong with the merged text, given the versions in the report."""
        in_clash = [part.strip() for version in clashing for part in version.splitlines()]
        lines = Counter(
            re.sub(r"^(\| )?\d+", r"\g<1>0", line)
            for line in text.splitlines()
            if line not in ("# To do", "", "The end") and not any(part in line for part in in_clash)
        )
        faults = [f"{line!r} is not there once" for line in ("# To do", "The end") if text.count(line) != 1]
        for name in self.base:
            written = Counter(self.line(name, side[name]) for side in self.sides)
            merged = Counter([self.line(name, row)] if (row := self.merged(name)) else [])
            found = Counter({line: lines.pop(line) for line in written + merged if line in lines})
            is_moved_twice = found == written and self.may_double()
            if not (clashing or (found and found == merged) or is_moved_twice):
                faults.append(f"{name} is there as {list(found.elements())}")
        pieces = "".join(self.texts[1:]) if clashing else ""  # a clash of sentences may break their line
        return faults + [f"nobody wrote {line!r}" for line in lines if line.strip() not in pieces]


def edited(rng, base):
    rows = list(base.items())
    for _ in range(rng.randint(1, 3)):
        at, to = rng.randrange(len(rows)), rng.randrange(len(rows))
        name, row = rows[at]
        match rng.choice(["move", "swap", "tick", "edit"]):
            case "move":
                rows.insert(to, rows.pop(at))
            case "swap":
                rows[at], rows[to] = rows[to], rows[at]
            case "tick":
                rows[at] = name, row._replace(is_done=not row.is_done)
            case "edit":
                rows[at] = name, row._replace(euros=rng.choice([40, 50, 60]))
    return dict(rows)


def editor():
    agent = new_agent("kevin", guard="available")  # both sides of the cut act

    @agent.task("rewrite")
    async def rewrite(ctx, texts):
        notes = [ctx.memory.text(f"notes-{number}") for number in range(len(texts))]
        for one, text in zip(notes, texts, strict=True):
            one.set(text)
        await asyncio.sleep(0.5)

    return agent


def violations(seed, replicas):
    rng = random.Random(seed)
    cases = [Case(rng) for _ in range(TEXTS)]
    found = []

    async def scenario():
        lab = MemoryLab(replicas, agent=editor())
        await lab.form()
        await lab.outcome("rewrite", [case.texts[0] for case in cases], key="base")
        await lab.sure(lab.converged)
        lab.split(*replicas)
        for side, name in ((1, replicas[0]), (2, replicas[-1])):
            lab.put("rewrite", [case.texts[side] for case in cases], key=str(side), name=name)
        await lab.lapse(10)
        await lab.healed()
        report = finish(Queries(lab.engine("a")).report())["memory"]
        assert len({row["name"] for row in report}) < TEXTS, "reporting every text is no merge"
        for number, case in enumerate(cases):
            name = f"notes-{number}"
            (text,) = {str(lab.view(replica).text(name)) for replica in replicas}
            clashing = [one["value"] or "" for row in report if row["name"] == name for one in row["values"]]
            found.extend((fault, *case.texts, text) for fault in case.faults(text, clashing))

    run(scenario)
    return found


anywhere = pytest.mark.parametrize("replicas", ["a", "ab"], ids=["on one replica", "across a cut"])


@anywhere
@pytest.mark.seeds(quick=[1, 2], slow=[1094], soak=range(3, 50))
def test_each_fact_stays_with_its_row_or_a_clash_is_reported(seed, replicas):
    assert violations(seed, replicas) == []


@anywhere
def test_taking_a_moved_row_for_an_edit_of_another_is_caught(catch, bug_patch, replicas):
    for module in (text_merge, text_rivals):
        bug_patch.setattr(module, "moved_lines", lambda *_: set())
    catch(2, lambda seed: violations(seed, replicas))
