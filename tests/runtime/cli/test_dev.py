"""`actonce dev`: three local replicas, their output, and how they end."""

import os
import signal
import socket

import pytest
from click.testing import CliRunner
from tests.processes import Process
from tests.runtime.cli.journal_lock import wait_until_released

from actonce.cli.dev.processes import StartWarnings
from actonce.cli.main import commands
from actonce.lab.processes import free_port

AGENT = """
from actonce import Agent
agent = Agent("kevin")

@agent.task("speak")
async def speak(ctx, payload):
    print("a handler speaks")
    return 42
"""


@pytest.fixture
def port():
    """The first of three free ports."""
    return free_port(3)


@pytest.fixture
def folder(tmp_path, monkeypatch):
    (tmp_path / "dev_bot.py").write_text(AGENT)
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    return tmp_path


def started(dev):
    return [int(dev.line(f"dev | started {name} as process").split()[-1]) for name in "abc"]


def submit(port):
    result = CliRunner().invoke(
        commands, ["submit", "speak", "1", "--key", "k", "--wait", "120", "--at", f"127.0.0.1:{port}"]
    )
    assert result.exit_code == 0, result.output
    return result.output


def assert_gone(pids):
    for pid in pids:
        with pytest.raises(ProcessLookupError):
            os.kill(pid, 0)


@pytest.mark.slow
def test_ctrl_c_stops_all_and_a_second_start_resumes(folder, port, monkeypatch):
    monkeypatch.setenv("ACTONCE_FOLLOW", "1")  # meant for another mesh
    with Process(folder, "dev", "dev_bot.py:agent", "--port", str(port)) as dev:
        pids = started(dev)
        assert dev.line("dev | dashboard") == f"dev | dashboard: http://127.0.0.1:{port}/ui\n"
        assert "42" in submit(port)
        assert dev.line("a handler speaks")[1:] == "   | a handler speaks\n"
        dev.signal(signal.SIGINT)
        for _ in pids:
            dev.line("   | left")
        status, _, errors = dev.ended()
        assert (status, errors) == (0, "")
        assert_gone(pids)

    with Process(folder, "dev", "dev_bot.py:agent", "--port", str(port), "--", "--slots", "2") as dev:
        pids = started(dev)
        assert "new mesh" not in dev.line("   | settled: ")
        dev.line("dev | ready")
        assert "speak/k" in CliRunner().invoke(commands, ["tasks", "--at", f"127.0.0.1:{port}"]).stdout
        os.kill(pids[2], signal.SIGKILL)
        dev.line("dev | c was killed by signal 9")
        dev.kill()
        for name in "ab":
            wait_until_released(folder / "actonce-data" / "dev-kevin" / name)


def test_only_warnings_that_outlast_the_start_are_printed():
    warnings = StartWarnings()
    lines = ["degraded: b is missing", "view 1: a", "degraded: the disk is full", "no longer: b is missing"]
    assert [line for line in lines if not warnings.holds_back(line)] == ["view 1: a"]
    assert warnings.release() == ["degraded: the disk is full"]
    assert not any(map(warnings.holds_back, lines))
    assert warnings.release() == []


def test_a_busy_port_is_named_before_anything_starts(folder, port):
    with socket.create_server(("127.0.0.1", port + 1)):
        result = CliRunner().invoke(commands, ["dev", "dev_bot.py:agent", "--port", str(port)])
    assert result.exit_code == 1
    assert f"127.0.0.1:{port + 1} cannot be used (another process listens there)" in result.stderr
    assert not (folder / "actonce-data").exists()


@pytest.mark.slow
def test_without_reloading_a_broken_agent_is_reported_once(folder, port):
    (folder / "broken_dev_bot.py").write_text("x = 1\nraise ValueError('no key')\n")
    result = CliRunner().invoke(commands, ["dev", "broken_dev_bot.py:agent", "--port", str(port), "--no-reload"])
    assert (result.exit_code, result.stdout) == (1, "")
    assert result.stderr.endswith("broken_dev_bot.py, line 2: ValueError: no key\n")


@pytest.mark.parametrize(
    ("options", "message"),
    [(["--join", "127.0.0.1:1"], "cannot pass --join on"), (["--nonsense"], "--nonsense"), (["x"], "'x' is not an")],
)
def test_options_that_cannot_be_passed_on_are_refused(folder, port, options, message):
    result = CliRunner().invoke(commands, ["dev", "dev_bot.py:agent", "--port", str(port), "--", *options])
    assert result.exit_code == 2
    assert message in result.stderr


@pytest.mark.slow
def test_a_replica_that_cannot_start_stops_the_others(folder, port):
    (folder / "data").mkdir()
    (folder / "data" / "b").write_text("not a folder")
    with Process(folder, "dev", "dev_bot.py:agent", "--port", str(port), "--data", "data") as dev:
        pids = started(dev)
        dev.line("b   | actonce: no journal can be kept in data/b")
        status, _, errors = dev.ended()
    assert status == 1
    assert "replica b ended with status 1 during the start" in errors
    assert_gone(pids)


STAMPS = """
import time
from actonce import Agent
agent = Agent("kevin")

@agent.task("speak", executor={!r})
async def speak(ctx, payload):
    return 42 if time.time() else 0
"""


@pytest.mark.slow
@pytest.mark.parametrize("executor", ["inline", "process"])
def test_a_line_outside_a_step_is_named_and_its_task_goes_on(folder, port, executor):
    (folder / "dev_bot.py").write_text(STAMPS.format(executor))
    with Process(folder, "dev", "dev_bot.py:agent", "--port", str(port)) as dev:
        dev.line("dev | dashboard")
        assert "42" in submit(port)
        assert "Write `await ctx.now()`" in dev.line("dev_bot.py:8 reads the clock outside a step")
