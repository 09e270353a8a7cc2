"""Forks the `actonce` commands that tests start from a server that has done the imports, which are most of a start.

This happens inside `subprocess.Popen`. The test's process adopts the forked one, so signals, exit status, zombies and
CPU time are those of any child. Consecutive replicas come from different servers, and so have different hash seeds.

The first start of each command is cold. So is one whose server is not ready, all that `describe` declines, one in a
test marked `cold_starts`, and each with the option `--cold-starts`.

In a test marked `preloads(MODULE, ...)`, the commands that load an agent share one server, which has imported those
modules too. They wait until it is ready, and have one hash seed.
"""

import ctypes
import inspect
import json
import os
import re
import socket
import subprocess
import sys
import threading
from collections import Counter
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

import pytest
from tests.plugins.fork_server import MESSAGE_BYTES
from tests.release.program import CURRENT, ROOT

HASH_SEEDS = 4
"""Servers of replicas, used in turn. With one more than a mesh of three, a rolling restart changes every seed."""
SERVERS_MAX = 24
PROGRAMS = (["-m", "actonce"], CURRENT.command[-2:])
INTERPRETER_OPTIONS = ([], ["-P"], ["-W", "error"])
COLD_COMMANDS = ("bench", "demo", "dev", "install", "simulate")
"""They supervise, measure or install."""
READ_AT_START = re.compile(
    r"_?PYTHON|LANG|LC_|TZ|HOME$|LD_|MALLOC_|MSGPACK_|OPENAI_AGENTS_|OPENSSL_|SQLITE_|WEBSOCKETS_"
)
"""The variables that the interpreter, a C library or an import reads. Each set of values has its own servers."""
PR_SET_CHILD_SUBREAPER = 36


class Kind(NamedTuple):
    """All that is fixed before the fork."""

    options: tuple[str, ...]
    command: str
    variables: frozenset[tuple[str, str]]
    inherited: tuple[str, ...]
    libraries: tuple[str, ...] = ()


def describe(call):
    """The kind of process that these arguments of `Popen` start, and the request for it. None if it must be cold."""
    if call["shell"] or not isinstance(call["args"], list | tuple) or has_other_setup(call):
        return None
    python, *words = map(os.fsdecode, call["args"])
    options = next((one for one in INTERPRETER_OPTIONS for two in PROGRAMS if words[: len(one) + 2] == one + two), None)
    if python != sys.executable or options is None:
        return None
    arguments = words[len(options) :]
    if len(arguments) < 3 or arguments[2] in COLD_COMMANDS:
        return None
    given = os.environ if call["env"] is None else call["env"]
    environment = {os.fsdecode(name): os.fsdecode(value) for name, value in given.items()}
    path = environment.get("PYTHONPATH", str(ROOT)).split(os.pathsep)
    folder = os.path.abspath(call["cwd"] or ".")
    if not all(Path(entry).is_relative_to(ROOT) for entry in path) or not os.path.isdir(folder):
        return None
    early = frozenset((name, environment.pop(name)) for name in list(environment) if READ_AT_START.match(name))
    request = {
        "arguments": arguments,
        "variables": environment,
        "folder": folder,
        "new_session": call["start_new_session"],
        "parent": os.getpid(),
    }
    return Kind(tuple(options), arguments[2], early, inherited_state()), request


def has_other_setup(call):
    """Whether the process needs more than `fork_server.take_over` does, which includes the usual setup of `Child`."""
    if (prepare := call["preexec_fn"]) is not None:
        is_of_child = getattr(prepare, "__module__", "") == "actonce.lab.processes"
        if not is_of_child or inspect.getclosurevars(prepare).nonlocals["enter"] is not None:
            return True
    return (
        any(call[name] is not None for name in ("executable", "uid", "gid", "gids"))
        or any(call[name] != -1 for name in ("umask", "process_group"))
        or not (call["close_fds"] and call["restore_signals"])
        or bool(call["pass_fds"])
    )


def inherited_state():
    """What a child gets from this thread: identity, signal masks, limits and namespaces."""
    here = Path("/proc/thread-self")
    status = re.findall(r"^(?:Umask|Uid|Gid|SigBlk|SigIgn|CapEff|Cpus_allowed):.*", (here / "status").read_text(), re.M)
    return (*status, (here / "limits").read_text(), *(os.readlink(here / "ns" / name) for name in ("net", "mnt")))


@contextmanager
def adopting_orphans():
    """Only for a moment, because nobody would wait for the orphans of other processes. See prctl(2)."""
    prctl = ctypes.CDLL(None, use_errno=True).prctl
    if prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0):
        raise OSError(ctypes.get_errno(), "this process cannot adopt orphans")
    try:
        yield
    finally:
        prctl(PR_SET_CHILD_SUBREAPER, 0, 0, 0, 0)


