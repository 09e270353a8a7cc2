"""Until no replica or cell runs 0.8.0, attributes and calls are refused, and never dropped or ignored."""

import itertools
import json
from collections import Counter
from urllib.parse import quote

import pytest
from tests.nats_cluster import NatsCluster
from tests.release.old_release import old_release
from tests.release.rig import HERE, NAMES, WAIT_S, Rig
from tests.release.test_rolling_upgrade import FLAGS, Load, wait_for_newest_version
from tests.simulation.cells.chatting import MOVING, STAYING

from actonce import NeedsUpgrade, SyncClient
from actonce.core.cells import slot_of

pytestmark = pytest.mark.slow

ACME = {"customer": "acme"}
HERE_CHAT, AWAY_CHAT = STAYING[0], MOVING[0]
keys_of_home_cell = (key for key in itertools.count() if slot_of(str(key)) < 120)


@pytest.fixture
def rig(tmp_path):
    with Rig(fixtures=HERE / "attributes", folder=tmp_path) as rig:
        yield rig


def use(client, feature, argument=None):
    """Start a task that uses one of the features of `attributes/agent.py`."""
    return client.submit("use", [feature, argument], key=next(keys_of_home_cell))


def assert_callers_are_refused(client, task, **place):
    handle = client.handle(task)
    requests = {
        "submit": lambda: client.submit("chat", "hello", key="refused", attributes=ACME, **place),
        "tasks": lambda: client.tasks(where=ACME),
        "dead_letters": lambda: client.dead_letters(where=ACME),
        "cancel_tasks": lambda: client.cancel_tasks(where=ACME),
        "retry_tasks": lambda: client.retry_tasks(where=ACME),
        "call": lambda: handle.call("double", 1, timeout_s=WAIT_S),
        "attributes": handle.attributes,
    }
    for name, request in requests.items():
        with pytest.raises(NeedsUpgrade):
            pytest.fail(f"{name} returned {request()!r}")
    assert client.explain("chat/refused") is None
    assert handle.status() != "cancelled"


def assert_everything_works(client, conversation=None):
    submitted = client.submit("chat", "hello", key="refused", attributes=ACME, conversation=conversation)
    assert submitted.attributes() == ACME
    assert [row["task"] for row in client.tasks(where=ACME)] == [submitted.id]
    assert use(client, "double").call("double", 21, timeout_s=WAIT_S) == 42
    assert use(client, "race", conversation).result(WAIT_S) == ["child", ["quick"]]
    labelling = use(client, "label", conversation)
    assert labelling.result(WAIT_S) == ["labelled"]
    assert len(client.tasks(where={"made_by": labelling.id})) == 1
    reporting = use(client, "report")
    reporting.result(WAIT_S)
    assert reporting.attributes() == {"stage": "done"}


def test_a_mesh_is_upgraded_under_load(rig):
    old = old_release("0.8.0")

    def replace(name, **options):
        rig.stop(name)
        rig.start(name, *FLAGS, "--roster=a,b,c", join=NAMES, **options)
        rig.wait_for_route("/readyz")
        load.wait_for_more()

    for name in NAMES:
        rig.start(name, *FLAGS, "--roster=a,b,c", *["--new"] * (name == "a"), join=NAMES, program=old)
    rig.wait_for_route("/readyz")
    rig.until("three voters", lambda: len(rig.get("a", "/roster")["voters"]) == len(NAMES))
    with Load(rig) as load, SyncClient(rig.address("a")) as client, SyncClient(rig.address("c")) as at_old:
        waiting = client.submit("chat", None, key="waiting")
        replace("a")
        replace("b")
        assert_callers_are_refused(client, waiting.id)
        assert_callers_are_refused(at_old, waiting.id)
        for feature in ("double", "race", "label"):
            assert "needs mesh version 7" in use(client, feature).result(WAIT_S)["NeedsUpgrade"]
        reporting = use(client, "report")
        assert reporting.result(WAIT_S) == "reported"
        assert "set_attributes stores nothing" in "".join((rig.folder / f"{name}.log").read_text() for name in "ab")

        sending = use(client, "send", waiting.id)
        assert sending.result(WAIT_S) is True
        assert at_old.result(waiting.id, WAIT_S) == "from a handler"

        replace("b", program=old)
        assert rig.outcome(sending.id)["ok"]
        replace("b")
        replace("c")
        wait_for_newest_version(rig)
        assert reporting.attributes() == {}
        assert_everything_works(client)
        load.wait_for_more()
    assert all(rig.outcome(task)["ok"] for task in load.acknowledged)
    posts = Counter(line.split()[1].removesuffix("/#1") for line in rig.trace())
    assert [task for task in load.acknowledged if posts[task] != 1] == []
    assert not any(rig.get(name, "/status")["gossip"].get("refused") for name in NAMES)


def test_cells_are_upgraded_one_at_a_time(rig):
    old = old_release("0.8.0")
    cells = {"a": "home", "b": "two"}
    where = "where=" + quote(json.dumps(ACME))
    with NatsCluster(rig.folder, jetstream=True) as nats, SyncClient(rig.address("a")) as client:
        directory = f"--directory={nats.url('cells')}"

        def start(name, *flags, **options):
            rig.start(name, f"--cell={cells[name]}", f"--advertise={rig.address(name)}", directory, *flags, **options)

        def upgrade(name):
            rig.stop(name)
            start(name)
            rig.wait_for_route("/readyz")
            rig.until("the raise", lambda: rig.get(name, "/upgrade")["mesh_version"] >= 7)

        start("a", "--new", program=old)
        start("b", "--new", program=old)
        rig.wait_for_route("/status")
        rig.until("the home cell", lambda: rig.get("a", "/readyz"))
        rig.cli("cells", "split", f"--at={rig.address('a')}", f"--to={rig.address('b')}", directory, program=old)
        waiting = client.submit("chat", None, key="waiting", conversation=AWAY_CHAT)
        upgrade("a")

        assert_callers_are_refused(client, waiting.id, conversation=AWAY_CHAT)
        with SyncClient(rig.address("b")) as at_old:
            assert_callers_are_refused(at_old, waiting.id, conversation=AWAY_CHAT)
        submission = {"kind": "chat", "payload": "hello", "conversation": AWAY_CHAT, "attributes": ACME}
        answers = {
            "submit": rig.call("a", "/submit", submission),
            "call": rig.call("a", "/call", {"task": waiting.id, "name": "double", "key": "k"}),
            "attributes": rig.call("a", f"/attributes/{waiting.id}"),
            "tasks": rig.call("a", f"/tasks?cell=two&{where}"),
            "turns": rig.call("a", f"/tasks?conversation=chat/{AWAY_CHAT}&{where}"),
            "dead": rig.call("a", f"/dead?cell=two&{where}"),
            "select": rig.call("a", f"/select/cancel?{where}"),
        }
        for name, (status, body) in answers.items():
            assert (name, status) == (name, 409), body
            assert "upgrade it" in body["error"]
        assert rig.get("a", f"/explain/{waiting.id}?where=unrelated")
        for feature, argument in (("send", waiting.id), ("race", AWAY_CHAT), ("label", AWAY_CHAT)):
            assert "earlier release" in use(client, feature, argument).result(WAIT_S)["NeedsUpgrade"]
        assert use(client, "label", HERE_CHAT).result(WAIT_S) == ["labelled"]

        upgrade("b")
        assert use(client, "send", waiting.id).result(WAIT_S) is True
        assert waiting.result(WAIT_S) == "from a handler"
        assert_everything_works(client, AWAY_CHAT)
