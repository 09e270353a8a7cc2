"""A task of 0.9.0 keeps its idempotency keys in a mesh of version 8, and a new task's keys have the agent's name."""

import pytest
from tests.release.old_release import old_release
from tests.release.rig import HERE, Rig

from actonce_crdt import VERSION

pytestmark = pytest.mark.slow


@pytest.fixture
def rig(tmp_path):
    with Rig(fixtures=HERE / "keys", folder=tmp_path) as rig:
        yield rig


def keys_of(order, prefix=""):
    """The last is that of a child in a worker process."""
    return [f"{prefix}{key}" for key in (f"{order}/#1", f"{order}/#2", f"pack/{order}>tea/pack#0")]


def begin(rig, order):
    rig.wait_for_route("/readyz")
    known = len(rig.trace())
    rig.submit(order)
    rig.until("the first post", lambda: len(rig.trace()) > known)


def finish(rig, order):
    rig.wait_for_route("/readyz")
    rig.until("the raise", lambda: all(rig.get(name, "/upgrade")["mesh_version"] == VERSION for name in rig.processes))
    (rig.folder / "down").unlink(missing_ok=True)
    rig.post("a", "/signal", {"task": order, "name": "go"})
    assert rig.outcome(order)["ok"]


def test_a_post_that_is_in_doubt_during_a_rolling_upgrade_is_found_by_its_old_key(rig):
    (rig.folder / "down").touch()
    rig.start("a", "--new", "--preset=wan", program=old_release("0.9.0"))
    rig.start("b", "--preset=wan", join="a", program=old_release("0.9.0"))
    begin(rig, "order/old")
    for name in "ba":
        rig.stop(name)
        rig.start(name, "--preset=wan", join="ab")
        rig.wait_for_route("/readyz")
    finish(rig, "order/old")
    begin(rig, "order/new")
    finish(rig, "order/new")
    assert rig.trace() == keys_of("order/old") + keys_of("order/new", "shop/")


@pytest.mark.parametrize("release", ["0.9.0", None], ids=["0.9.0", "current"])
def test_a_restored_task_finds_what_it_has_sent_since_the_backup(rig, release):
    """So an export and an import keep the version of a task, and a child that is spawned again gets it too."""
    program = {"program": old_release(release)} if release else {}
    rig.start("a", "--new", **program)
    begin(rig, "order/1")
    rig.stop("a")
    rig.cli("journal", "export", "backup.actonce", "--data=a", **program)
    rig.start("a", **program)
    rig.wait_for_route("/readyz")
    rig.post("a", "/signal", {"task": "order/1", "name": "go"})
    assert rig.outcome("order/1")["ok"]
    rig.stop("a")

    (rig.folder / "a").rename(rig.folder / "lost")
    rig.cli("journal", "import", "backup.actonce", "--data=a", "--agent=shop", "--name=a")
    rig.start("a", "--new")
    finish(rig, "order/1")
    assert rig.trace() == keys_of("order/1", "" if release else "shop/")