class Server:
    """A process of `fork_server.py`. It also ends when its socket closes, as when this process is killed."""

    def __init__(self, kind):
        self._kind = kind
        self._modules = set()
        self._socket, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        script = Path(__file__).with_name("fork_server.py")
        with theirs:
            self.process = subprocess.Popen(
                [sys.executable, *kind.options, script, str(theirs.fileno()), *kind.libraries],
                env=dict(kind.variables),
                cwd="/",
                pass_fds=[theirs.fileno()],
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,  # if an import fails, the starts stay cold and show why
            )

    def is_ready(self):
        """Waits only for libraries: the caller may be an event loop that carries the traffic of running replicas."""
        if not self._modules:
            flags = 0 if self._kind.libraries else socket.MSG_DONTWAIT
            with suppress(BlockingIOError):
                self._modules = set(json.loads(self._socket.recv(MESSAGE_BYTES, flags) or "[]"))
        return bool(self._modules)

    def fork(self, request, streams):
        """The id of the new process, or None if there is none."""
        if not self.is_ready() or self._is_shadowed_in(request["folder"]):
            return None
        reading, writing = os.pipe()
        with open(reading, "rb") as reply, open(writing, "wb") as theirs, adopting_orphans():
            socket.send_fds(self._socket, [json.dumps(request).encode()], [*streams, writing])
            theirs.close()
            pid = reply.read()
        return int(pid) if pid else None

    def _is_shadowed_in(self, folder):
        """Whether a cold start might import a file of its working folder in place of a module that we have."""
        names = {name.removesuffix(".py") for name in os.listdir(folder)}
        return "-P" not in self._kind.options and not names.isdisjoint(self._modules)

    def close(self):
        self._socket.close()
        self.process.kill()
        self.process.wait()


class Forks:
    """The servers of one test process."""

    def __init__(self):
        self.is_on = False
        self.libraries = ()
        self.servers = {}
        """By kind and turn. The least recently used is first."""
        self._starts = Counter()
        self._owner = os.getpid()
        self._lock = threading.Lock()

    def start(self, call):
        """The id of a forked process for these arguments of `Popen`, or None if the start must be cold."""
        with suppress(OSError):  # no /proc, or a sandbox
            if self.is_on and os.getpid() == self._owner and (described := describe(call)):
                kind, request = described
                given = call["p2cread"], call["c2pwrite"], call["errwrite"]
                streams = [number if file == -1 else file for number, file in enumerate(given)]
                if self.libraries and kind.command in ("run", "check"):
                    kind = kind._replace(libraries=self.libraries)
                with self._lock:
                    self._starts[kind] += 1
                    if self._starts[kind] > 1 or kind.libraries:  # many kinds are started only once
                        return self._next_server(kind).fork(request, streams)
        return None

    def _next_server(self, kind):
        """All commands use the servers of `run`, which imports most of what they need."""
        turn = self._starts[kind] % HASH_SEEDS if kind.command == "run" and not kind.libraries else 0
        kind = kind._replace(command="run")
        server = self.servers[kind, turn] = self.servers.pop((kind, turn), None) or Server(kind)
        if len(self.servers) > SERVERS_MAX:
            self.servers.pop(next(iter(self.servers))).close()
        return server

    def close(self):
        while self.servers:
            self.servers.popitem()[1].close()


FORKS = Forks()


def patch_popen(patch):
    """`Popen` has no public way to take on an existing child. `test_forks.py` fails if these private names change."""
    start_cold = subprocess.Popen._execute_child
    signature = inspect.signature(start_cold)

    def start(process, *arguments):
        call = signature.bind(process, *arguments).arguments
        if (pid := FORKS.start(call)) is None:
            start_cold(process, *arguments)
            return
        process.pid = pid
        process._child_created = True
        process._close_pipe_fds(
            *(call[name] for name in ("p2cread", "p2cwrite", "c2pread", "c2pwrite", "errread", "errwrite"))
        )

    patch.setattr(subprocess.Popen, "_execute_child", start)


def pytest_addoption(parser):
    parser.addoption("--cold-starts", action="store_true", help="start every `actonce` command in a new interpreter")


def pytest_configure(config):
    config.addinivalue_line("markers", "cold_starts: every `actonce` command starts in a new interpreter")
    config.addinivalue_line("markers", "preloads(*modules): replicas are forked from a server with these imports")
    if sys.platform == "linux" and not config.option.cold_starts:
        patch = pytest.MonkeyPatch()
        patch_popen(patch)
        config.add_cleanup(patch.undo)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item):
    FORKS.is_on = item.get_closest_marker("cold_starts") is None
    FORKS.libraries = tuple(module for mark in item.iter_markers("preloads") for module in mark.args)


def pytest_sessionfinish():
    FORKS.is_on = False
    FORKS.close()
