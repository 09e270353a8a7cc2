"""The chats of the web project on real processes and disks: they last, and a deleted one is gone."""

import base64
import contextlib
import os
import shutil

import pytest
from tests.marks import require

from .hosts import Guest, new_host
from .stack import REPLICAS

pytestmark = pytest.mark.soak

LONG_AGO = "import time\n\ntime.time = lambda now=time.time: now() - 400 * 86_400\n"
CONTROL = '\n\n@agent.task("control")\nasync def control(ctx, payload):\n    pass\n'
"""A kind with the default retention, whose end shows that a replica has swept its archive."""
KEPT = ("photo", "coffee", "reminded")


def photo():
    url = f"data:image/jpeg;base64,{base64.b64encode(os.urandom(100_000)).decode()}"
    return {"type": "file", "mediaType": "image/jpeg", "url": url}


def holders(host, marks):
    """The replicas that have any of these texts in any file."""
    found = set()
    for name in REPLICAS:
        for path in host.volume(f"data-{name}").rglob("*"):
            with contextlib.suppress(FileNotFoundError, IsADirectoryError):
                if any(mark.encode() in path.read_bytes() for mark in marks):
                    found.add(name)
    return found


def start(host, *names):
    for name in names:
        host.start(name, host.image)
    host.until("readiness", lambda: all(map(host.is_ready, names)))


def test_chats_are_whole_after_400_days_a_new_replica_and_a_restore_but_a_deleted_one_is_on_no_disk(tmp_path):
    require("openai")
    with new_host(tmp_path, "a") as host:
        guest, app, private = Guest(host), host.image.workdir / "app", photo()
        (app / "__init__.py").write_text(LONG_AGO)
        (app / "bot.py").write_text((app / "bot.py").read_text() + CONTROL)
        host.succeeds("deploy.sh")
        host.actonce("submit", "control", "null", "--key=1", "--wait=60")
        assert "control/1" in host.actonce("tasks", "--kind=control")
        guest.say("photo", "What is this?", photo())
        guest.say("coffee", "Buy a coffee")
        guest.buy("coffee")
        guest.say("reminded", "Remind me in 1 second to stretch")
        guest.say("deleted", "Remind me in 1 second to renew passport X7741", private)
        host.until("the reminders", lambda: all("Reminder: " in guest.text(chat) for chat in ("reminded", "deleted")))
        guest.request("POST", "/chat-title/reply/deleted", {"title": "My private title"})
        marks = ("X7741", "My private title", private["url"][-200:-100])
        host.until("all copies", lambda: all(holders(host, [mark]) == set(REPLICAS) for mark in marks))
        before = {chat: guest.messages(chat) for chat in KEPT}
        assert all(part in str(before) for part in ("data:image/jpeg", "tool-buy", "tool-remind"))

        for name in REPLICAS:
            host.processes[name].close()
        (app / "__init__.py").write_text("")
        host.variables["ACTONCE_FORGET_AFTER"] = "10s"  # so that the sweep does not wait for days
        start(host, *REPLICAS)
        for host.front in REPLICAS:
            host.until("the control's expiry", lambda: "control/1" not in host.actonce("tasks", "--kind=control"))

        host.front = "a"
        host.processes["b"].close()
        guest.request("DELETE", "/chat/reply/deleted")
        host.until("the purge", lambda: holders(host, marks) == {"b"})
        start(host, "b")
        host.until("the purge of the replica that was down", lambda: not holders(host, marks))

        host.processes["a"].close()
        shutil.rmtree(host.volume("data-a"))
        start(host, "a")
        assert {chat: guest.messages(chat) for chat in KEPT} == before

        host.succeeds("restore.sh", "--discard", host.succeeds("backup.sh").strip())
        host.front = "c"
        assert {chat: guest.messages(chat) for chat in KEPT} == before
        assert {chat["id"] for chat in guest.request("GET", "/chat/reply").json()["chats"]} == set(KEPT)
        assert holders(host, marks) == set()
