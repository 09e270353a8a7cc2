"""`actonce run` and `actonce feed` as real processes: signals, lines, and what stops them."""

import contextlib
import http.client
import json
import os
import signal
import socket
import subprocess
import sys
from pathlib import Path

import httpx
import pytest
from click.testing import CliRunner
from tests.processes import SOURCES, STRICT, Process, replica_of
from tests.release.program import CURRENT
from tests.runtime.cli.agent_source import AGENT

from actonce.cli.main import commands
from actonce.lab.processes import Child, free_port

pytestmark = pytest.mark.slow

WAIT_S = 30.0


HANGS = """
import asyncio, time
from actonce import Agent
agent = Agent("kevin")

@agent.task("plain", retries=0, timeout=0.1)
def plain(ctx, payload):
    time.sleep(3600)

@agent.task("in_the_pool", retries=0, timeout=0.1)
async def in_the_pool(ctx, payload):
    await asyncio.to_thread(time.sleep, 3600)
"""

FORKS = """
import multiprocessing, time, warnings
from actonce import Agent
agent = Agent("kevin")

@agent.task("fork")
async def fork(ctx, payload):
    warnings.simplefilter("ignore")  # of a fork beside threads
    child = multiprocessing.get_context("fork").Process(target=time.sleep, args=(3600,))
    child.start()
    return child.pid
"""


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    """A folder with bot.py in it."""
    (tmp_path / "bot.py").write_text(AGENT)
    return tmp_path


def test_run_and_drain(folder: Path) -> None:
    """Ctrl-C while a handler runs: it says what it waits for, finishes it, and leaves with status 0."""
    flag = folder / "flag"
    with replica_of(folder, "a", "--new") as process:
        at = process.event("listening")["address"]
        assert process.event("settled")["why"] == "first replica of a new mesh"
        submitted = CliRunner().invoke(commands, ["submit", "wait", json.dumps(str(flag)), "--key", "k", "--at", at])
        assert submitted.exit_code == 0, submitted.output
        wait_for_running(at)
        process.signal(signal.SIGINT)
        assert process.event("leaving")["running"] == ["wait/k"]
        flag.touch()
        status, out, err = process.ended()
    assert (status, err) == (0, "")
    assert json.loads(out.splitlines()[-1]) == {"event": "left", "replica": "a"}
    with replica_of(folder, "a") as process:
        at = process.event("listening")["address"]
        outcome = CliRunner().invoke(commands, ["explain", "wait/k", "--at", at, "--json"])
        assert json.loads(outcome.stdout)["result"] == "it is there"
        process.signal(signal.SIGTERM)
        assert process.ended()[0] == 0


def test_a_second_interrupt_leaves_at_once(folder: Path) -> None:
    with replica_of(folder, "a", "--new") as process:
        at = process.settled()
        never = json.dumps(str(folder / "never"))
        assert CliRunner().invoke(commands, ["submit", "wait", never, "--at", at]).exit_code == 0
        wait_for_running(at)
        process.signal(signal.SIGINT)
        process.event("leaving")
        process.signal(signal.SIGINT)
        assert process.ended()[0] == 130


def test_what_hangs_in_a_thread_does_not_keep_the_process(folder: Path) -> None:
    (folder / "bot.py").write_text(HANGS)
    with replica_of(folder, "a", "--new") as process:
        at = process.settled()
        for kind in ("plain", "in_the_pool"):
            asked = CliRunner().invoke(commands, ["submit", kind, "1", "--wait", "20", "--at", at])
            assert "timed out" in asked.stderr
        process.signal(signal.SIGTERM)
        process.event("left")
        assert process.ended()[0] == 0


def wait_for_running(at: str) -> None:
    with httpx.Client(base_url=f"http://{at}", trust_env=False, timeout=WAIT_S) as client:
        while not client.get("/tasks", params={"state": "running"}).json():
            pass


