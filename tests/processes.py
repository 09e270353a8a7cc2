"""The `actonce` command as a real process, for tests that block. They build on `actonce.lab.processes`."""

import contextlib
import itertools
import json
import os
import re
import sys
from functools import partial

import httpx
from tests.release.program import CURRENT

from actonce.lab.processes import Child

SOURCES = list(CURRENT.roots.values())
STRICT = (sys.executable, "-W", "error", "-m", "actonce")
WAIT_S = 120.0
_numbers = itertools.count(1)


class Process(Child):
    """Runs inside `with`. Its stdout and stderr go to files in its working folder, so it never blocks on them."""

    def __init__(self, folder, *arguments, command=STRICT, environment=None):
        environment = environment or os.environ | {"PYTHONPATH": os.pathsep.join(SOURCES)}
        log = folder / f"process-{next(_numbers)}.err"
        super().__init__(" ".join(("actonce", *arguments)), log, environment)
        self._stdout = log.with_suffix(".out")
        self._bytes_read = 0
        with self._stdout.open("wb") as stdout:
            self.start([*command, *arguments], cwd=folder, stdout=stdout)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    def tail(self):
        return self._stdout.read_text(errors="replace")[-2000:] + super().tail()

    def line(self, text):
        """Wait for the next line of stdout with `text` in it."""
        return self.until(repr(text), lambda: next((line for line in self._new_lines() if text in line), None), WAIT_S)

    def event(self, name):
        """Wait for the next line of JSON that has this string."""
        return json.loads(self.line(f'"{name}"'))

    def settled(self):
        """Wait until a replica has caught up, and return its address."""
        address = self.event("listening")["address"]
        self.event("settled")
        return address

    def ended(self):
        """Wait for its end. Returns its status, the stdout that `line` has not read, and its stderr."""
        return self.process.wait(WAIT_S), "".join(self._new_lines()), self.output()

    def _new_lines(self):
        with self._stdout.open("rb") as stdout:
            stdout.seek(self._bytes_read)
            while (line := stdout.readline()).endswith(b"\n"):
                self._bytes_read += len(line)
                yield line.decode(errors="replace")


class Terminal(Child):
    """A command on a pseudo-terminal, inside `with`."""

    def __init__(self, folder, *arguments):
        environment = os.environ | {"PYTHONPATH": os.pathsep.join(SOURCES), "TERM": "dumb"}
        super().__init__(" ".join(("actonce", *arguments)), folder / "terminal.log", environment)
        self._screen, device = os.openpty()
        self._unread = ""
        os.set_blocking(self._screen, False)
        self.start([*STRICT, *arguments], cwd=folder, stdin=device, stdout=device, stderr=device)
        os.close(device)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()
        os.close(self._screen)

    def tail(self):
        return self._unread

    def expect(self, pattern):
        """Wait for the next output that matches, and return the match."""

        def search():
            with contextlib.suppress(OSError):
                self._unread += os.read(self._screen, 65536).decode(errors="replace").replace("\r", "")
            return re.search(pattern, self._unread)

        found = self.until(repr(pattern), search, WAIT_S)
        self._unread = self._unread[found.end() :]
        return found

    def enter(self, line, prompt="> "):
        self.expect(re.escape(prompt) + "$")
        os.write(self._screen, f"{line}\n".encode())


def replica_of(folder, name, *arguments):
    """A replica of the folder's bot.py, on a port that the system chooses."""
    return Process(folder, "run", "bot:agent", "--name", name, "--listen", "127.0.0.1:0", "--json", *arguments)


def await_voters(count, addresses):
    """Wait until each of these processes, which are given with their addresses, is ready and knows so many voters."""
    for process, address in addresses.items():
        process.until(f"{count} voters", partial(_has_voters, address, count), WAIT_S)


def _has_voters(address, count):
    voters = httpx.get(f"http://{address}/roster", timeout=WAIT_S).json().get("voters", ())
    return len(voters) == count and httpx.get(f"http://{address}/readyz", timeout=WAIT_S).is_success


class Replicas(contextlib.ExitStack):
    """Replicas of the folder's bot.py, on ports that the system chooses. They end with the `with` block."""

    def __init__(self, folder, **variables):
        super().__init__()
        self.folder = folder
        self.processes = {}
        self.addresses = {}
        self._variables = variables

    def start(self, name, *options, program=CURRENT):
        """Returns once it has caught up. The first replica founds the mesh."""
        joining = [f"--join={address}" for address in self.addresses.values()] or ["--new"]
        self.run(["run", "bot.py:agent", "--name", name, "--listen", "127.0.0.1:0", *joining, *options], program)

    def run(self, arguments, program=CURRENT, *, waits=True):
        name = arguments[arguments.index("--name") + 1]
        environment = program.environment(**self._variables)
        process = Process(self.folder, *arguments, "--json", command=program.command, environment=environment)
        self.processes[name] = self.enter_context(process)
        self.addresses[name] = process.event("listening")["address"]
        if waits:
            self.until_started(name)

    def until_started(self, name):
        self.processes[name].event("settled")

    def freeze(self, name):
        self.processes[name].freeze()

    def kill(self, name):
        self.processes[name].kill()
