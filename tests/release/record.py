"""Record the fixtures of a new release from the current code: `python -m tests.release.record FOLDER`.

The folder must hold `agent.py` and nothing else. Until a format is released, `--replace` records its fixtures again.
Those of a release are never recorded a second time.
"""

import argparse
import json
import tarfile
import tempfile
import time
from contextlib import contextmanager
from pathlib import Path

from tests.release.rig import LARGE_VALUE, NAMES, RELEASE_FOLDERS, WAIT_S, Rig

RELEASED = (*(f"format-{number}" for number in range(1, 9)), *(folder.name for folder in RELEASE_FOLDERS))
RECORDED = ("data.tar.gz", "expected.json", "export.actonce")
OWN_FACTS = ("quota", "marks")
"""The facts that differ from replica to replica."""


@contextmanager
def temporary_rig(fixtures):
    with tempfile.TemporaryDirectory() as folder, Rig(fixtures=fixtures, folder=Path(folder)) as rig:
        yield rig


def leave_attributes_and_calls(rig):
    """Leave a finished, a failed and an open cart, each with three calls, and a task that races its child."""

    def call(task, name, key, value=None, wait=30):
        return rig.call("a", "/call", {"task": task, "name": name, "key": key, "value": value, "wait": wait})[0]

    for key in ("finished", "failed", "open"):
        task = rig.submit(f"cart/{key}", key == "failed", attributes={"customer": "acme", "draft": True})["task"]
        assert call(task, "add", "answered", "tea") == 200
        assert call(task, "add", "refused", "tea") == 409
        assert call(task, "total", "open", wait=0) == 200
        if key != "open":
            rig.submit(f"close/{key}", task)
            rig.outcome(task)
    assert call("cart/failed", "total", "open") == 409  # this closes the call
    rig.submit("race/1")
    rig.until("the race", lambda: rig.get("a", "/explain/race/1")["waiting_for"])


def leave_work_of_version_8(rig):
    """Leave a failure that has kept a write, a task that waits for its rate, and a child that ends with its parent."""
    rig.outcome(rig.submit("withdraw/1")["task"])
    rig.outcome(rig.submit("page/first", "ada")["task"])
    rig.submit("page/second", "ada")
    rig.submit("trip/1")
    rig.until("the child's wait", lambda: (rig.get("a", "/explain/hotel/trip/1>%231") or {}).get("waiting_for"))


def run_workload(rig):
    """Leave finished, failed, paused, delayed, cancelled, erased, half-done and in-doubt tasks, and an archive."""
    rig.start("a", "--new", "--roster=a,b,c", KIT_MAKING="1")
    for name in ("b", "c"):
        rig.start(name, "--roster=a,b,c", join=NAMES, KIT_MAKING="1")
    rig.wait_for_route("/readyz")
    rig.until("three voters", lambda: len(rig.get("a", "/roster")["voters"]) == 3)
    work = {f"{kind}/{number}": number for kind in ("reply", "guarded") for number in range(6)}
    work["fail/1"] = None
    work |= {f"remember/{word}": word for word in ("heron", "crane", "stork")}
    work |= {f"spend/{number}": 200 for number in range(6)}
    for number, (task, payload) in enumerate(work.items()):
        rig.submit(task, payload, at=NAMES[number % 3])
        rig.outcome(task)
    for user in ("ada", "bo"):
        for number in range(2):
            rig.submit(f"talk/{user}-{number}", [user, number])
        rig.outcome(f"talk/{user}-1")
    rig.post("a", "/erasures/talk/bo", {})
    rig.until("the erasure", lambda: not rig.get("a", "/erasures/talk/bo")["pending"])
    leave_attributes_and_calls(rig)
    leave_work_of_version_8(rig)
    for name in NAMES:
        rig.outcome(rig.submit(f"bulk/{name}", LARGE_VALUE, at=name)["task"])
    rig.post("b", "/control", {"mode": "pause", "kind": "paused", "reason": "kept for later"})
    rig.wait_for_equal_digests()
    rig.submit("paused/1", "paused")
    rig.submit("reply/after", "after", after=["paused/1"])
    rig.submit("reply/delayed", "delayed", delay="7000d")
    rig.submit("reply/cancelled", "cancelled", delay="7000d")
    rig.post("a", "/cancel/reply/cancelled", {})
    rig.submit("half/1")
    rig.submit("pay/1", {"cents": 5})
    rig.until("an in-doubt effect", lambda: "half way" in rig.trace() and rig.get("a", "/doubts"))
    time.sleep(4)
    time.sleep((0.6 - time.time()) % 2)  # between two occurrences of the schedule
    rig.wait_for_equal_digests()


def without_owner(member):
    member.uid = 0
    member.gid = 0
    member.uname = ""
    member.gname = ""
    member.mtime = 0
    return member


def record_data(fixtures):
    with temporary_rig(fixtures) as rig:
        run_workload(rig)
        shared = {key: value for key, value in rig.facts("a").items() if key not in OWN_FACTS}
        rig.kill()
        rig.start("a", KIT_MAKING="1")  # b and c stay as the crash left them; a is closed cleanly
        rig.wait_for_route("/status")
        rig.processes["a"].terminate()
        rig.processes["a"].wait(WAIT_S)
        with tarfile.open(fixtures / "data.tar.gz", "w:gz") as archive:
            for name in NAMES:
                archive.add(rig.folder / name, name, filter=without_owner)
        rig.cli("journal", "export", str(fixtures / "export.actonce"), "--data=a")
    made_at = int(time.time())
    with temporary_rig(fixtures) as rig:
        reopened = rig.facts_of_each_folder(made_at=made_at)
    own = {name: {key: facts[key] for key in OWN_FACTS} for name, facts in reopened.items()}
    expected = {"made_at": made_at, "all": shared, "own": own}
    (fixtures / "expected.json").write_text(json.dumps(expected, indent=1) + "\n")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path)
    parser.add_argument("--replace", action="store_true", help="replace the fixtures of an unreleased format")
    arguments = parser.parse_args()
    fixtures = arguments.folder.resolve()
    if fixtures.name in RELEASED:
        parser.error(f"{fixtures.name} was released: its fixtures must not change")
    if arguments.replace:
        for name in RECORDED:
            (fixtures / name).unlink(missing_ok=True)
    if [path.name for path in fixtures.glob("*")] != ["agent.py"]:
        parser.error(f"{fixtures} must hold agent.py and nothing else")
    record_data(fixtures)


if __name__ == "__main__":
    main()
