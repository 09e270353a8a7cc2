"""Conversations of 20 turns on real processes, sent through changing replicas, with a join, a kill and a stop."""

import json
import signal
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from tests.release.rig import NAMES, WAIT_S, Rig

TURNS = 20
STOP_S = 3.0
"""Longer than suspicion and grace, so that the stopped replica's turns are taken over."""


def fails(chat, number):
    return chat % 10 == 0 and number == 4


def converse(rig, chat, numbers):
    """Submit each turn once the previous one is acknowledged. After any error, try the next replica."""
    deadline = time.monotonic() + WAIT_S
    for number in numbers:
        payload = {"chat": chat, "n": number, "fails": fails(chat, number)}
        body = {"kind": "chat", "key": f"{chat}-{number}", "payload": payload}
        tries = chat + number
        while rig.call(NAMES[tries % 3], "/submit", body)[0] not in (200, 202):
            assert time.monotonic() < deadline, f"turn {number} of {chat} was never acknowledged"
            tries += 1
            time.sleep(0.02)


@pytest.mark.slow
@pytest.mark.parametrize("chats", [10, pytest.param(50, marks=pytest.mark.soak)])
def test_every_turn_is_answered_once_in_order_and_sees_all_earlier_ones(chats, tmp_path):
    replies = tmp_path / "replies.jsonl"
    replies.touch()
    with Rig(fixtures=Path(__file__).with_name("chat"), folder=tmp_path) as rig, ThreadPoolExecutor(chats) as users:

        def during(numbers, fault):
            """Inject the fault once a fifth of these turns is answered."""
            calls = [users.submit(converse, rig, chat, numbers) for chat in range(chats)]
            rig.until("answers", lambda: replies.read_text().count("\n") >= chats * (numbers[0] + 1))
            fault()
            for call in calls:
                call.result()

        def join():
            rig.start("c", join="ab")
            rig.until("the join", lambda: (rig.get("c", "/readyz") or {}).get("ready"))

        def kill():
            rig.processes["a"].kill()
            rig.processes["a"].wait()
            rig.start("a", join="bc")

        def stop():
            rig.processes["b"].send_signal(signal.SIGSTOP)
            time.sleep(STOP_S)
            rig.processes["b"].send_signal(signal.SIGCONT)

        rig.start("a", "--new")
        rig.start("b", join="a")
        rig.wait_for_route("/readyz")
        during(range(8), join)
        during(range(8, 14), kill)
        rig.wait_for_route("/readyz")
        during(range(14, TURNS), stop)
        rig.until("all outcomes", lambda: not any(row["open_turns"] for row in rig.get("c", "/conversations")))
        rig.wait_for_equal_digests()
        bodies = [json.loads(line)["body"] for line in replies.read_text().splitlines()]
        for chat in range(chats):
            numbers = [number for number in range(TURNS) if not fails(chat, number)]
            answered = [(body["n"], body["seen"]) for body in bodies if body["chat"] == chat]
            assert answered == [(number, numbers[:index]) for index, number in enumerate(numbers)]
            assert rig.get("b", f"/conversations/chat/{chat}")["memory"]["history"]["value"] == numbers
        assert len(rig.get("a", "/dead")) == chats // 10
