"""Each promise of `guarantees.md` has a fault test, which the mark `promise` keeps in the gate by quoting the page."""

import re
from functools import cache
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]


def plain_text(markdown):
    without_links = re.sub(r"\[([^]]*)\]\([^)]*\)", r"\1", markdown)
    return without_links.replace("**", "")


PAGE = plain_text((ROOT / "runtime/docs/guide/guarantees.md").read_text())
FAULTS = PAGE.partition("## What each fault does")[2].partition("\n## ")[0]
TABLE_ROWS = [line for line in FAULTS.splitlines() if line.startswith("| ") and not line.startswith("| Fault")]
SENTENCES = [
    "losing any single replica cannot lose the task",
    "returns only when a majority of the replicas has the task",
    "one run of the handler explains all that the task has done",
    "No handler or model is told that a side effect failed while it may have happened",
    "a person resolves it if it is in doubt",
    "Either of two replicas may fail if they have a tie-breaker",
    "runs at most once on each side",
    "a deduplicating sink performs it once even in a long partition",
]
"""The promises that stand outside the table."""


@cache
def quoted_by_tests():
    sources = (file.read_text() for file in (ROOT / "tests").rglob("test_*.py"))
    return {text for source in sources for text in re.findall(r'^@pytest\.mark\.promise\("(.+)"\)', source, re.M)}


@pytest.mark.parametrize("promise", [*TABLE_ROWS, *SENTENCES], ids=lambda promise: promise.strip("| ")[:40])
def test_a_test_quotes_the_promise(promise):
    assert promise in " ".join(PAGE.split()), "the page no longer says this"
    assert any(text in promise for text in quoted_by_tests())
