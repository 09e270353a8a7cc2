"""Runs the code and the commands of the README, on free ports, and checks its figures.

`.ci/run` runs its demo and its sample of tests. `simulation/effects/test_failover_times.py` checks its failover times.
"""

import json
import os
import re
import runpy
import shlex
import shutil
import signal
import sys
from collections import defaultdict
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import httpx
import pytest
from click.testing import CliRunner
from tests.docs.pages import blocks, commands
from tests.processes import WAIT_S, Process, Terminal

from actonce import CallableSink, HttpSink
from actonce.cli.main import commands as command_line
from actonce.core.settings import LAN
from actonce.lab.processes import ChildFailed, free_port

ROOT = Path(__file__).resolve().parents[2]
README = ROOT / "README.md"
TEXT = " ".join(README.read_text(encoding="utf-8").split())


def block_with(text):
    (block,) = (block for _, block in blocks(README) if text in block)
    return block


def on_ports(ports, text):
    """Return the block with this text, with other ports in place of its own."""
    return re.sub(r"\b74\d\d\b", lambda found: str(ports[found[0]]), block_with(text))


def arguments(block):
    """Split each command of a block into words, without the program's name."""
    return [shlex.split(line, comments=True)[1:] for line in commands(block)]


def test_it_is_short():
    assert len(TEXT.split()) <= 1300


def test_its_figures_are_those_of_the_benchmarks():
    def figures(text):
        ranges = re.findall(r"(\d+\.\d+) \((\d+\.\d+) to (\d+\.\d+)\)", text)
        return {tuple(round(float(number), 2) for number in numbers) for numbers in ranges}

    assert figures(TEXT)
    assert figures(TEXT) - figures((ROOT / "benchmarks" / "README.md").read_text(encoding="utf-8")) == set()


@pytest.mark.parametrize("point", ["during step model", "after step model", "during post room", "after post room"])
def test_the_agent_remembers_and_posts_once_through_a_crash(point, run_agent, tmp_path):
    (tmp_path / "bot.py").write_text(block_with("@agent.poll"))
    bot = run_agent(runpy.run_path(str(tmp_path / "bot.py"))["agent"], strict=True)
    bot.crash(at=point)
    for sender, text in (("ada", "milk"), ("bob", "rice"), ("ada", "tea")):
        bot.submit("reply", {"from": sender, "text": text}).result()
    assert [post["text"] for post in bot.posts()] == ["You need milk", "You need rice", "You need milk and tea"]


@pytest.mark.slow
def test_the_agent_passes_its_exploration(tmp_path):
    (tmp_path / "bot.py").write_text(block_with("@agent.poll"))
    (tmp_path / "main.py").write_text(block_with("explore("))
    with Process(tmp_path, "main.py", command=[sys.executable]) as program:
        status, output, errors = program.ended()
    assert status == 0, errors
    assert "trials passed" in output


@pytest.mark.promise("The README works as written")
@pytest.mark.slow
def test_replicas_answer_once_through_a_kill_and_one_can_be_embedded(tmp_path):
    localized = partial(on_ports, defaultdict(free_port))
    (tmp_path / "bot.py").write_text(localized("@agent.poll"))
    (tmp_path / "main.py").write_text(localized("Replica("))
    feed, *runs = arguments(localized("actonce feed"))
    (url, _, message), status = arguments(localized("curl"))
    expected = re.findall(r'"(You need \w[^"]*)"', TEXT)
    (safe_status,) = re.findall(r'the status says "(.*?)"', TEXT)

    def answers():
        return [post["body"]["text"] for post in http.get(url).json() if "from" not in post["body"]]

    def say(text):
        before = answers()
        http.post(url, content=text).raise_for_status()
        room.until("an answer", lambda: answers() != before, WAIT_S)

    def is_safe():
        return safe_status in CliRunner().invoke(command_line, status).output

    with httpx.Client(timeout=WAIT_S) as http, ExitStack() as stack:
        room = stack.enter_context(Process(tmp_path, *feed))
        room.line("http://")
        a, b, c = (stack.enter_context(Process(tmp_path, *run, "--json")) for run in runs)
        for replica in (a, b, c):
            replica.settled()
        say(message)
        room.until(safe_status, is_safe, WAIT_S)
        a.kill()
        say(message.replace("milk", "tea"))
        stack.enter_context(Process(tmp_path, *runs[0], "--json")).settled()
        room.until(safe_status, is_safe, WAIT_S)
        c.stop(WAIT_S)
        for _ in range(2):
            with Process(tmp_path, "main.py", command=[sys.executable]) as program:
                assert program.ended()[:2] == (0, f"{expected[-1]}\n"), program.tail()
        assert answers() == expected


