"""What release 0.9.0 stored opens whole, its open tasks end as they should, and nothing runs again.

The data has two meshes of three replicas, each with a backup. One has the recommended options. The other is a plain
`Agent("x")` that began with `--new`, so it has no voters. Replica a has left cleanly and lacks the last tasks, and b
and c were killed. `release-0.9.0/bot.py` has the handlers, of which each has left a task in a state of its own. Two
tasks began under older code: `refund/older` has waited through a deploy, and `invoice/1` was repaired by one.

For each agent, `expected.json` has the calls that `ran` and what was `stored` then, and what must follow `later`.
"""

import json
from collections import Counter
from functools import partial

import pytest
from tests.marks import others_soak, require
from tests.release.client_rig import AGENTS, ClientRig
from tests.release.rig import HOUR_S, NAMES, RELEASE_0_9, WAIT_S

from actonce import CallRefused, SyncClient

pytestmark = pytest.mark.slow

EXPECTED = json.loads((RELEASE_0_9 / "expected.json").read_text())
MADE_AT = 1_799_136_000
"""This is 08:00 UTC, so the whole test takes place on one day of the quota."""
DOUBLES = 600
"""So many tasks have finished that each replica has compacted its log, and has an archive."""
ENDED = ("done", "failed", "cancelled")
SLEEPERS = ("nap/", "report/", "chapter/", "trip/later")
WAITING_FOR_GO = (
    "cart/1",
    "fallback/1",
    "coupon/1",
    "invoice/1",
    "survey/1",
    "sync/1",
    "digest/1",
    "card/declared",
    "notify/1",
)
WIRE = "wire/1/wire#0"
MAIL = "notify/1/#1"
"""These two side effects were in doubt when the data was made."""


def pick(row, fields):
    return {field: row.get(field) for field in fields.split()}


def tasks(rig):
    return {row["task"]: row for row in rig.client.tasks(limit=1000) if row["kind"] != "double"}


def outcome(rig, row):
    """The names of the open states, and the words of a cancellation, may change."""
    if row["state"] == "done":
        return {"state": "done", "result": rig.client.result(row["task"], timeout_s=WAIT_S)}
    if row["state"] == "failed":
        return {"state": "failed", "error class": row["result"].partition(":")[0]}
    return {"state": row["state"] if row["state"] in ENDED else "unfinished"}


def stored_task(rig, row):
    task, waits = row["task"], row["waiting_for"]
    return {
        **outcome(rig, row),
        **pick(row, "submitted ended attributes conversation"),
        "payload": None if task.startswith("failure:") else rig.client.explain(task)["payload"],
        "waits": sorted(([wait["type"], wait["name"]] for wait in waits), key=str),
        "deadline": min((wait["until"] for wait in waits if wait["until"]), default=None),
    }


def memory(rig):
    stores = {
        "shared": {row["name"]: rig.client.recall(row["name"]) for row in rig.client.memory_names()},
        "ada's": (rig.client.conversation("notes", "ada") or {}).get("memory", {}),
    }
    return {
        f"{owner} {name}": pick(row, "shape value conflicts")
        for owner, rows in stores.items()
        for name, row in rows.items()
    }


def lists(rig, token):
    client = rig.client
    with SyncClient(rig.at, token=token) as holder:
        doubles = {row["task"]: row["result"] for row in holder.tasks(kind="double", state="done", limit=1000)}
    turns = "conversation open_turns current_turn last_turn"
    exports = {kind: client.export_conversation(kind, "ada") or {"tasks": []} for kind in ("notes", "reply")}
    return {
        "right doubles": sum(doubles.get(f"double/{number}") == 2 * number for number in range(DOUBLES)),
        "dead letters": sorted(row["task"] for row in client.dead_letters()),
        "where total=30": [row["task"] for row in client.tasks(where={"total": 30})],
        "conversations": [pick(row, turns) for row in client.conversations()],
        "exported turns": {kind: [row["task"] for row in export["tasks"]] for kind, export in exports.items()},
    }


def read(rig, token):
    """All that users can read, and that stays as it is until somebody acts. It leaves out Actonce's own sentences."""
    return {
        "tasks": {task: stored_task(rig, row) for task, row in tasks(rig).items() if task != "killed/1"},
        "lists": lists(rig, token),
        # 0.9.0 lists the declined charges as "skipped", which a later release may correct.
        "side effects": {
            row["effect"]: pick(row, "body" if row["effect"].startswith("card/") else "state body receipt")
            for row in rig.ask("posts", "--limit=1000")
        },
        "doubts": {row["effect"]: pick(row, "task settled body") for row in rig.all_doubts()},
        "memory": memory(rig),
        "schedules": {
            row["name"]: pick(row, "conversation kind payload missed overlap paused next")
            for row in rig.client.schedules()
        },
        "tokens": {row["id"]: pick(row, "name scopes state expires") for row in rig.ask("token", "list")},
        "quotas": {row["limit"]: pick(row, "units spent") for row in rig.ask("quota")["limits"]},
    }


def differences(expected, found):
    """A later release may show more rows."""
    return [
        f"{part}: {name} should be {json.dumps(value)}, but is {json.dumps(found[part].get(name))}"
        for part, rows in expected.items()
        for name, value in rows.items()
        if found[part].get(name) != value
    ]


