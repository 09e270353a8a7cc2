"""Steps and function effects on real processes that are killed."""

import json
from collections import Counter
from pathlib import Path

import pytest
from tests.release.old_release import old_release
from tests.release.rig import Rig

pytestmark = pytest.mark.slow

PROGRAM = Path(__file__).with_name("program")


def test_a_survivor_replays_errors_and_parallel_steps_and_repeats_no_effect(tmp_path):
    with Rig(fixtures=PROGRAM, folder=tmp_path) as rig:
        rig.start("a", "--new", "--priority=9", STOPS="1")
        rig.start("b", "--priority=5", join=["a"])
        rig.start("c", join=["a", "b"])
        rig.wait_for_route("/readyz")
        rig.until(
            "three voters", lambda: all(len((rig.get(at, "/roster") or {}).get("voters", ())) == 3 for at in "abc")
        )
        rig.submit("late/1")
        assert rig.outcome("late/1")["result"] is True
        rig.submit("turn/1")
        rig.submit("pool/1")
        rig.until("both tasks to stop", lambda: rig.trace().count("stopped") == 2)
        victim = rig.processes.pop("a")
        victim.kill()
        victim.wait()

        key = "turn/1/mail#0"
        at = f"--at=127.0.0.1:{rig.ports['b']}"
        rig.until("the doubt", lambda: key in rig.cli("doubts", "list", at))
        assert key in json.dumps(rig.get("b", "/report"))
        rig.cli("doubts", "resolve", key, "--posted", at)
        assert rig.outcome("turn/1")["result"] == [503, "fallback"]
        assert rig.outcome("pool/1")["result"] == ["tool c", "tool b", "tool a"]
        once = ["primary", "fallback", f"mail tools/{key}", "tool a", "tool b", "tool c"]
        assert Counter(rig.trace()) == Counter([*once, "stopped", "stopped"])

        assert "effect:mail" in rig.cli("posts", at, "--json")
        assert "HTTPStatusError" in rig.cli("explain", "turn/1", at)


def test_steps_that_the_old_release_recorded_are_replayed(tmp_path):
    with Rig(fixtures=PROGRAM, folder=tmp_path) as rig:
        rig.start("a", "--new", program=old_release("0.1.0"), STOPS="1")
        rig.wait_for_route("/readyz")
        rig.submit("old/1")
        rig.until("the task to stop", lambda: "stopped" in rig.trace())
        rig.kill()
        rig.start("a")
        assert rig.outcome("old/1")["result"] == [
            f"{name} {page} True" for name in ("page", "a", "b") for page in (0, 1)
        ]
        assert len(rig.trace()) == 7
