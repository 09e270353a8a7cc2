"""The project's backup.sh and restore.sh, with the commands of its compose.yaml as real processes."""

import base64
import gzip
import json
import os
import re
import shlex

import pytest
from tests.marks import require

from .hosts import Guest, new_host

pytestmark = pytest.mark.slow

PHOTO = f"data:image/jpeg;base64,{base64.b64encode(os.urandom(300_000)).decode()}"
CHATS = ("photo", "coffee", "reminded", "asking", "overdue", "tomorrow")


def resume(host):
    for kind in ("reply", "reminder"):
        host.actonce("resume", f"--kind={kind}")


def cures(output):
    return [shlex.split(words) for words in re.findall(r"docker compose exec a actonce (.*)", output)]


def damaged(backup):
    """A download that lacks its last bytes, and a whole archive whose journal is not."""
    plain = gzip.decompress(backup)
    middle = len(plain) // 2
    return {"cut": backup[:-4], "altered": gzip.compress(plain[:middle] + b"altered!" + plain[middle + 8 :])}


def test_chats_and_orders_return_on_a_new_host_and_nothing_runs_twice(tmp_path):
    require("openai")
    with new_host(tmp_path / "old", "a") as host:
        guest = Guest(host)
        assert "No replica is ready" in host.script("backup.sh").stdout
        host.succeeds("deploy.sh")
        guest.say("photo", "What is this?", {"type": "file", "mediaType": "image/jpeg", "url": PHOTO})
        guest.say("coffee", "Buy a coffee")
        guest.buy("coffee")
        guest.say("reminded", "Remind me in 1 second to stretch")
        host.until("the reminder", lambda: "Reminder: stretch" in guest.text("reminded"))
        guest.say("asking", "Buy a sandwich")
        guest.say("approved", "Buy a tea")
        guest.say("tomorrow", "Remind me in 24 hours to call")

        # A reminder and an approved order are in the backup, and both run after it.
        host.actonce("pause", "--kind=reminder")
        guest.say("overdue", "Remind me in 1 second to drink")
        host.actonce("pause", "--kind=reply")
        host.until("the pause", lambda: "unloaded it" in host.actonce("explain", guest.asking_task("approved")))
        guest.approve("approved")
        before = {chat: guest.messages(chat) for chat in CHATS}
        file = tmp_path / "old" / host.succeeds("backup.sh").strip()
        assert [one.name for one in file.parent.iterdir()] == [file.name]
        assert file.stat().st_mode & 0o077 == 0
        assert "never overwrites" in host.script("backup.sh", str(file)).stdout
        resume(host)
        host.until("the tea", lambda: host.items() == ["coffee", "tea"])
        host.until("the reminder", lambda: "Reminder: drink" in guest.text("overdue"))

    with new_host(tmp_path / "new", "b") as host:
        guest = Guest(host)
        output = host.succeeds("restore.sh", os.path.relpath(file, tmp_path / "new"))
        assert PHOTO in guest.text("photo")
        assert {chat: guest.messages(chat) for chat in CHATS} == before
        host.until("three voters", lambda: json.loads(host.actonce("roster", "--json"))["in_reach"] == 3)

        resume(host)
        guest.buy("asking")
        guest.say("later", "Remind me in 1 second to sleep")
        host.until("a new reminder", lambda: "Reminder: sleep" in guest.text("later"))
        assert host.items() == ["coffee", "sandwich"]
        assert "Reminder: drink" not in guest.text("overdue")
        schedules = json.loads(host.actonce("schedules", "list", "--json"))
        assert {one["payload"]: one["paused"] for one in schedules} == {"drink": True, "call": False}

        for cure in cures(output):
            host.actonce(*cure)
        host.until("the tea", lambda: host.items() == ["coffee", "sandwich", "tea"])
        host.until("the reminder", lambda: "Reminder: drink" in guest.text("overdue"))

        for name, content in damaged(file.read_bytes()).items():
            (tmp_path / name).write_bytes(content)
            assert "so nothing was restored" in host.script("restore.sh", "--discard", str(tmp_path / name)).stdout
        assert "There is no file" in host.script("restore.sh", "--discard", "mistyped.tar.gz").stdout
        assert "use --replace" in host.script("restore.sh", str(file)).stdout
        assert "Reminder: sleep" in guest.text("later")
        output = host.succeeds("restore.sh", "--replace", str(file))
        assert (host.project / re.search(r"were here are in (.*)\.", output)[1]).exists()
        assert guest.messages("later") == []
        resume(host)
        guest.buy("asking")
        assert host.items() == ["coffee", "sandwich", "tea"], "the shop keeps its later orders, and stores none twice"


@pytest.mark.soak
def test_a_project_whose_sample_shop_is_deleted_is_deployed_backed_up_and_restored(tmp_path):
    require("openai")
    with new_host(tmp_path, "b", has_shop=False) as host:
        guest = Guest(host)
        host.succeeds("deploy.sh")
        assert sorted(host.processes) == ["a", "b", "backend", "c"]
        guest.say("before", "Hello")
        host.processes["a"].close()
        file = host.succeeds("backup.sh").splitlines()[-1]
        guest.say("after", "Hello")
        host.succeeds("restore.sh", "--discard", file)
        assert "You said: Hello" in guest.text("before")
        assert guest.messages("after") == []