def assert_opens_whole(rig, stored, token):
    """The replicas may still be catching up with each other at the first look."""
    for _ in range(3):
        if not (lacking := differences(stored, read(rig, token))):
            break
        rig.linger()
    assert lacking == []


def ask_again(client):
    """Repeat requests whose keys are stored, make a new one, and return the answers."""

    def add(euros, key):
        try:
            return client.call("cart/1", "add", euros, key=key, timeout_s=WAIT_S)
        except CallRefused as refusal:
            return f"refused: {refusal}"

    return {
        "an answered call again": add(30, "tea"),
        "a refused call again": add(99, "piano"),
        "a new call": add(15, "jam"),
        "a known key is new": client.submit("double", 7, key=7).new,
        "errors": [],  # any other error fails the test where it is raised
    }


def answer_as_users(client, agent):
    for key in ("yes", "no", "older", "fresh"):
        client.signal(f"refund/{key}", "approval", key != "no")
    client.signal("rounds/1", "next:2", "now")
    client.signal("rounds/1", "next:3", "now")
    client.signal("dun/1", "paid", "bob")
    client.signal("reply/2", "approval", True)
    for task in WAITING_FOR_GO:
        client.signal(task, "go", None)
    if agent == "plain":
        client.signal("card/undeclared", "go", None)
    for kind, key, text in (("notes", "yes", "yes"), ("notes", "bread", "bread"), ("reply", "3", "Thanks.")):
        client.submit(kind, {"chat": "ada", "text": text}, key=key, attributes={"customer": "acme"})


def answer_as_an_operator(rig, agent):
    rig.client.handle("trip/1").retry()
    rig.ask("doubts", "resolve", WIRE, "--resend")
    if agent == "plain":
        rig.client.handle("wire/1").retry()
    else:
        rig.ask("doubts", "resolve", MAIL, "--posted", '--result="told by the operator"')


def wait_for_the_ends(rig, *, is_restored, asleep=()):
    """After a restore, an operator must confirm the next side effect of each task."""

    def has_ended(task):
        if rig.client.status(task) in ENDED:
            return True
        for row in rig.ask("doubts", "list") if is_restored else ():
            if row["settled"] is None and row["effect"] not in (WIRE, MAIL):
                rig.ask("doubts", "resolve", row["effect"], "--resend")
        return False

    def unfinished():
        return [task for task, row in tasks(rig).items() if row["state"] not in ENDED and not task.startswith(asleep)]

    while awaited := unfinished():
        for task in awaited:
            rig.until(f"the end of {task}", partial(has_ended, task))


def go_on(rig, agent, *, is_restored):
    """Answer the open tasks. Then restart three hours later, so that the sleeps end and a reminder is due."""
    told = ask_again(rig.client)
    answer_as_users(rig.client, agent)
    answer_as_an_operator(rig, agent)
    wait_for_the_ends(rig, is_restored=is_restored, asleep=SLEEPERS)
    if agent == "plain":
        rig.ask("doubts", "resolve", MAIL, "--resend")
        wait_for_the_ends(rig, is_restored=is_restored, asleep=SLEEPERS)
    told["woken early"] = [call for call in rig.calls() if call.startswith(("wake", "hotel in Oslo", "post Stand-up"))]

    rig.stop_all()
    rig.set_clock(MADE_AT + 4 * HOUR_S)
    rig.start_ready(rig.names)
    rig.until("the reminder", lambda: rig.client.tasks(kind="remind"))
    wait_for_the_ends(rig, is_restored=is_restored)
    rig.linger()
    outcomes = {
        task: outcome(rig, row) for task, row in tasks(rig).items() if row["kind"] != "remind" and "resend:" not in task
    }
    return {"told": told, "outcomes": outcomes, "memory at the end": memory(rig)}


@pytest.mark.promise("Stored data stays readable")
@pytest.mark.parametrize("source", others_soak(["mesh", "backup"], but=["mesh"]))
@pytest.mark.parametrize("agent", others_soak(AGENTS, but=["recommended"]))
def test_all_is_there_and_each_task_ends_as_it_should(agent, source, tmp_path):
    require("openai")
    stored, later = dict(EXPECTED[agent]["stored"]), dict(EXPECTED[agent]["later"])
    due = Counter(later.pop("calls"))
    is_restored = source == "backup"
    with ClientRig(file="bot.py", agent=agent, folder=tmp_path, names=["a"] if is_restored else NAMES) as rig:
        rig.variables["KIT_WHEN"] = "now"
        rig.set_clock(MADE_AT + HOUR_S)
        rig.unpack_data()
        if is_restored:
            rig.ask("journal", "import", f"{agent}/backup.actonce", "--data=a", "--agent=x", "--name=a")
            rig.start_ready(rig.names, "--new")
            del stored["quotas"]  # a restored mesh gets its budget only on the next day
        else:
            for name in NAMES:
                (tmp_path / agent / name).rename(tmp_path / name)
            rig.start_ready(rig.names)
        assert_opens_whole(rig, stored, EXPECTED[agent]["token"])
        found = go_on(rig, agent, is_restored=is_restored)
        assert Counter(rig.calls()) == due
        assert differences(later, found) == []
