"""The two cells that release 0.4.0 split go on, and nothing runs again.

Each cell has one replica: a (home) was closed, and b was killed. Turns wait in both, some since before the split. NATS
starts empty, so the cells must write the directory again.
"""

import json

import pytest
from tests.nats_cluster import NatsCluster
from tests.release.rig import RELEASE_0_4, Rig, is_free

PORTS = {"a": 26981, "b": 26982}
"""The stored layout has these addresses."""
CELLS = {"a": "home", "b": "two"}
PEOPLE = [*(f"early{number}" for number in range(8)), *(f"late{number}" for number in range(6))]


def say(rig, who, text, *, at):
    return rig.submit(f"chat/{who}-{text}", {"chat": who, "text": text}, at=at)


def continue_work(rig):
    rig.wait_for_route("/readyz")
    found = {"new": [who for who in PEOPLE for at in CELLS if say(rig, who, "hello", at=at)["new"]]}
    for number, who in enumerate(PEOPLE):
        rig.post("ab"[number % 2], "/signal", {"task": f"chat/{who}-pay", "name": "go", "value": True})
        say(rig, who, "bye", at="ba"[number % 2])
    rig.post("b", "/signal", {"task": "parent/1", "name": "go", "value": True})
    found["parent"] = rig.outcome("parent/1")["result"]
    found["histories"] = {who: rig.outcome(f"chat/{who}-bye")["result"] for who in PEOPLE}
    for name, cell in CELLS.items():
        found[cell] = sorted(row["task"] for row in rig.get(name, "/tasks?limit=1000&state=done&kind=chat"))
    found["reminders"] = sorted(row["payload"] for row in rig.get("a", "/schedules/created"))
    return found | {"ran": sorted(rig.trace())}


@pytest.mark.slow
def test_both_cells_continue(tmp_path):
    with NatsCluster(tmp_path, jetstream=True) as nats, Rig(fixtures=RELEASE_0_4 / "cells", folder=tmp_path) as rig:
        rig.ports = PORTS
        rig.until(f"the ports {PORTS} to be free", lambda: all(map(is_free, PORTS.values())))
        rig.unpack_data()
        directory = f"--directory=nats://127.0.0.1:{nats.ports[0]}"
        for name, cell in CELLS.items():
            rig.start(name, f"--cell={cell}", f"--advertise=127.0.0.1:{PORTS[name]}", directory)
            rig.wait_for_route("/status")
        assert continue_work(rig) == json.loads((rig.fixtures / "expected.json").read_text())
