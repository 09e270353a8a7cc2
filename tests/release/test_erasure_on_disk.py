"""On real processes, no route and no file holds an erased conversation, also if release 0.2.0 stored it."""

import json
import shutil
from urllib.parse import quote

import pytest
from tests.marks import require
from tests.release.markers import MARKER, files_with_marker
from tests.release.old_release import old_release
from tests.release.program import CURRENT
from tests.release.rig import HERE, NAMES, Rig

from actonce import SyncClient
from actonce_crdt import VERSION

pytestmark = pytest.mark.slow


def start(rig, names=NAMES, program=CURRENT):
    for name in names:
        rig.start(name, *(["--new"] if name == "a" else []), join=NAMES, program=program)
    rig.wait_for_route("/readyz")


def talk(rig, key, chat, text, at="a"):
    rig.submit(f"chat/{key}", {"chat": chat, "text": text}, at)
    rig.post(at, "/signal", {"task": f"chat/{key}", "name": "go", "value": text})
    return rig.outcome(f"chat/{key}")["result"]


def routes_with_marker(rig, name):
    """Asks every GET route that the replica lists."""
    tasks = [row["task"] for row in rig.get(name, "/tasks?limit=1000") if row["state"] in ("done", "erased")]
    values = {
        "task": [task for task in tasks if not task.startswith("filler")],
        "conversation": ["chat/ada", "forget/ada"],
    }
    paths = []
    for route, methods in rig.get(name, "/openapi.json")["paths"].items():
        prefix, _, placeholder = route.removesuffix("}").partition("{")
        if "get" in methods:
            paths += [prefix + quote(value) for value in values.get(placeholder, [""])]
    answers = {path: rig.call(name, path) for path in paths}
    assert [path for path, (status, _) in answers.items() if status in (0, 500)] == []
    return {path.split("/")[1] for path, answer in answers.items() if MARKER in str(answer)}


def archive_first_turn(rig):
    for number in range(30):
        rig.submit(f"filler/{number}", 120)
    rig.until("archives", lambda: all(rig.get(name, "/status")["archive"]["tasks"] for name in NAMES))
    for number in range(30):
        rig.outcome(f"filler/{number}")


@pytest.mark.promise("An erasure leaves no trace on disk")
@pytest.mark.parametrize("first_release", [pytest.param("0.2.0", marks=pytest.mark.soak), "current"])
def test_no_route_and_no_file_holds_the_marker(first_release, tmp_path):
    require("langgraph")
    with Rig(fixtures=HERE / "erasure", folder=tmp_path) as rig, SyncClient(f"127.0.0.1:{rig.ports['a']}") as client:
        at = f"--at=127.0.0.1:{rig.ports['b']}"
        start(rig, program=CURRENT if first_release == "current" else old_release(first_release))
        talk(rig, 1, "ada", MARKER)
        talk(rig, 2, "bob", "tea")
        archive_first_turn(rig)
        rig.kill()
        shutil.copytree(tmp_path / "b", tmp_path / "b" / "damaged-1")
        start(rig)
        rig.until("the raise", lambda: all(rig.get(name, "/upgrade")["mesh_version"] == VERSION for name in NAMES))
        assert talk(rig, 3, "ada", MARKER, at="c") == [MARKER] * 4

        turns = json.loads(rig.cli("tasks", "--conversation=chat/ada", "--json", at))
        assert [row["task"] for row in turns] == ["chat/3", "chat/1"]
        export = json.loads(rig.cli("conversations", "export", "chat", "ada", at))
        assert [task["kind"] for task in export["tasks"]] == ["chat", "child", "child"] * 2
        assert len(export["memory"]["large"]["value"]) > 999_000
        marked = {event["type"] for event in export["tasks"][0]["events"] if MARKER in str(event.get("value"))}
        assert marked == {"submit", "step", "signal", "post", "receipt", "outcome"}
        assert routes_with_marker(rig, "a") >= {"tasks", "posts", "explain", "result", "stream", "conversations"}
        memory = client.export_conversation("chat", "ada")["memory"]
        [thread] = memory["langgraph/threads"]["value"]
        compressed = memory[thread]["value"][0][-24:].decode("latin-1")
        assert files_with_marker(rig, marker=compressed)
        bob = client.export_conversation("chat", "bob")

        with rig.processes.pop("c") as down:
            down.kill()
        assert client.submit("forget", MARKER, conversation="ada").result() == f"Goodbye, {MARKER}"
        status = client.erase_conversation("chat", "ada")
        assert (status["found"], status["finished"], status["pending"]) == (True, ["a", "b"], ["c"])
        rig.until("the handler's erasure", lambda: client.erasure("forget", "ada")["pending"] == ["c"])
        assert files_with_marker(rig, "ab") == []
        assert files_with_marker(rig, "c")

        start(rig, "c")
        assert "c: finished" in rig.cli("conversations", "erase", "chat", "ada", "--status", at)
        assert files_with_marker(rig) == files_with_marker(rig, marker=compressed) == []
        for name in NAMES:
            assert routes_with_marker(rig, name) == set()
        assert client.export_conversation("chat", "ada") is None
        assert client.export_conversation("chat", "bob") == bob
        assert not rig.submit("chat/1", {"chat": "ada", "text": MARKER}, "c")["new"]
        assert talk(rig, 4, "ada", "hello") == ["hello"] * 2
        assert talk(rig, 5, "bob", "milk") == ["tea", "tea", "milk", "milk"]
        assert rig.trace() == [f"chat/{key}" for key in range(1, 6)]
        assert "check the kind and the key" in rig.cli("conversations", "erase", "chat", "nobody", at)
        rig.wait_for_equal_digests()
        rig.kill()
        assert files_with_marker(rig) == []
        rig.cli("journal", "check", "--data=a")
