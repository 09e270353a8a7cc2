"""What release 0.8.0 stored about unfinished actions goes on, and nothing runs again.

The data has buffers in a step's changes, parallel effects of all three adapters, waiting failure hooks, settled doubts
with late receipts, and turns of `actonce.loop` with a model of PydanticAI. On Telegram it has open buttons, a reminder
and a sender's daily count. Replica a has made it, b and c are witnesses, and all were killed.
"""

import json
from concurrent.futures import ThreadPoolExecutor
from urllib.parse import quote

import pytest
from tests.marks import require
from tests.release.page import Page, message, without_additions
from tests.release.program import CURRENT
from tests.release.rig import HOUR_S, NAMES, RELEASE_0_8

pytestmark = pytest.mark.slow

MADE = json.loads((RELEASE_0_8 / "made.json").read_text())
EXPECTED = json.loads((RELEASE_0_8 / "expected.json").read_text())
WAITING_FOR_GO = ("buffer/1", "settled/posted", "settled/skipped")
ADAPTERS = ("graph/1", "pydantic/1", "openai/1")
ASKED_USER, REMINDED_USER, DRAWING_USER = "7", "8", "9"
RESUMED_PAYMENT = "fresh pays cy now"
"""The last payment of a run with a fresh id. That run may stop or resume, but must not start over."""


@pytest.fixture
def fixtures():
    for library in ("agents", "langgraph", "pydantic_ai"):
        require(library)
    return RELEASE_0_8


@pytest.fixture
def telegram(rig):
    server = require("tests.runtime.channels.services.telegram").Server()
    server.token = "1:kit"
    rig.variables["KIT_TELEGRAM"] = server.url
    yield server
    rig.kill()
    server.close()


def texts_to(rig, telegram, user):
    """Wait for a message to this user, and return all that they have got."""
    return rig.until(f"a message to {user}", lambda: [post.text for post in telegram.posts if post.chat == user])


def approve_the_stored_question(telegram):
    question = MADE["question"]
    [[approve, _]] = question["reply_markup"]["inline_keyboard"]
    user = int(ASKED_USER)
    asked = {"message_id": question["message_id"], "chat": {"id": user, "type": "private"}}
    click = {"id": "1", "from": {"id": user}, "message": asked, "data": approve["callback_data"]}
    telegram.call(telegram.update(callback_query=click))


def result_of(rig, task):
    outcome = rig.until(f"the outcome of {task}", lambda: rig.get("a", f"/result/{task}"))
    return outcome["result"] if outcome["ok"] else "failed"


def hook_of(rig, task):
    return next(row["task"] for row in rig.get("a", "/tasks?limit=1000") if task in row["task"] and row["task"] != task)


def unfinished(rig):
    return [row["task"] for row in rig.get("a", "/tasks?limit=1000") if row["state"] in ("open", "running")]


def coupons(rig):
    return rig.get("a", "/memory/coupons")["value"]


def continue_work(rig, telegram, *, is_same_day):
    rig.wait_for_route("/readyz")
    token = rig.post("a", "/user-tokens", {"kind": "reply", "user": "ada"})["token"]
    pages = {chat: Page(rig, token=token, kind="reply", chat=chat) for chat in MADE["stored"]["chats"]}
    chats = {chat: page.shown() for chat, page in pages.items()}
    stored = {"chats": chats, "resultless": result_of(rig, "resultless/1"), "coupons": coupons(rig)}
    assert without_additions(stored, MADE["stored"]) == MADE["stored"]

    found = {"yes": pages["yes"].answer(True), "no": pages["no"].answer(False)}
    found["long"] = pages["long"].send([message("thanks", "thanks")])
    approve_the_stored_question(telegram)
    found["clicked"] = texts_to(rig, telegram, ASKED_USER)
    found["reminded"] = texts_to(rig, telegram, REMINDED_USER)
    if is_same_day:  # the sender's count still holds, and the booking may still arrive
        telegram.say(DRAWING_USER, "draw draw", user=DRAWING_USER)
        found["draws"] = texts_to(rig, telegram, DRAWING_USER)
        found["the hook waits"] = not any(line.startswith("hook of never") for line in rig.trace())
        rig.post("a", "/doubts/trip/never/book%230", {"answer": "posted"})

    rig.post("a", "/doubts/resultless/1/charge%230", {"answer": "posted", "result": "told now"})
    rig.post("a", "/retry/resultless/1", {})
    hooks = {f"hook of {name}": hook_of(rig, f"trip/{name}") for name in ("early", "never")}
    for task in (*WAITING_FOR_GO, *hooks.values()):
        rig.post("a", "/signal", {"task": task, "name": "go", "value": True})
    found |= {task: result_of(rig, task) for task in (*WAITING_FOR_GO, *ADAPTERS, "resultless/1")}
    found |= {name: result_of(rig, task) for name, task in hooks.items()}

    result_of(rig, "fresh/1")
    rig.until("all work but the bot's poll to end", lambda: len(unfinished(rig)) == 1)
    return found | {"coupons": coupons(rig), "ran": sorted(line for line in rig.trace() if line != RESUMED_PAYMENT)}


@pytest.mark.promise("Stored data stays readable")
def test_the_folder_continues_with_its_witnesses_on_the_same_day(rig, telegram):
    rig.unpack_data()
    rig.set_clock(MADE["at"] + HOUR_S)
    rig.start("a", "--preset=wan", "--forget-after=2d", join=NAMES)
    for name in "bc":
        witness = [*CURRENT.command, "witness", "kit", f"--name={name}", f"--data={name}", "--preset=wan"]
        addresses = ["--advertise=", f"--listen={rig.address(name)}", f"--join={','.join(map(rig.address, NAMES))}"]
        rig.spawn(name, [*witness, *addresses], CURRENT.environment(**rig.variables))
    assert continue_work(rig, telegram, is_same_day=True) == EXPECTED["mesh"]


def test_a_new_mesh_continues_from_the_export_a_year_later(rig, telegram):
    def resend_until_done():
        """Settle the next action of each open task, which is in doubt because it may have followed the export."""
        for row in rig.get("a", "/doubts") or ():
            was_in_doubt_before = row["effect"].startswith(("trip/", "settled/", "resultless/"))
            is_resent_without_operator = row["sink"] == "telegram"
            if not was_in_doubt_before and not is_resent_without_operator:
                rig.call("a", f"/doubts/{quote(row['effect'])}", {"answer": "resend"})
        return work.done()

    rig.unpack_data()
    rig.set_clock(MADE["at"] + 365 * 24 * HOUR_S)
    rig.cli("journal", "import", "export.actonce", "--data=imported", "--agent=kit", "--name=a")
    rig.start("a", "--preset=wan", "--forget-after=2d", "--data=imported", "--new")
    with ThreadPoolExecutor() as pool:
        work = pool.submit(continue_work, rig, telegram, is_same_day=False)
        rig.until("the work", resend_until_done)
    # The turn was open at the export, so its reply may have been sent since. The reminder's task is new.
    [reply] = EXPECTED["export"]["clicked"]
    assert work.result() == EXPECTED["export"] | {"clicked": [f"(This may be a repeat.)\n\n{reply}"]}
