"""What a guarded, exact, pausing agent of release 0.7.0 stored goes on, and nothing runs again.

The data has a seal that leaves a proposal out, an unpublished proposal, paused doubts, recorded reads, a clash, a
user's daily count, and turns of `actonce.loop`. Replica a was closed. Replica b was killed early, and has only the seal
and the proposals. The witness c was killed last.
"""

import json
from concurrent.futures import ThreadPoolExecutor
from urllib.parse import quote

import pytest
from tests.marks import require
from tests.release.page import Page, message, without_additions
from tests.release.program import CURRENT
from tests.release.rig import HOUR_S, NAMES, RELEASE_0_7

pytestmark = pytest.mark.slow

FLAGS = ("--preset=wan", "--forget-after=2d")
MADE = json.loads((RELEASE_0_7 / "made.json").read_text())
EXPECTED = json.loads((RELEASE_0_7 / "expected.json").read_text())
MEMORY = ("euros", "log", "inbox", "notes", "terms", "coupons")
WAITING_FOR_GO = ("pay/declined", "pay/paid", "pay/resolved", "pay/arrived", "pay/lost", "sealed/1", "digest/1")


@pytest.fixture
def fixtures():
    require("openai")
    return RELEASE_0_7


@pytest.fixture(autouse=True)
def lookup_by_key(rig):
    """The frozen lookup finds any key, so it would fail its control. Let it find only the key that was sent."""
    program = rig.folder / "agent.py"
    source = program.read_text()
    receipt = EXPECTED["mesh"]["looked-up/1"]
    program.write_text(
        source.replace('return f"found {key}"', f'return f"found {{key}}" == {receipt!r} and {receipt!r}')
    )


def page_of(rig, at, chat, user="ada"):
    token = rig.post(at, "/user-tokens", {"kind": "reply", "user": user})["token"]
    return Page(rig, token=token, kind="reply", chat=chat, at=at)


def memory(rig, at):
    values = {name: (rig.get(at, f"/memory/{name}") or {}).get("value") for name in MEMORY}
    clashes = [sorted(side["value"] for side in row["values"]) for row in rig.get(at, "/report")["memory"]]
    return values | {"clashes": clashes}


def stored(rig, at):
    """Return all that stays as it is until somebody acts."""
    doubts = [row for row in rig.get(at, "/doubts") if row["effect"].startswith("pay/")]
    return {
        "memory": memory(rig, at),
        "doubts": sorted([row["effect"], "no answer from the bank" in str(row)] for row in doubts),
        "chats": {chat: page_of(rig, at, chat).shown() for chat in MADE["stored"]["chats"]},
    }


def continue_work(rig, at, *, drawing_users=()):
    rig.wait_for_route("/readyz")
    assert without_additions(stored(rig, at), MADE["stored"]) == MADE["stored"]

    found = {"yes": page_of(rig, at, "yes").answer(True), "no": page_of(rig, at, "no").answer(False)}
    for chat in ("stopped", "ended"):
        found[chat] = page_of(rig, at, chat).send([message("thanks", "thanks")])
    for user in drawing_users:
        found[f"draws of {user}"] = page_of(rig, at, "more", user).send([message("draw draw", "draw draw")])

    rig.cli("resume", "--kind=proposed", f"--at={rig.address(at)}")
    rig.post(at, "/doubts/pay/arrived/charge%230", {"answer": "posted", "result": "told now"})
    rig.post(at, "/doubts/pay/lost/charge%230", {"answer": "resend"})
    for task in WAITING_FOR_GO:
        rig.post(at, "/signal", {"task": task, "name": "go", "value": True})
    for task in (*WAITING_FOR_GO, "proposed/1", "looked-up/1", "resent/1"):
        outcome = rig.outcome(task)
        found[task] = outcome["result"] if outcome["ok"] else "failed"

    rig.outcome(rig.submit("fee/settled", ["The fee is 60 euros\n", ""], at=at)["task"])
    rig.until("all work to end", lambda: not {"open", "running"} & {row["state"] for row in rig.get(at, "/tasks")})
    return found | {"memory": memory(rig, at), "ran": sorted(rig.trace())}


@pytest.mark.promise("Stored data stays readable")
@pytest.mark.parametrize(("source", "replicas"), [("mesh", "ab"), ("witness", "b")])
def test_the_folders_continue_with_their_witness_on_the_same_day(rig, source, replicas):
    rig.unpack_data()
    rig.set_clock(MADE["at"] + HOUR_S)
    for name in replicas:
        rig.start(name, *FLAGS, join=NAMES)
    witness = [*CURRENT.command, "witness", "kit", "--name=c", "--data=c", "--preset=wan", "--advertise="]
    addresses = [f"--listen={rig.address('c')}", f"--join={rig.address('a')},{rig.address('b')}"]
    rig.spawn("c", [*witness, *addresses], CURRENT.environment(**rig.variables))
    assert continue_work(rig, replicas[0], drawing_users=("ada", "bob")) == EXPECTED[source]


def test_a_new_mesh_continues_from_the_export_a_year_later(rig):
    def resend_until_done():
        """Settle the next action of each open task, which is in doubt because it may have followed the export."""
        for row in rig.get("a", "/doubts") or ():
            if row["effect"].startswith(("reply/", "sealed/")):
                rig.call("a", f"/doubts/{quote(row['effect'])}", {"answer": "resend"})
        return work.done()

    rig.unpack_data()
    rig.set_clock(MADE["at"] + 365 * 24 * HOUR_S)
    rig.cli("journal", "import", "export.actonce", "--data=imported", "--agent=kit", "--name=a")
    rig.start("a", *FLAGS, "--data=imported", "--new")
    with ThreadPoolExecutor() as pool:
        work = pool.submit(continue_work, rig, "a")
        rig.until("the work", resend_until_done)
    assert work.result() == EXPECTED["export"]
