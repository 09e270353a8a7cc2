"""The projects that `actonce init --web` of each release wrote continue their stored chats.

Their replicas were killed. A guest has a placed order, two open ones, and a reminder that fell due in the meantime. The
project of 0.6.0 adds three guarded replicas, a shop, a backup, and a renamed and a deleted chat. That of 0.7.0
has a stopped turn, and is restored by the commands of its `restore.sh`. Later projects store the same.
"""

import json
import re
import shlex
import shutil
import subprocess
import sys

import pytest
from tests.marks import others_soak, require
from tests.release.page import Page, without_additions
from tests.release.program import CURRENT
from tests.release.rig import HOUR_S, NAMES, RELEASE_0_5, RELEASE_0_6, RELEASE_0_7, WAIT_S, Rig
from tests.release.upgrades import ask_for_queued

from actonce.lab.processes import free_port

pytestmark = pytest.mark.slow

COOKIE = f"guest={'7' * 64}"
CHATS = ("breakfast", "lunch", "dinner", "later")
REMINDER = "Reminder: stretch"


class ProjectRig(Rig):
    target = "app.bot:agent"

    def copy_program(self):
        shutil.copytree(self.fixtures / "project", self.folder, dirs_exist_ok=True)

    def serve(self, name, package="app."):
        self.ports[name] = free_port()
        command = [sys.executable, "-m", "uvicorn", f"{package}{name}:app", f"--port={self.ports[name]}"]
        self.spawn(name, command, CURRENT.environment(**self.variables))

    def run_module(self, *arguments, stdin=b""):
        command = [sys.executable, "-m", *arguments]
        env = CURRENT.environment(**self.variables)
        done = subprocess.run(command, cwd=self.folder, env=env, input=stdin, capture_output=True, timeout=WAIT_S)
        assert done.returncode == 0, (done.stdout + done.stderr).decode(errors="replace")
        return done.stdout

    def log_in(self):
        """Wait until every process is ready, and return the guest's token."""
        paths = {"shop": "/health", "backend": "/api/health"}
        self.until("all parts", lambda: all(self.get(name, paths.get(name, "/readyz")) for name in self.processes))
        with self.request("backend", "POST", "/api/token", headers={"Cookie": COOKIE}) as response:
            return json.load(response)["token"]


@pytest.fixture
def rig(release, tmp_path, monkeypatch):
    require("openai")
    for variable in ("OPENAI_API_KEY", "OPENAI_BASE_URL"):  # without them, its stand-in answers
        monkeypatch.delenv(variable, raising=False)
    for variable in ("SHOP_URL", "SHOP_DATABASE", "VOLUMES"):  # they would name a real project's data
        monkeypatch.delenv(variable, raising=False)
    with ProjectRig(fixtures=release / "starter", folder=tmp_path) as rig:
        yield rig


@pytest.mark.parametrize("release", [RELEASE_0_6, RELEASE_0_7], ids=["0.6.0", "0.7.0"])
def test_an_upgrade_gives_the_project_a_new_wheel(rig):
    rig.cli("init", "--upgrade")
    [wheel] = set(re.findall(r"vendor/\S+\.whl", (rig.folder / "pyproject.toml").read_text()))
    assert (rig.folder / wheel).exists()


@pytest.mark.parametrize("release", [RELEASE_0_5], ids=["0.5.0"])
def test_a_guest_finds_the_stored_chats_and_each_order_is_placed_once(rig):
    rig.unpack_data()
    rig.start("a", "--preset=wan", ORDERS_FILE="orders.jsonl")
    rig.variables["ACTONCE_AT"] = rig.address("a")
    rig.serve("backend")
    token = rig.log_in()
    breakfast, lunch, dinner, later = (Page(rig, token=token, kind="reply", chat=chat) for chat in CHATS)

    found = {"shown": [page.shown() for page in (breakfast, lunch, dinner)], "list": sorted(lunch.chats())}
    answers = lunch.answer(True), dinner.answer(False), breakfast.say("m9", "Thanks")
    found["answers"] = [answer.partition("\n")[0] for answer in answers]
    found["reminders"] = rig.until("the reminder", lambda: json.dumps(later.messages()).count(REMINDER))
    found["orders"] = [json.loads(line)["body"] for line in (rig.folder / "orders.jsonl").read_text().splitlines()]

    expected = json.loads((rig.fixtures / "expected.json").read_text())["starter"]
    assert without_additions(found, expected) == expected


def cures_in(output):
    """Return the commands that a restore has printed, which run what it has held back."""
    return [shlex.split(cure) for cure in re.findall(r"^  actonce (.*)", output.decode(), re.MULTILINE)]


