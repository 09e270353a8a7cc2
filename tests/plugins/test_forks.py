"""A forked `actonce` command behaves as a cold one."""

import json
import os
import re
import select
import signal
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest
from tests.plugins import forks
from tests.plugins.costs import cpu_seconds
from tests.processes import STRICT, WAIT_S, replica_of
from tests.release.program import CURRENT, ROOT

from actonce.lab.mesh import ACTONCE
from actonce.lab.processes import Child

pytestmark = [pytest.mark.slow, pytest.mark.skipif(sys.platform != "linux", reason="elsewhere all starts are cold")]

PROBE = """
import gc, json, os, random, signal, sys, time, uuid, warnings
import pycrdt

def facts_of(stream):
    names = "name", "mode", "encoding", "errors", "line_buffering", "write_through"
    return [*(getattr(stream, name) for name in names), type(stream.buffer).__name__, stream.seekable()]

began = time.process_time()
while time.process_time() < began + float(os.environ.get("BUSY_S", 0)):
    pass
same = {
    "arguments": sys.argv,
    "path": sys.path,
    "flags": repr(sys.flags),
    "warnings": repr(warnings.filters),
    "modules": sorted(set(sys.modules) - {"array", "runpy"}),
    "folder": os.getcwd(),
    "environment": dict(os.environ),
    "family": [os.getppid(), os.getsid(0), os.getpgid(0)],
    "files": sorted(os.listdir("/proc/self/fd")),
    "streams": [facts_of(stream) for stream in (sys.__stdin__, sys.__stdout__, sys.__stderr__)],
    "input": sys.stdin.read(),
    "signals": [repr(signal.getsignal(number)) for number in signal.valid_signals()],
    "collects": gc.isenabled(),
}
drawn = [hash("text"), random.random(), str(uuid.uuid4()), pycrdt.Doc().client_id]
is_forked = "fork_server" in open("/proc/self/cmdline").read()
print(json.dumps({"same": same, "drawn": drawn, "is_forked": is_forked}))
raise ValueError("the end")
"""
READS = """
import os, sys, click

class Recorder(dict):
    def __getitem__(self, name):
        print(os.fsdecode(name))
        return super().__getitem__(name)

os.environ._data = Recorder(os.environ._data)
from actonce.cli.main import commands

for name in set(commands.list_commands(None)) - set(sys.argv):
    commands.get_command(click.Context(commands), name)
"""


@pytest.fixture(autouse=True)
def servers(request, monkeypatch, tmp_path):
    """The first start of a kind is cold, and all later ones wait for one server."""
    if request.config.option.cold_starts:
        pytest.skip("all starts are cold")
    is_ready = forks.Server.is_ready

    def wait_until_ready(server):
        return is_ready(server) or (select.select([server._socket], [], [], WAIT_S) and is_ready(server))

    own = forks.Forks()
    own.is_on = forks.FORKS.is_on
    monkeypatch.setattr(forks, "FORKS", own)
    monkeypatch.setattr(forks.Server, "is_ready", wait_until_ready)
    monkeypatch.setattr(forks, "HASH_SEEDS", 1)
    monkeypatch.delenv("PYTHONHASHSEED", raising=False)
    (tmp_path / "probe.py").write_text(PROBE)
    yield own.servers
    own.close()


def probe(folder, command=STRICT, **variables):
    environment = CURRENT.environment(**variables)
    arguments = [*command, "run", "probe:agent"]
    done = subprocess.run(
        arguments, cwd=folder, env=environment, input="typed", capture_output=True, text=True, timeout=WAIT_S
    )
    assert "ValueError: the end" in done.stderr
    return json.loads(done.stdout) | {"end": (done.returncode, done.stderr)}


@pytest.mark.parametrize(
    ("command", "unbuffered"), [(STRICT, ""), (ACTONCE, "1"), (CURRENT.command, "")], ids=["strict", "lab", "launcher"]
)
def test_a_forked_command_sees_what_a_cold_one_sees(tmp_path, command, unbuffered):
    cold = probe(tmp_path, command, PYTHONUNBUFFERED=unbuffered, KEPT="2")
    probe(tmp_path, command, PYTHONUNBUFFERED=unbuffered, KEPT="1", GONE="1")
    forked = probe(tmp_path, command, PYTHONUNBUFFERED=unbuffered, KEPT="2")
    assert (cold["is_forked"], forked["is_forked"]) == (False, True)
    for name, seen in cold["same"].items():
        assert forked["same"][name] == seen, name
    assert forked["end"] == cold["end"]


