"""Real processes of the release are replaced one by one, and are refused once the mesh version has risen."""

import json
import threading
from collections import Counter

import pytest
from tests.release.old_release import old_release
from tests.release.rig import HERE, NAMES, WAIT_S, Rig

from actonce_crdt import VERSION

pytestmark = pytest.mark.soak

FLAGS = ("--preset=wan",)
"""On a busy machine, a stall must not pass for a partition."""
TASKS_PER_STAGE = 20


@pytest.fixture
def rig(tmp_path):
    with Rig(fixtures=HERE / "format-1", folder=tmp_path) as rig:
        yield rig


class Load:
    """Submits tasks without a pause, and repeats each at the next replica until one acknowledges it."""

    def __init__(self, rig):
        self.acknowledged = []
        self._rig = rig
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._run)

    def __enter__(self):
        self._thread.start()
        return self

    def __exit__(self, *_):
        self._stopping.set()
        self._thread.join()

    def _run(self):
        attempts = 0
        while not self._stopping.wait(0.03):
            number = len(self.acknowledged)
            kind = "guarded" if number % 4 == 0 else "reply"
            body = {"kind": kind, "key": f"load-{number}", "payload": number}
            attempts += 1
            if self._rig.call(NAMES[attempts % len(NAMES)], "/submit", body)[0] in (200, 202):
                self.acknowledged.append(f"{kind}/load-{number}")

    def wait_for_more(self):
        wanted = len(self.acknowledged) + TASKS_PER_STAGE
        self._rig.until("more acknowledged tasks", lambda: len(self.acknowledged) >= wanted)


def start_release(rig, names, *flags):
    for name in names:
        rig.start(name, *FLAGS, *flags, *["--new"] * (name == names[0]), join=names, program=old_release())
    rig.wait_for_route("/readyz")


def stop(rig, name):
    process = rig.processes.pop(name)
    process.terminate()
    assert process.wait(WAIT_S) == 0


def wait_for_newest_version(rig):
    rig.until("the raise", lambda: all(rig.get(name, "/upgrade")["mesh_version"] == VERSION for name in rig.processes))


def test_three_replicas_are_replaced_under_load(rig):
    start_release(rig, NAMES, "--roster=a,b,c")
    rig.until("three voters", lambda: len(rig.get("a", "/roster")["voters"]) == len(NAMES))
    with Load(rig) as load:
        for index, name in enumerate(NAMES):
            load.wait_for_more()
            if index:
                status = rig.get("a", "/status")["upgrade"]
                assert status["mesh_version"] == 1
                assert set(status["held_back_by"]) >= set(NAMES[index:])
            stop(rig, name)
            rig.start(name, *FLAGS, "--roster=a,b,c", join=NAMES)
            rig.wait_for_route("/readyz")
        wait_for_newest_version(rig)
        load.wait_for_more()
    assert all(rig.outcome(task)["ok"] for task in load.acknowledged)
    posts = Counter(line.split()[1].removesuffix("/#1") for line in rig.trace() if line.startswith("post "))
    assert [task for task in load.acknowledged if not posts[task]] == []
    assert [task for task, count in posts.items() if count > 1] == []
    assert not any(rig.get(name, "/status")["gossip"].get("refused") for name in NAMES)


def test_a_retired_replica_is_refused_and_rejoins_once_it_is_upgraded(rig):
    at = f"--at=127.0.0.1:{rig.ports['a']}"
    start_release(rig, ("a", "b"))
    rig.submit("reply/before", at="b")
    rig.outcome("reply/before")
    stop(rig, "a")
    rig.start("a", *FLAGS, join=["b"])
    rig.wait_for_route("/readyz")
    assert "b  runs an older release" in rig.cli("upgrade", at)
    assert "mesh version 1" in rig.cli("status", at)
    assert rig.call("a", "/upgrade", {"without": ["b"]})[0] == 409
    assert rig.call("a", "/upgrade", {"without": ["nobody"]})[0] == 404
    assert rig.call("a", "/upgrade", {"without": "b"})[0] == 400

    stop(rig, "b")
    rig.until("b to leave the view", lambda: rig.get("a", "/status")["view"]["members"] == ["a"])
    assert json.loads(rig.cli("upgrade", "--json", at))["held_back_by"] == ["b"]
    assert json.loads(rig.cli("upgrade", "--without-absent", "--json", at))["held_back_by"] == []
    wait_for_newest_version(rig)

    rig.start("b", *FLAGS, join=["a"], program=old_release())
    assert rig.processes.pop("b").wait(WAIT_S) == 1
    assert rig.get("a", "/upgrade")["refused"] == ["b"]
    assert f"'b' needs a newer Actonce: this mesh is at version {VERSION}" in (rig.folder / "b.log").read_text()
    rig.start("b", *FLAGS, join=["a"])
    rig.wait_for_route("/readyz")
    wait_for_newest_version(rig)
    assert not rig.submit("reply/before", at="b")["new"]

    rig.kill()
    rig.start("b", *FLAGS, join=["a"], program=old_release())
    assert rig.processes.pop("b").wait(WAIT_S) == 1
    assert f"has format {VERSION}" in (rig.folder / "b.log").read_text()


def test_the_release_reads_every_value_that_an_upgraded_peer_writes(rig):
    start_release(rig, NAMES[:1])
    rig.start("b", *FLAGS, join=NAMES[:2])
    rig.wait_for_route("/readyz")
    unsorted = {"zoe": 1, "ada": {"y": 1, "x": 2}}
    tasks = [rig.submit(f"reply/{number}", unsorted, at="b")["task"] for number in range(8)]
    assert all(rig.outcome(task)["ok"] and rig.get("a", f"/explain/{task}")["payload"] == unsorted for task in tasks)
    assert not rig.submit("reply/0", unsorted, at="a")["new"]
    status, answer = rig.call("b", "/submit", {"kind": "reply", "payload": 10**30})
    assert (status, "until all replicas are upgraded" in str(answer)) == (400, True)

    stop(rig, "a")
    rig.start("a", *FLAGS, join=NAMES[:2])
    rig.wait_for_route("/readyz")
    wait_for_newest_version(rig)
    assert not rig.submit("reply/0", unsorted, at="a")["new"]
    rig.outcome(rig.submit("reply/after", [unsorted, 10**30], at="a")["task"])
    assert json.dumps(rig.get("b", "/explain/reply/after")["payload"]) == json.dumps([unsorted, 10**30])