def test_what_stops_a_replica_is_one_sentence(folder: Path) -> None:
    (folder / "secret").touch(0o600)
    (folder / "secret").write_text("0123456789abcdef" * 2)
    with replica_of(folder, "a", "--new") as process:
        at = process.settled()
        for arguments, sentence in (
            (("--name", "b", "--listen", at), f"another process listens on {at}"),
            (("--name", "a", "--listen", "127.0.0.1:0"), "the journal in actonce-data/a is in use by another process"),
            (("--name", "a", "--listen", "127.0.0.1:0", "--data", "a2", "--join", at), f"{at} says: name taken"),
            (("--name", "b", "--listen", "127.0.0.1:0", "--join", at, "--secret-file", "secret"), f"{at} refuses this"),
            (("--name", "b", "--listen", "0.0.0.0:0"), "there is no secret"),
            (("--name", "b", "--listen", "nonsense"), "nonsense"),
            (("--name", "b", "--listen", "127.0.0.1:0", "--join", "nonsense"), "nonsense"),
            (("--name", "B B", "--listen", "127.0.0.1:0"), "'B B' cannot name a replica"),
            (("--name", "b", "--data", "bot.py"), "bot.py"),
        ):
            with Process(folder, "run", "bot:agent", *arguments) as other:
                status, _, err = other.ended()
            told = [line for line in err.splitlines() if line.startswith("actonce: ")]
            assert (status, len(told)) == (1, 1), err
            assert sentence in told[0]
            assert "Traceback" not in err


def test_a_journal_of_another_or_a_damaged_one_is_one_sentence(folder: Path) -> None:
    with replica_of(folder, "a", "--new") as process:
        process.event("settled")
        process.signal(signal.SIGINT)
        assert process.ended()[0] == 0
    data = folder / "actonce-data" / "a"
    with replica_of(folder, "b", "--data", str(data)) as other:
        status, _, err = other.ended()
        assert (status, err.startswith("actonce: "), err.count("\n")) == (1, True, 1), err
    for file in data.iterdir():
        if file.stat().st_size > 0:
            file.write_bytes(b"\xff" * file.stat().st_size)
    with replica_of(folder, "a") as process:
        status, _, err = process.ended()
        assert (status, err.startswith("actonce: "), err.count("\n")) == (1, True, 1), err


def test_a_killed_replica_starts_again_beside_its_forked_children(folder: Path) -> None:
    (folder / "bot.py").write_text(FORKS)
    with replica_of(folder, "a", "--new", "--listen", f"127.0.0.1:{free_port()}") as process:
        at = process.settled()
        asked = CliRunner().invoke(commands, ["submit", "fork", "1", "--wait", "20", "--json", "--at", at])
        try:
            process.kill()
            with replica_of(folder, "a", "--listen", at) as again:
                again.event("listening")
        finally:
            os.kill(json.loads(asked.stdout)["result"], signal.SIGKILL)


def test_plain_lines_and_the_word_about_secrets(folder: Path) -> None:
    with Process(folder, "run", "bot.py:agent", "--name", "a", "--listen", "127.0.0.1:0", "--new") as process:
        assert process.line("listening").startswith("a: agent kevin: listening on 127.0.0.1:")
        assert process.line("secret") == "a: no secret: only your own programs on this host can connect\n"
        assert process.line("settled") == "a: settled: first replica of a new mesh\n"
        assert process.line("view") == "a: view 1: a\n"


def test_a_replica_with_new_says_that_it_is_alone_and_how_to_join_it(folder: Path) -> None:
    for _ in range(2):  # at a restart too, since two meshes stay apart
        with Process(folder, "run", "bot.py:agent", "--name", "a", "--listen", "127.0.0.1:0", "--new") as process:
            at = process.line("listening").split()[-1]
            told = process.line("a: alone: ")
            assert "Another replica with --new would be a second mesh, which repeats all the work" in told
            assert f"`--join {at}` in place of --new" in told


def test_a_replica_that_founds_a_mesh_names_the_folder_in_which_it_has_found_none(folder: Path) -> None:
    with Process(folder, "run", "bot.py:agent", "--name", "a", "--listen", "127.0.0.1:0", "--new") as process:
        assert f"neither {folder.resolve()}/actonce-data/" in process.line("a: founded: ")


def test_a_join_address_without_a_replica_is_named(folder: Path) -> None:
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        at = f"127.0.0.1:{closed.getsockname()[1]}"
        with replica_of(folder, "b", "--join", at) as process:
            assert "--new" not in process.line("not settled"), "that would make a second mesh"
            told = json.loads(process.line("--join"))["fact"]
            assert told.startswith(f"no replica answers at {at} (--join): ")


