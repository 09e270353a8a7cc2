"""Merges, stops, failures and reminders on real processes, with a join, a kill and a stop."""

import json
import os
import signal
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from tests.release.rig import NAMES, Rig

from actonce import SyncClient
from actonce.features.schedules.occurrences import read_occurrence

CHATS = range(6)
WITH_REMINDERS = CHATS[:3]
"""The others have the stops, which would also interrupt a reminder."""
TURNS = 25
STOP_S = 3.0
FLAG = "--min-schedule-period=1s"


def does(chat, number):
    if chat in WITH_REMINDERS and number == 0:
        return "remind"
    if chat not in WITH_REMINDERS and number % 4 == 3:
        return "stop"
    return "fail" if number % 8 == 5 else "talk"


def client_of(rig, first=0):
    return SyncClient([f"127.0.0.1:{rig.ports[NAMES[(first + more) % 3]]}" for more in range(3)])


def converse(rig, chat, numbers):
    with client_of(rig, chat) as client:
        for number in numbers:
            client.submit("chat", {"chat": chat, "n": number, "does": does(chat, number)}, key=f"{chat}-{number}")
            time.sleep(0.1)


def room(rig):
    return [json.loads(line) for line in (rig.folder / "room.jsonl").read_text().split("\n")[:-1]]


def hold_the_chats(rig, users):
    """Returns when the deletion of each reminder was acknowledged. One comes right after each fault."""

    def join():
        rig.start("c", FLAG, join="ab")

    def kill():
        rig.processes["a"].kill()
        rig.processes["a"].wait()
        rig.start("a", FLAG, join="bc")

    def stop():
        rig.processes["b"].send_signal(signal.SIGUSR2)  # the agent then raises SIGSTOP
        rig.until("the stop", lambda: os.waitid(os.P_PID, rig.processes["b"].pid, os.WSTOPPED | os.WNOHANG))
        time.sleep(STOP_S)
        rig.processes["b"].send_signal(signal.SIGCONT)

    rig.start("a", FLAG, "--new")
    rig.start("b", FLAG, join="a")
    rig.wait_for_route("/readyz")
    for chat in CHATS:
        converse(rig, chat, [0])
    rig.until("reminders", lambda: {one["chat"] for one in room(rig) if "task" in one} == set(WITH_REMINDERS))
    deleted_at = []
    for phase, fault in enumerate((join, kill, stop)):
        calls = [users.submit(converse, rig, chat, range(8 * phase + 1, 8 * phase + 9)) for chat in CHATS]
        time.sleep(0.4)
        fault()
        with client_of(rig, phase) as client:
            client.unschedule("tick", conversation=f"chat/{phase}")
        deleted_at.append(time.time())
        for call in calls:
            call.result()
        rig.wait_for_route("/readyz")
    time.sleep(2)  # in which a deleted reminder would fire twice
    rig.until("all outcomes", lambda: not any(row["open_turns"] for row in rig.get("c", "/conversations")))
    rig.wait_for_equal_digests()
    return deleted_at


@pytest.mark.slow
@pytest.mark.parametrize("repetition", [0, *(pytest.param(more, marks=pytest.mark.soak) for more in range(1, 6))])
def test_each_message_reminder_and_failure_is_handled_once(repetition, tmp_path):
    (tmp_path / "room.jsonl").touch()
    with Rig(fixtures=Path(__file__).with_name("assistant"), folder=tmp_path) as rig, ThreadPoolExecutor(6) as users:
        deleted_at = hold_the_chats(rig, users)
        states = {row["task"]: row["state"] for row in rig.get("c", "/tasks?kind=chat&limit=1000")}
        posts = room(rig)
    assert max(Counter(post["key"] for post in posts).values()) == 1
    assert {post["what"] for post in posts} == {"answer", "error", "interrupted", "reminder"}
    assert any(len(post.get("numbers", ())) > 1 for post in posts)
    for chat in CHATS:
        turns = [post for post in posts if post["chat"] == chat and "numbers" in post]
        # A stop can come between an answer and its turn's end. The hook then speaks for that turn.
        final = [
            one for one in turns if (states[f"chat/{chat}-{one['numbers'][0]}"] == "done") == (one["what"] == "answer")
        ]
        handled = [number for post in final for number in post["numbers"]]
        assert sorted(handled) == list(range(TURNS))
        in_line = [number for number in handled if does(chat, number) != "stop"]
        assert in_line == sorted(in_line)
    for chat in WITH_REMINDERS:
        slots = [read_occurrence(post["task"]).unix_s for post in posts if post["chat"] == chat and "task" in post]
        assert slots == list(range(slots[0], slots[-1] + 1))
        late = [post for post in posts if post["chat"] == chat and "task" in post and post["at"] > deleted_at[chat]]
        assert late == []