def start_three_replicas(rig):
    """Start the backend and the replicas, and return the guest's token."""
    rig.serve("backend")
    flags = ("--preset=wan", "--bootstrap-expect=3", "--forget-after=2d")
    for name in NAMES:
        rig.start(name, f"--data=actonce-data/{name}", *flags, join=NAMES, SHOP_URL=f"http://{rig.address('shop')}")
    rig.until("three voters", lambda: all(len((rig.get(at, "/roster") or {}).get("voters", ())) == 3 for at in NAMES))
    return rig.log_in()


@pytest.mark.parametrize("source", others_soak(["data", "backup"], but=["backup"]))
@pytest.mark.parametrize("release", [RELEASE_0_6], ids=["0.6.0"])
def test_three_replicas_continue_the_chats_and_the_shop_gets_each_order_once(rig, source):
    def reminders():
        return json.dumps(pages["later"].messages()).count(REMINDER)

    expected = json.loads((rig.fixtures / "expected.json").read_text())
    rig.variables |= {"ACTONCE_AT": ",".join(map(rig.address, NAMES)), "DAILY_MODEL_CALLS": "1000"}
    cures = []
    if source == "data":
        rig.unpack_data()
    else:
        ask_for_queued(rig.folder / "app/backups.py")
        output = rig.run_module("app.backups", "restore", stdin=(rig.fixtures / "backup.tar.gz").read_bytes())
        cures = cures_in(output)
        rig.variables["RESTORED_AT"] = "1"
    rig.serve("shop")
    token = start_three_replicas(rig)
    pages = {chat: Page(rig, token=token, kind="reply", chat=chat, at="b") for chat in (*CHATS, "deleted")}
    stored = {"list": sorted(pages["lunch"].chats()), "chats": {chat: page.shown() for chat, page in pages.items()}}
    assert without_additions(stored, expected["stored"]) == expected["stored"]

    answers = pages["lunch"].answer(True), pages["dinner"].answer(False), pages["breakfast"].say("m9", "Thanks")
    found = {"answers": [answer.partition("\n")[0] for answer in answers], "cures": [cure[:2] for cure in cures]}
    for cure in cures:
        found["reminders while held back"] = reminders()
        rig.cli(*cure, f"--at={rig.address('a')}")
    rig.until("the reminder", reminders)
    rig.run_module("app.backups", "check", stdin=rig.run_module("app.backups", "save"))
    found["orders"] = [json.loads(line) for line in rig.run_module("app.shop").splitlines()]
    found["posts to the shop"] = len(re.findall(r"POST /orders.* 20[01]", (rig.folder / "shop.log").read_text()))
    assert found | {"reminders": reminders()} == expected[source]


@pytest.mark.parametrize("source", ["data", "backup"])
@pytest.mark.parametrize("release", [RELEASE_0_7], ids=["0.7.0"])
def test_the_turns_of_the_agent_loop_continue_and_the_shop_gets_each_order_once(rig, source):
    def reminders():
        return json.dumps(pages["later"].messages()).count(REMINDER)

    expected = json.loads((rig.fixtures / "expected.json").read_text())
    rig.set_clock(expected["at"] + HOUR_S)
    rig.variables["ACTONCE_AT"] = ",".join(map(rig.address, NAMES))
    rig.unpack_data(source)
    cures = []
    if source == "backup":
        rig.run_module("shop", "restore", stdin=(rig.folder / "backup/shop.db").read_bytes())
        command = ("journal", "import", "-", "--data=actonce-data/a", "--name=a", "--hold-back=app.bot:agent")
        cures = cures_in(rig.run_module("actonce", *command, stdin=(rig.folder / "backup/chats.actonce").read_bytes()))
        rig.variables["RESTORED_AT"] = "1"
    rig.serve("shop", package="")
    token = start_three_replicas(rig)
    pages = {chat: Page(rig, token=token, kind="reply", chat=chat, at="b") for chat in (*CHATS, "stopped")}
    stored = {"list": sorted(pages["lunch"].chats()), "chats": {chat: page.shown() for chat, page in pages.items()}}
    assert without_additions(stored, expected["stored"]) == expected["stored"]

    answers = [pages["lunch"].answer(True), pages["dinner"].answer(False)]
    answers += [pages["breakfast"].say("m9", "Thanks"), pages["stopped"].say("m9", "Sorry")]
    found = {"answers": [answer.partition("\n")[0] for answer in answers], "cures": [cure[:2] for cure in cures]}
    for cure in cures:
        found["reminders while held back"] = reminders()
        rig.cli(*cure)
    rig.until("the reminder", reminders)
    backup = ("journal", "backup", "-", "--data=actonce-data/a", f"--if-ready={rig.address('a')}")
    found["backs up"] = bool(rig.run_module("actonce", *backup))
    found["orders"] = [json.loads(line) for line in rig.run_module("shop").splitlines()]
    found["posts to the shop"] = len(re.findall(r"POST /orders.* 20[01]", (rig.folder / "shop.log").read_text()))
    assert found | {"reminders": reminders()} == expected[source]