def test_consecutive_replicas_differ_in_hash_seed_and_all_in_random_numbers(tmp_path, monkeypatch):
    monkeypatch.setattr(forks, "HASH_SEEDS", 2)
    _, *forked = (probe(tmp_path) for _ in range(4))
    hashes, *numbers = zip(*(one["drawn"] for one in forked), strict=True)
    assert hashes[0] == hashes[2] != hashes[1]
    assert [len(set(drawn)) for drawn in numbers] == [3, 3, 3]


def test_only_a_test_that_asks_for_libraries_finds_them_imported(tmp_path):
    forks.FORKS.libraries = ("wave",)
    assert "wave" in probe(tmp_path)["same"]["modules"]
    forks.FORKS.libraries = ()
    assert ["wave" in probe(tmp_path)["same"]["modules"] for _ in range(2)] == [False, False]


def test_a_forked_replica_is_a_child_like_any_other(tmp_path):
    (tmp_path / "bot.py").write_text("import actonce\nagent = actonce.Agent('bot')\nagent.task('echo')(lambda _, x: x)")
    replica_of(tmp_path, "a", "--help").ended()
    with replica_of(tmp_path, "a", "--new") as replica:
        assert b"fork_server" in Path(f"/proc/{replica.pid}/cmdline").read_bytes()
        assert os.getpgid(replica.pid) == os.getsid(replica.pid) == replica.pid
        replica.settled()
        replica.freeze()
        assert state_of(replica.pid) == "T"
        replica.signal(signal.SIGKILL)
        os.waitid(os.P_PID, replica.pid, os.WEXITED | os.WNOWAIT)
        assert state_of(replica.pid) == "Z"
        assert replica.ended()[0] == -signal.SIGKILL
    before = cpu_seconds()
    assert probe(tmp_path, BUSY_S="0.3")["is_forked"]
    assert cpu_seconds() - before > 0.25


def state_of(pid):
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]
    except FileNotFoundError, ProcessLookupError:
        return None


def test_nothing_outlives_a_killed_test_process(tmp_path):
    program = (
        "import signal, subprocess, sys, time, pytest\n"
        "from tests.plugins import forks\n"
        "forks.patch_popen(pytest.MonkeyPatch())\n"
        "forks.FORKS.is_on = True\n"
        "feed = [sys.executable, '-m', 'actonce', 'feed', '--port=0', '--quiet']\n"
        "for _ in range(2): subprocess.run([*feed, '--help'], capture_output=True)\n"
        "[server] = forks.FORKS.servers.values()\n"
        "while not server.is_ready(): time.sleep(0.02)\n"
        "print(server.process.pid, subprocess.Popen(feed, stdout=subprocess.DEVNULL).pid, flush=True)\n"
        "signal.pause()"
    )
    tests = Child("the tests", tmp_path / "log", CURRENT.environment())
    with closing(tests):
        tests.start([sys.executable, "-c", program], cwd=ROOT)
        pids = tests.until("two processes", lambda: re.search(r"^(\d+) (\d+)\n", tests.output(), re.M), WAIT_S)
        tests.kill()
    tests.until("their end", lambda: {state_of(pid) for pid in pids.groups()} <= {None, "Z"}, WAIT_S)


def start_twice(folder, command=STRICT, enter=None, **variables):
    child = Child("help", folder / "log", CURRENT.environment(**variables), enter)
    for _ in range(2):
        child.start([*command, "--version"], cwd=folder)
        assert child.wait(WAIT_S) == 0


def test_a_start_with_other_code_or_setup_is_cold(tmp_path, servers):
    start_twice(tmp_path, PYTHONPATH=os.pathsep.join([str(tmp_path), *CURRENT.roots.values()]))
    start_twice(tmp_path, enter=os.getpid)
    start_twice(tmp_path, ("env", *STRICT))
    assert not servers
    start_twice(tmp_path)
    assert servers


@pytest.mark.cold_starts
def test_the_marker_makes_starts_cold(tmp_path, servers):
    start_twice(tmp_path)
    assert not servers


def test_a_start_is_cold_if_its_folder_shadows_a_module_or_its_server_has_died(tmp_path, servers):
    probe(tmp_path)
    (tmp_path / "click").mkdir()
    assert not probe(tmp_path)["is_forked"]
    (tmp_path / "click").rmdir()
    assert probe(tmp_path)["is_forked"]
    [server] = servers.values()
    server.process.kill()
    assert not probe(tmp_path)["is_forked"]


def test_the_imports_read_only_variables_that_select_a_server():
    command = [sys.executable, "-c", READS, *forks.COLD_COMMANDS]
    names = subprocess.check_output(command, env=CURRENT.environment(), text=True, timeout=WAIT_S).split()
    assert names
    assert [name for name in names if not forks.READ_AT_START.match(name)] == []
