"""What release 0.2.0 stored goes on, and nothing runs again.

Its data has conversations, blobs, typed steps, sleeping and waiting tasks, a token, and for each agent framework a
conversation whose turn waits for an approval. Replica a was closed, and b and c were killed.
"""

import json

import pytest
from tests.marks import require
from tests.release.rig import NAMES, RELEASE_0_2

pytestmark = pytest.mark.slow

APPROVALS = {"langgraph": "yes", "pydantic": True, "openai": True}
"""The kind of each framework's turns, and the value that approves one."""


@pytest.fixture
def fixtures():
    for library in ("langgraph", "pydantic_ai", "agents"):
        require(library)
    return RELEASE_0_2


def expected(opened):
    return json.loads((RELEASE_0_2 / "expected.json").read_text())[opened]


def say(rig, task, text):
    return rig.submit(task, {"chat": "ada", "text": text})


def waits_of(rig, task):
    return rig.until(f"a wait of {task}", lambda: (rig.get("a", f"/explain/{task}") or {}).get("waiting_for"))


def continue_work(rig):
    """Answer every waiting task, begin a further turn of each conversation, and return what came of it."""
    rig.wait_for_route("/readyz")
    found = {
        "large result": rig.outcome("chat/2")["result"],
        "sleep": waits_of(rig, "sleep/1")[0]["type"],
        "known key": say(rig, "chat/1", "ü🦩")["new"],
        "tokens": [[row["name"], row["scopes"]] for row in rig.get("a", "/tokens")],
        "numbers": len(rig.get("a", "/memory/numbers?limit=1000")["value"]),
    }
    rig.post("a", "/signal", {"task": "approve/1", "name": "first", "value": 1})
    found["approve"] = rig.outcome("approve/1")["result"]
    say(rig, "chat/4", "yes")
    found["chat"] = rig.outcome("chat/3")["result"]
    for kind, approval in APPROVALS.items():
        waiting, later = f"{kind}/2", f"{kind}/3"
        rig.post("a", "/signal", {"task": waiting, "name": waits_of(rig, waiting)[0]["name"], "value": approval})
        say(rig, later, "thanks")
        found[kind] = [rig.outcome(task)["result"] for task in (waiting, later)]
    return found | {"ran": sorted(rig.trace())}


def test_the_folders_continue_as_a_mesh(rig):
    rig.unpack_data()
    for name in NAMES:
        rig.start(name, "--preset=wan", join=NAMES)  # on a busy machine, a stall must not pass for a partition
    rig.wait_for_route("/readyz")
    report = json.loads(rig.cli("check", "agent.py:agent", "--json", f"--at=127.0.0.1:{rig.ports['a']}"))
    assert (report["findings"], report["checked"]) == ([], len(APPROVALS) + 3)
    assert continue_work(rig) == expected("mesh")


def test_a_new_mesh_continues_from_the_export(rig):
    rig.cli("journal", "import", str(RELEASE_0_2 / "export.actonce"), "--data=a", "--agent=kit", "--name=a")
    rig.start("a", "--new")
    assert continue_work(rig) == expected("export")
