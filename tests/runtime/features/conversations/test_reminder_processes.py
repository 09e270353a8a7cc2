"""Reminders pass an open approval on three real processes, of which the owner is killed."""

from pathlib import Path

import pytest
from tests.release.rig import NAMES, Rig

pytestmark = pytest.mark.slow


def test_reminders_arrive_and_no_write_is_lost(tmp_path):
    def said(name):
        return [turn["answer"] for turn in rig.get(name, "/chat/reply/ada")["turns"] if turn["text"] is None]

    with Rig(fixtures=Path(__file__).with_name("fixtures"), folder=tmp_path) as rig:
        for name in NAMES:
            rig.start(name, *(["--new"] if name == "a" else []), join=NAMES)
        rig.wait_for_route("/readyz")
        pid = rig.outcome(rig.post("a", "/chat/reply/ada", {"text": "pid"})["task"])["result"]
        owner = next(name for name, process in rig.processes.items() if process.pid == pid)
        other = next(name for name in NAMES if name != owner)
        task = rig.post(other, "/chat/reply/ada", {"text": "buy"})["task"]
        rig.until("the first reminder", lambda: said(other))
        with rig.processes.pop(owner) as process:
            process.kill()
        rig.until("the last reminder", lambda: said(other) == ["counts", "tea"])

        rig.post(other, "/signal", {"task": task, "name": "approval", "value": True})
        assert rig.outcome(task)["result"] == "0 []"
        last = rig.post(other, "/chat/reply/ada", {"text": "bye"})["task"]
        assert rig.outcome(last)["result"] == "2 ['tea', 'bought', 'counts', 'reserves']"
        assert rig.trace() == ["model 0 []", "counts", "tea", "reserves"]
