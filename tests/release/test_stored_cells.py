"""The two cells that releases 0.4.0 and 0.5.0 split go on, and nothing runs again.

Each cell has one replica: a (home) was closed, and b was killed. Turns wait in both, some since before the split.

For 0.4.0, NATS starts empty, so the cells must write the directory again. For 0.5.0 it starts with their signed layout,
which their backups can trust only by its signature. Those cells also have users' chats, a divided quota, and messages
that the home cell stored while the other was down.
"""

import hmac
import json
import shutil
from contextlib import contextmanager

import pytest
from tests.nats_cluster import NatsCluster
from tests.plugins.fixed_ports import CELL_PORTS_0_4, CELL_PORTS_0_5
from tests.release.page import Page, renewed
from tests.release.rig import RELEASE_0_4, RELEASE_0_5, Rig, is_free

PORTS = {RELEASE_0_4: CELL_PORTS_0_4, RELEASE_0_5: CELL_PORTS_0_5}
"""The stored layouts have these addresses."""
CELLS = {"a": "home", "b": "two"}
PEOPLE = [*(f"early{number}" for number in range(8)), *(f"late{number}" for number in range(6))]
SECRET = b"this is no secret: it belongs to a test of two cells"


@contextmanager
def stored_cells(release, folder):
    with Rig(fixtures=release / "cells", folder=folder) as rig:
        rig.ports = PORTS[release]
        rig.until(f"the ports {rig.ports} to be free", lambda: all(map(is_free, rig.ports.values())))
        rig.unpack_data()
        yield rig


def start_cells(rig, nats, *flags):
    directory = f"--directory=nats://127.0.0.1:{nats.ports[0]}"
    for name, cell in CELLS.items():
        rig.start(name, f"--cell={cell}", f"--advertise=127.0.0.1:{rig.ports[name]}", directory, *flags)
        rig.wait_for_route("/status")
    rig.wait_for_route("/readyz")


def say(rig, who, text, *, at):
    return rig.submit(f"chat/{who}-{text}", {"chat": who, "text": text}, at=at)


def answer_waiting_tasks(rig):
    found = {"new": [who for who in PEOPLE for at in CELLS if say(rig, who, "hello", at=at)["new"]]}
    for number, who in enumerate(PEOPLE):
        rig.post("ab"[number % 2], "/signal", {"task": f"chat/{who}-pay", "name": "go", "value": True})
    rig.post("b", "/signal", {"task": "parent/1", "name": "go", "value": True})
    return found | {"parent": rig.outcome("parent/1")["result"]}


def final_state(rig, *, last_message):
    found = {"histories": {who: rig.outcome(f"chat/{who}-{last_message}")["result"] for who in PEOPLE}}
    for name, cell in CELLS.items():
        tasks = (row["task"] for row in rig.get(name, "/tasks?limit=1000&state=done"))
        found[cell] = sorted(task for task in tasks if task.startswith(("chat/", "talk/")))
    found["reminders"] = sorted(row["payload"] for row in rig.get("a", "/schedules/created"))
    return found | {"ran": sorted(rig.trace())}


def continue_signed_cells(rig, tokens):
    found = answer_waiting_tasks(rig)
    for number, (user, token) in enumerate(tokens.items()):
        page = Page(rig, token=renewed(token, SECRET), kind="talk", chat="trip", at="ab"[number % 2])
        found[user] = [page.chats(), page.answer(True)]
    return found | final_state(rig, last_message="second")


def quotas(rig):
    limits = {cell: rig.get(name, "/quota")["limits"][0] for name, cell in CELLS.items()}
    return {cell: {key: limit[key] for key in ("declared", "units", "free")} for cell, limit in limits.items()}


@pytest.mark.slow
def test_both_cells_continue(tmp_path):
    with NatsCluster(tmp_path, jetstream=True) as nats, stored_cells(RELEASE_0_4, tmp_path) as rig:
        start_cells(rig, nats)
        found = answer_waiting_tasks(rig)
        for number, who in enumerate(PEOPLE):
            say(rig, who, "bye", at="ba"[number % 2])
        found |= final_state(rig, last_message="bye")
        assert found == json.loads((rig.fixtures / "expected.json").read_text())


@pytest.mark.slow
def test_signed_cells_continue_from_their_folders_and_from_backups(tmp_path):
    """One test, because two would compete for the ports."""
    expected = json.loads((RELEASE_0_5 / "cells" / "expected.json").read_text())
    for source in ("folders", "backups"):
        folder = tmp_path / source
        folder.mkdir()
        shutil.copy(RELEASE_0_4 / "cells" / "agent.py", folder / "fourth.py")
        (folder / "secret").touch(0o600)
        (folder / "secret").write_bytes(SECRET)
        with stored_cells(RELEASE_0_5, folder) as rig:
            rig.token = hmac.digest(SECRET, b"actonce http", "sha256").hex()
            flags = ["--secret-file=secret", "--preset=wan"]
            if source == "backups":
                flags.append("--new")
                for name in CELLS:
                    shutil.rmtree(folder / name)
                    rig.cli("journal", "import", f"{name}.actonce", f"--data={name}", "--agent=kit", f"--name={name}")
            (folder / "nats").rename(folder / "nats-0")
            with NatsCluster(folder, jetstream=True) as nats, rig.confirming_after_restore():
                start_cells(rig, nats, *flags)
                found = continue_signed_cells(rig, expected["tokens"])
                if source == "folders":
                    found["quotas"] = quotas(rig)
        assert found == expected[source], source
