"""`actonce submit --wait`: a script can tell a task that was accepted from one that was not."""

import json
import socket
import threading
from typing import Any

import pytest
from click.testing import CliRunner

from actonce.cli.client import Refused
from actonce.cli.main import commands

WAIT_S = 30.0
ACCEPTED = {"task": "reply/1", "new": True}


class Mesh:
    """Takes every task. `crowded`: nobody may wait for its outcome."""

    addresses = ("127.0.0.1:7420",)

    def __init__(self, *, crowded: bool) -> None:
        self._crowded = crowded

    def post(self, path: str, body: object, *, repeatable: bool) -> dict[str, Any]:
        return ACCEPTED

    def outcome(self, task: str, wait_s: float) -> None:
        if self._crowded:
            raise Refused("too many wait here", 503)


@pytest.mark.parametrize(
    ("crowded", "sentence"),
    [
        (False, "task reply/1 has no outcome after 5 s; it continues: see `actonce explain reply/1`"),
        (True, "task reply/1 was accepted, and `actonce explain reply/1` shows its progress: too many wait here"),
    ],
)
def test_a_task_that_goes_on_has_a_status_of_its_own(
    crowded: bool, sentence: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("actonce.cli.submit.Client", lambda at, secret_file: Mesh(crowded=crowded))
    result = CliRunner().invoke(commands, ["submit", "reply", "1", "--wait", "5", "--json"])
    assert (result.exit_code, json.loads(result.stdout)) == (3, ACCEPTED)
    assert result.stderr == f"actonce: {sentence}\n"


def test_a_replica_that_is_killed_while_it_is_asked() -> None:
    accepted = b'HTTP/1.1 202 Accepted\r\nContent-Length: 31\r\n\r\n{"task": "echo/1", "new": true}'

    def serve(listener: socket.socket) -> None:
        for end, answer in ((b"}", accepted), (b"\r\n\r\n", b"")):
            with listener.accept()[0] as asking:
                while not asking.recv(65536).endswith(end):
                    """A request comes in parts."""
                asking.sendall(answer)

    with socket.create_server(("127.0.0.1", 0)) as listener:
        at = f"127.0.0.1:{listener.getsockname()[1]}"
        server = threading.Thread(target=serve, args=(listener,), daemon=True)
        server.start()
        result = CliRunner().invoke(commands, ["submit", "echo", "1", "--wait", "20", "--json", "--at", at])
        server.join(WAIT_S)
    assert (result.exit_code, json.loads(result.stdout)) == (3, {"task": "echo/1", "new": True})
    assert result.stderr.startswith("actonce: task echo/1 was accepted, and ")
    assert result.stderr.endswith(f": {at} closed the connection before it answered: ask another replica\n")
