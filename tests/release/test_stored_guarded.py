"""What a guarded, exact agent of release 0.6.0 stored goes on, and nothing runs again.

Its chats have open approvals, reminders, reasoning, a failed tool and a replaced turn. One was renamed, and one
deleted. Its tasks wait in an outage, with effects in doubt, after an accepted difference, and after changes to a step's
arguments. Replica a was closed, and b and c were killed.
"""

import json

import pytest
from tests.marks import require
from tests.release.page import Page, message, renewed, without_additions
from tests.release.rig import NAMES, RELEASE_0_6

pytestmark = pytest.mark.slow

FLAGS = ("--preset=wan", "--forget-after=2d")
"""Two days are the default, so only `retention="forever"` keeps the data."""
MADE = json.loads((RELEASE_0_6 / "made.json").read_text())
EXPECTED = json.loads((RELEASE_0_6 / "expected.json").read_text())
WAITING_FOR_GO = ("barred/1", "differs/1", "waived/1", "accepted/1", "changes/1")
DOUBTS = {"doubt/arrived": {"answer": "posted", "result": "by hand"}, "doubt/lost": {"answer": "resend"}}


@pytest.fixture
def fixtures():
    require("langgraph")
    return RELEASE_0_6


@pytest.fixture(autouse=True)
def shows_reminders(rig):
    """The changelog's step for a reminder that posts: without it, the chat withholds the text."""
    file = rig.folder / "agent.py"
    file.write_text(file.read_text().replace('"reminder", **KEPT', '"reminder", send_result="always", **KEPT'))


def expected(source):
    """The handler uses the receipt of a post that an operator confirms, so the operator must give it."""
    return EXPECTED[source] | {"doubt/arrived": ["receipt", "by hand"]}


def page_of(rig, chat, at="a"):
    return Page(rig, token=renewed(MADE["token"]), kind="reply", chat=chat, at=at)


def stored(rig, at="a"):
    """Return all that stays as it is until somebody acts."""
    far = [row for row in rig.get(at, "/schedules/created") if row["name"] == "far"]
    return {
        "list": sorted(page_of(rig, "", at).chats()),
        "chats": {chat: page_of(rig, chat, at).shown() for chat in MADE["stored"]["chats"]},
        "dead turns": [row["task"] for row in rig.get(at, "/dead?kind=reply")],
        "doubts": sorted(row["effect"] for row in rig.get(at, "/doubts")),
        "far reminder": [[row["next"], row["payload"], row["conversation"]] for row in far],
        "retired": rig.get(at, "/result/retired/1")["result"],
    }


def continue_work(rig):
    rig.wait_for_route("/readyz")
    for name in rig.processes:
        assert without_additions(stored(rig, name), MADE["stored"]) == MADE["stored"]

    stale = {"id": "deleted", "messages": [*MADE["stale tab"], message("m2", "still there?")]}
    found = {
        "stale tab": rig.call("a", "/ai-sdk/reply", stale, token=renewed(MADE["token"]))[0],
        "yes": page_of(rig, "lamp").answer(True, held=MADE["open tab"]),
        "no": page_of(rig, "desk").answer(False),
        "interrupted": page_of(rig, "sofa").say("m2", "rather a chair"),
        "continued": page_of(rig, "renamed").say("m3", "thanks"),
    }
    rig.cli("dead", "retry", "--kind=reply", f"--at=127.0.0.1:{rig.ports['a']}")
    rig.until("the retried turn", lambda: "model fail alone now" in rig.trace())

    for task, answer in DOUBTS.items():
        rig.post("a", f"/doubts/{task}/%231", answer)
    for task in WAITING_FOR_GO:
        rig.post("a", "/signal", {"task": task, "name": "go", "value": True})
    rig.post("a", "/signal", {"task": "quote/1", "name": "approval", "value": True})
    rig.until("a new question", lambda: "desk Pay 40 euros a month?" in rig.trace())
    for task in (*WAITING_FOR_GO, *DOUBTS, "outage/1", "lapsed/1"):
        outcome = rig.outcome(task)
        found[task] = outcome["result"] if outcome["ok"] else "failed"

    soon = page_of(rig, "soon")
    rig.until("the reminder", lambda: "Reminder: soon" in json.dumps(soon.messages()))
    rig.until("all work to end", lambda: not {"open", "running"} & {row["state"] for row in rig.get("a", "/tasks")})
    return found | {"list": sorted(soon.chats()), "ran": sorted(rig.trace())}


def test_the_folders_continue_as_a_mesh(rig):
    rig.unpack_data()
    for name in NAMES:
        rig.start(name, *FLAGS, join=NAMES)
    assert continue_work(rig) == expected("mesh")


def test_a_new_mesh_continues_from_the_export_and_keeps_it_when_a_later_task_expires(rig):
    rig.unpack_data()
    rig.cli("journal", "import", "export.actonce", "--data=imported", "--agent=kit", "--name=a")
    rig.start("a", *FLAGS, "--data=imported", "--new")
    with rig.confirming_after_restore():
        assert continue_work(rig) == expected("export")

    before = stored(rig)
    rig.stop("a")
    with open(rig.folder / "agent.py", "a") as file:
        file.write('agent.task("brief", retention="1s")(lambda ctx, _: "done")\n')
    rig.start("a", *FLAGS, "--data=imported", "--forget-after=10s")
    rig.wait_for_route("/readyz")
    rig.outcome(rig.submit("brief/1")["task"])
    rig.until("its expiry", lambda: rig.call("a", "/result/brief/1")[0] == 404)
    assert stored(rig) == before
