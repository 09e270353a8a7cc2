"""The detector names no line of a program that the guides present as right."""

import re

import pytest
from tests.docs.pages import DOCS, PROGRAMS
from tests.docs.transcripts import Session, examples, run

from actonce.features.detector.attempt import watch_handlers


def is_wrong(page, example):
    above = page.read_text().partition(example.program)[0]
    return re.findall(r"^(Wrong|Right|#)", above, flags=re.MULTILINE)[-1] == "Wrong"


@pytest.mark.slow
def test_only_wrong_programs_are_named(tmp_path, monkeypatch):
    load = Session.load
    messages = []

    def load_watched(session):
        agent = load(session)
        watch_handlers(agent, messages.append)
        return agent

    monkeypatch.setattr(Session, "load", load_watched)
    named = {True: [], False: []}
    for page in [*sorted(DOCS.glob("howto/*.md")), DOCS / "reference" / "replay-rules.md", PROGRAMS]:
        for example in examples(page):
            run(example, tmp_path)
            named[is_wrong(page, example)] += [f"{example.name}: {text}" for text in messages]
            messages.clear()
    assert named[False] == []
    assert named[True]
