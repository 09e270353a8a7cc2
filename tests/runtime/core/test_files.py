"""Full syncs on macOS, and what works without POSIX. Both systems are imitated here."""

import errno
import fcntl
import os
import subprocess
import sys
from contextlib import closing

import pytest
from tests.checkout import ROOT

from actonce.core.files import sync_file
from actonce.storage.sqlite.store import connect

FULL_SYNC = 51
WITHOUT_POSIX = """
import asyncio, os, signal, subprocess, sys, time
import anyio, click, httpx, rich.console, sqlite3, tempfile
for name in ("fcntl", "resource", "termios", "pwd", "grp", "pty", "tty"):
    sys.modules[name] = None
for module, names in (
    (os, "fork register_at_fork killpg setsid getuid geteuid pread pwrite O_DIRECTORY O_NOFOLLOW O_CLOEXEC sysconf"),
    (signal, "SIGKILL SIGSTOP SIGCONT SIGHUP SIGCHLD SIGPIPE SIGUSR1"),
    (time, "clock_gettime clock_gettime_ns CLOCK_BOOTTIME CLOCK_MONOTONIC CLOCK_MONOTONIC_RAW"),
):
    for name in names.split():
        vars(module).pop(name, None)

import actonce
from actonce.cli.main import commands
for name in actonce.__all__:
    getattr(actonce, name)
assert all(commands.commands.values())
actonce.Client("127.0.0.1:7420")
with open("bot.py", "w") as bot:
    bot.write("import actonce; agent = actonce.Agent('bot')")
commands(["run", "bot.py:agent", "--name", "a", "--new"])
"""


@pytest.fixture
def mac(monkeypatch):
    calls = []
    monkeypatch.setattr(fcntl, "F_FULLFSYNC", FULL_SYNC, raising=False)
    monkeypatch.setattr(fcntl, "fcntl", lambda descriptor, command: calls.append(command))
    monkeypatch.setattr(os, "fsync", lambda descriptor: calls.append("fsync"))
    return calls


def failing(number):
    def fail(descriptor, command):
        raise OSError(number, os.strerror(number))

    return fail


def test_macos_flushes_the_cache_of_the_drive(mac):
    sync_file(3)
    assert mac == [FULL_SYNC]


def test_a_file_system_without_full_syncs_gets_a_plain_one(mac, monkeypatch):
    monkeypatch.setattr(fcntl, "fcntl", failing(errno.ENOTSUP))
    sync_file(3)
    assert mac == ["fsync"]


def test_a_failed_full_sync_is_not_hidden_by_a_plain_one(mac, monkeypatch):
    monkeypatch.setattr(fcntl, "fcntl", failing(errno.EIO))
    with pytest.raises(OSError, match=os.strerror(errno.EIO)):
        sync_file(3)


def test_the_journal_asks_for_full_syncs(tmp_path):
    with closing(connect(tmp_path / "journal")) as db:
        assert db.execute("PRAGMA fullfsync").fetchall() == [(1,)]


def test_the_runtime_syncs_in_one_place():
    sources = (ROOT / "runtime" / "actonce").rglob("*.py")
    assert [path.name for path in sources if "os.fsync(" in path.read_text(encoding="utf-8")] == ["files.py"]


@pytest.mark.slow
def test_without_posix_everything_imports_and_a_replica_says_why_it_cannot_run(tmp_path):
    done = subprocess.run([sys.executable, "-c", WITHOUT_POSIX], cwd=tmp_path, capture_output=True, text=True)
    assert done.stderr.startswith("actonce: a replica needs Linux or macOS"), done.stderr
    assert done.returncode == 1
    assert not (tmp_path / "actonce-data").exists()
