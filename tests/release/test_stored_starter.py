"""The project that `actonce init --web` of release 0.5.0 wrote still works, unedited, and continues its stored chats.

Its replica was killed. A guest has a placed order, two open ones, and a reminder that fell due in the meantime.
"""

import json
import shutil
import subprocess
import sys

import pytest
from tests.marks import require
from tests.release.page import Page, without_additions
from tests.release.program import CURRENT
from tests.release.rig import RELEASE_0_5, WAIT_S, Rig

pytestmark = pytest.mark.slow

COOKIE = f"guest={'7' * 64}"
CHATS = ("breakfast", "lunch", "dinner", "later")
REMINDER = "Reminder: stretch"


class ProjectRig(Rig):
    """The bot is replica a, and its backend is b."""

    target = "app.bot:agent"

    def copy_program(self):
        shutil.copytree(self.fixtures / "project", self.folder, dirs_exist_ok=True)

    def start_backend(self):
        command = [sys.executable, "-m", "uvicorn", "app.backend:app", f"--port={self.ports['b']}"]
        self.spawn("b", command, CURRENT.environment(ACTONCE_AT=f"127.0.0.1:{self.ports['a']}"))


@pytest.fixture
def rig(tmp_path, monkeypatch):
    require("openai")
    for variable in ("OPENAI_API_KEY", "OPENAI_BASE_URL"):  # without them, its stand-in answers
        monkeypatch.delenv(variable, raising=False)
    with ProjectRig(fixtures=RELEASE_0_5 / "starter", folder=tmp_path) as rig:
        yield rig


def test_the_projects_own_tests_pass(rig):
    command = [sys.executable, "-m", "pytest", "-q", "tests"]
    environment = CURRENT.environment(PYTEST_DISABLE_PLUGIN_AUTOLOAD="1", PYTEST_ADDOPTS="")
    done = subprocess.run(command, cwd=rig.folder, env=environment, capture_output=True, text=True, timeout=WAIT_S)
    assert (done.returncode, "3 passed" in done.stdout) == (0, True), done.stdout + done.stderr


def test_a_guest_finds_the_stored_chats_and_each_order_is_placed_once(rig):
    rig.unpack_data()
    rig.start("a", "--preset=wan", ORDERS_FILE="orders.jsonl")
    rig.start_backend()
    rig.until("the bot and its backend", lambda: rig.get("a", "/readyz") and rig.get("b", "/api/health"))
    with rig.request("b", "POST", "/api/token", headers={"Cookie": COOKIE}) as response:
        token = json.load(response)["token"]
    breakfast, lunch, dinner, later = (Page(rig, token=token, kind="reply", chat=chat) for chat in CHATS)

    found = {"shown": [page.shown() for page in (breakfast, lunch, dinner)], "list": sorted(lunch.chats())}
    answers = lunch.answer(True), dinner.answer(False), breakfast.say("m9", "Thanks")
    found["answers"] = [answer.partition("\n")[0] for answer in answers]
    found["reminders"] = rig.until("the reminder", lambda: json.dumps(later.messages()).count(REMINDER))
    found["orders"] = [json.loads(line)["body"] for line in (rig.folder / "orders.jsonl").read_text().splitlines()]

    expected = json.loads((rig.fixtures / "expected.json").read_text())["starter"]
    assert without_additions(found, expected) == expected