@pytest.mark.slow
def test_one_replica_survives_a_restart_and_two_survive_all_but_a_crash_of_the_voter(tmp_path):
    localized = partial(on_ports, defaultdict(free_port))
    (tmp_path / "bot.py").write_text(localized("@agent.poll"))
    feed, *_ = arguments(localized("actonce feed"))
    (url, _, _), status = arguments(localized("curl"))
    run_a, run_b = arguments(localized("--new"))

    def answers():
        return [post["body"]["text"] for post in http.get(url).json() if "from" not in post["body"]]

    def ask_for(item):
        http.post(url, json={"from": item, "text": item}).raise_for_status()
        room.until(f"an answer about {item}", lambda: f"You need {item}" in answers(), WAIT_S)

    def start(run):
        replica = stack.enter_context(Process(tmp_path, *run, "--json"))
        replica.settled()
        return replica

    def status_at(run):
        return CliRunner().invoke(command_line, [*status[:-1], run[run.index("--listen") + 1]]).output

    with httpx.Client(timeout=WAIT_S) as http, ExitStack() as stack:
        room = stack.enter_context(Process(tmp_path, *feed))
        room.line("http://")
        a = start(run_a)
        ask_for("milk")
        a.kill()
        a = start(run_a)
        ask_for("tea")

        start(run_b).kill()
        ask_for("jam")

        b = start(run_b)
        a.kill()
        room.until("a backup that waits", lambda: "minority side" in status_at(run_b), WAIT_S)
        a = start(run_a)
        ask_for("rice")

        a.stop(WAIT_S)
        ask_for("salt")
        start(run_a)
        b.stop(WAIT_S)
        ask_for("oil")
        assert answers() == [f"You need {item}" for item in ("milk", "tea", "jam", "rice", "salt", "oil")]


@pytest.mark.soak
@pytest.mark.parametrize("are_others_frozen", [False, True], ids=["at once", "alone"])
def test_a_founder_that_has_lost_its_data_repeats_its_command_and_no_reply(tmp_path, are_others_frozen):
    localized = partial(on_ports, defaultdict(free_port))
    (tmp_path / "bot.py").write_text(localized("@agent.poll"))
    feed, *runs = arguments(localized("actonce feed"))
    (url, _, _), status = arguments(localized("curl"))

    def answers():
        return [post["body"]["text"] for post in http.get(url).json() if "from" not in post["body"]]

    def ask_for(item):
        http.post(url, json={"from": item, "text": item}).raise_for_status()
        room.until("an answer", lambda: f"You need {item}" in answers(), WAIT_S)

    def is_safe():
        return "can lose any one replica" in CliRunner().invoke(command_line, status).output

    items = ["milk", "tea", "jam", "rice", "salt"]
    with httpx.Client(timeout=WAIT_S) as http, ExitStack() as stack:
        room = stack.enter_context(Process(tmp_path, *feed))
        room.line("http://")
        founder, *others = (stack.enter_context(Process(tmp_path, *run, "--json")) for run in runs)
        founder.until("three voters", is_safe, WAIT_S)
        for item in items:
            ask_for(item)
        founder.kill()
        shutil.rmtree(tmp_path / "actonce-data" / "a")
        frozen = others if are_others_frozen else []
        for replica in frozen:
            replica.freeze()
        founder = stack.enter_context(Process(tmp_path, *runs[0], "--json"))
        if frozen:
            with pytest.raises(ChildFailed):
                room.until("a repeated reply", lambda: len(answers()) > len(items), LAN.start_alone_after_s + 10)
        for replica in frozen:
            replica.signal(signal.SIGCONT)
        founder.until("its vote", is_safe, WAIT_S)
        others[0].kill()
        ask_for("oil")
        assert answers() == [f"You need {item}" for item in (*items, "oil")]


@pytest.mark.slow
def test_a_partition_doubles_posts_only_without_the_guard(tmp_path):
    _, (*bench, plot_option, _) = arguments(block_with("bench convergence"))
    assert plot_option in CliRunner().invoke(command_line, [*bench, "--help"]).output
    with Process(tmp_path, *bench, "--seeds=1", "--partition=3s", "--load=5/s", "--json") as process:
        status, output, errors = process.ended()
    assert status == 0, errors
    guards = json.loads(output.splitlines()[-1])["guards"]
    assert 0 < guards["available"][0]["doubled"] <= guards["available"][0]["tasks"]
    assert guards["majority"][0]["doubled"] == 0


def test_the_web_commands_write_the_script_that_they_start(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    _, init, (script,) = arguments(block_with("init --web"))
    assert CliRunner().invoke(command_line, init).exit_code == 0
    assert Path(script).is_file()


@pytest.mark.slow
def test_the_terminal_chat_survives_a_kill(tmp_path, monkeypatch):
    monkeypatch.delenv("ACTONCE_AT", raising=False)
    init, dev, chat = arguments(block_with("actonce chat"))
    second_answer = re.escape(" here. You said: hello, then still there?")
    with Process(tmp_path, *init) as process:
        assert process.ended()[0] == 0
    with Process(tmp_path, *dev, f"--port={free_port(3)}") as replicas:
        replicas.line("dev | ready")
        with Terminal(tmp_path, *chat) as terminal:
            terminal.enter("hello")
            owner = terminal.expect(r"Process (\d+) here\. You said: hello")[1]
            terminal.enter("still there?")
            terminal.expect("Process")
            os.kill(int(owner), signal.SIGKILL)
            terminal.expect(second_answer)
            terminal.enter("bye")
            assert terminal.expect(rf"Process (\d+){second_answer}, then bye")[1] != owner


def test_the_timeouts_are_the_defaults():
    http_s = HttpSink("http://127.0.0.1/posts").publish_timeout_s
    function_s = CallableSink(lambda body, key: None).publish_timeout_s
    assert f"{http_s:g} s for `HttpSink` and {function_s:g} s for a function" in TEXT