@pytest.mark.parametrize("output", ["ended", "full", "closed terminal"])
def test_a_replica_outlives_whoever_reads_what_it_prints(folder: Path, output: str) -> None:
    at = f"127.0.0.1:{free_port()}"
    command = [sys.executable, "-m", "actonce", "run", "bot:agent", "--name", "a", "--listen", at, "--new"]
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join(SOURCES), "TERM": "xterm", "PYTHONUNBUFFERED": ""}
    reading, out = os.openpty() if output == "closed terminal" else os.pipe()
    if output == "full":
        os.close(out)
        out = os.open("/dev/full", os.O_WRONLY)
    process = subprocess.Popen(command, cwd=folder, env=environment, stdout=out, stderr=subprocess.PIPE, text=True)
    os.close(out)
    printed = b"settled" if output != "closed terminal" else b""
    try:
        while b"settled" not in printed:
            printed += os.read(reading, 4096)
        os.close(reading)
        while CliRunner().invoke(commands, ["submit", "wait", '"."', "--wait", "20", "--at", at]).exit_code != 0:
            assert process.poll() is None, process.communicate()
        process.send_signal(signal.SIGTERM)
        assert "Traceback" not in process.communicate(timeout=WAIT_S)[1]
        assert process.returncode == 0
    finally:
        process.kill()
        process.wait()


def test_a_replica_outlives_what_its_output_cannot_hold(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PYTHONIOENCODING", "latin-1")
    with replica_of(folder, "a", "--new") as process:
        at = process.settled()
        never = ["submit", "wait", json.dumps(str(folder / "never")), "--key", "\u2603", "--at", at]
        assert CliRunner().invoke(commands, never).exit_code == 0
        wait_for_running(at)
        process.signal(signal.SIGINT)
        assert process.event("leaving")["running"] == ["wait/\u2603"]


def test_a_full_output_and_an_interrupt_are_no_traceback(folder: Path) -> None:
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join(SOURCES)}
    with open("/dev/full", "wb") as full:
        command = [sys.executable, "-m", "actonce", "run", "--help"]
        found = subprocess.run(command, env=environment, stdout=full, stderr=subprocess.PIPE, text=True, timeout=WAIT_S)
    assert found.stderr.startswith("actonce: the output cannot be written: No space left on device\n")
    assert "Traceback" not in found.stderr
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(WAIT_S)
        at = f"127.0.0.1:{listener.getsockname()[1]}"
        with Process(folder, "submit", "wait", '"."', "--wait", "60", "--at", at) as waiting:
            with listener.accept()[0] as submission, submission.makefile("rb") as request:
                assert request.readline().startswith(b"POST /submit")
                request.read(int(http.client.parse_headers(request)["content-length"]))
                head = b"HTTP/1.1 202 Accepted\r\ncontent-type: application/json\r\nconnection: close\r\n\r\n"
                submission.sendall(head + b'{"task": "wait/1", "new": true}')
            with listener.accept()[0] as long_poll:
                assert long_poll.recv(4096).startswith(b"GET /result/")  # so the interrupt comes during the wait
                waiting.signal(signal.SIGINT)
                assert waiting.ended()[::2] == (130, "")


def test_whose_submission_got_no_answer_is_told_what_repeating_it_does(folder: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        at = f"127.0.0.1:{listener.getsockname()[1]}"
        with Process(folder, "submit", "wait", '"."', "--at", at) as asking:
            listener.accept()[0].close()
            status, _, err = asking.ended()
    assert (status, err.endswith("without a key, submitting it again makes another task\n")) == (1, True), err


def test_the_feed_prints_what_comes(folder: Path) -> None:
    with Process(folder, "feed", "--port", "0") as process:
        url = process.line("feed at").split()[-1]
        for _ in range(2):
            httpx.post(url, json={"text": "hi"}, headers={"Idempotency-Key": '"k"'}, trust_env=False)
        assert process.line("1 ") == '1 k {"text": "hi"}\n'
        assert process.line("2 ") == '2 AGAIN k {"text": "hi"}\n'
        with Process(folder, "feed", "--port", url.split(":")[-1].split("/")[0]) as other:
            status, _, err = other.ended()
        assert (status, err.startswith("actonce: the feed cannot listen on port ")) == (1, True)
        assert "another process listens there; choose another with --port" in err
        process.signal(signal.SIGINT)
        assert process.ended()[0] == 0


def test_the_feed_answers_also_when_nobody_reads_what_it_prints(folder: Path) -> None:
    feed = Child("the feed", folder / "feed.log", CURRENT.environment())
    with contextlib.closing(feed):
        feed.start([*STRICT, "feed", "--port", "0"], stdout=subprocess.PIPE)
        with feed.process.stdout as stdout:
            url = stdout.readline().decode().split()[-1]
        assert [httpx.post(url, json=1, trust_env=False).json() for _ in range(2)] == [{"id": 1}, {"id": 2}]
