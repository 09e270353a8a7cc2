"""A replica process of `actonce dev`: heard in one terminal with the others, and never left behind."""

from __future__ import annotations

import contextlib
import os
import re
import signal
import subprocess
import sys
from collections.abc import Mapping
from multiprocessing import Pipe
from pathlib import Path

import click

from actonce.cli.dev.files import WatchedFiles
from actonce.cli.dev.messages import Failed, Imported, Load, Loaded, Prepare, Retire, Serve, Written
from actonce.cli.screen import unread

READ_BYTES = 64 * 1024
LINE_BYTES_MAX = 64 * 1024
"""Longer output without a line break is printed in pieces."""
OWN_PREFIX = "dev"
WARNING = "degraded: "
RECOVERY = "no longer: "
ROUTINE = re.compile(r"\w: (agent .*: listening on |(dashboard|no secret|settled|view \d+|leaving): |left$)")
"""What a replica says at every start and end."""


def say(prefix: str, text: str) -> None:
    """Print one line of a replica, or of our own."""
    with unread():
        click.echo(f"{prefix:{len(OWN_PREFIX)}} | {text}")


class StartWarnings:
    """Holds back one replica's warnings during the start, and drops those that end before it is over."""

    def __init__(self) -> None:
        self._held: dict[str, str] | None = {}

    def holds_back(self, line: str) -> bool:
        """Whether this line must not be printed now."""
        if self._held is None:
            return False
        if line.startswith(WARNING):
            self._held[line.removeprefix(WARNING)] = line
            return True
        return line.startswith(RECOVERY) and bool(self._held.pop(line.removeprefix(RECOVERY), ""))

    def release(self) -> list[str]:
        """End the start, and return the warnings that still hold."""
        held = self._held or {}
        self._held = None
        return list(held.values())


class ReplicaProcess:
    """One `replica.py` in a session of its own, so that Ctrl-C reaches it only through us, and only once."""

    def __init__(self, name: str, environment: Mapping[str, str], env_file: Path | None, files: WatchedFiles) -> None:
        """`files` learns what the agent imports and writes."""
        self.name = name
        self.outcome: Loaded | Failed | None = None
        """Of the agent's import."""
        self.has_settled = False
        self.has_left = False
        self.has_ended = False
        self.is_retired = False
        self.is_quiet = False
        """Routine lines are dropped, as during a reload."""
        self._files = files
        self._warnings = StartWarnings()
        self._unfinished = b""
        self._connection, theirs = Pipe()
        with theirs:
            self.process = subprocess.Popen(
                [sys.executable, "-P", "-u", "-m", "actonce.cli.dev.replica", str(theirs.fileno()), env_file or ""],
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                env=environment,
                pass_fds=[theirs.fileno()],
                start_new_session=True,
            )
        assert self.process.stdout is not None
        self._output = self.process.stdout
        os.set_blocking(self._output.fileno(), False)
        self.descriptors = {self._output.fileno(), self._connection.fileno()}
        """Call `poll` when one of these is readable."""

    @property
    def ending(self) -> str:
        """How it has ended, to continue a sentence."""
        status = self.process.returncode
        return f"was killed by signal {-status}" if status < 0 else f"ended with status {status}"

    def send(self, command: Prepare | Load | Serve | Retire) -> None:
        """If the process has died, `poll` notices that."""
        with contextlib.suppress(OSError):
            self._connection.send(command)

    def poll(self) -> None:
        """Handle the output and the messages that have arrived, and the end of the process."""
        if self._relay() == b"":
            self.descriptors.discard(self._output.fileno())
        self._receive()
        if self.process.poll() is not None:
            self.close()

    def end_start(self) -> None:
        """Print the warnings that still hold, and every line from now on."""
        self.is_quiet = False
        for line in self._warnings.release():
            say(self.name, line)

    def close(self) -> None:
        """Kill the replica and whatever its handlers have started, and print the rest of its output."""
        if self.has_ended:
            return
        with contextlib.suppress(ProcessLookupError, PermissionError):  # the latter on macOS, for zombies
            os.killpg(self.process.pid, signal.SIGKILL)
        self.process.wait()
        while self._relay():
            pass
        self._receive()
        self._output.close()
        self._connection.close()
        self.has_ended = True
        self.outcome = self.outcome or Failed(f"replica {self.name} {self.ending} while it imported the agent")

    def _receive(self) -> None:
        try:
            while self._connection.poll():
                match self._connection.recv():
                    case Imported(file, stamp):
                        self._files.add(file, stamp)
                    case Written(file):
                        self._files.ignore(file)
                    case outcome:
                        self.outcome = outcome
        except EOFError, OSError:
            self.descriptors.discard(self._connection.fileno())

    def _relay(self) -> bytes | None:
        """Print the lines that have arrived. Returns what was read: nothing at the end, None if more may come."""
        try:
            data = os.read(self._output.fileno(), READ_BYTES)
        except BlockingIOError:
            return None
        *lines, self._unfinished = (self._unfinished + data).split(b"\n")
        if len(self._unfinished) > LINE_BYTES_MAX or (self._unfinished and not data):
            lines.append(self._unfinished)
            self._unfinished = b""
        for line in lines:
            self._show(line.decode(errors="backslashreplace"))
        return data

    def _show(self, line: str) -> None:
        self.has_settled |= f"{self.name}: settled: " in line  # a handler may have printed half a line
        self.has_left |= line == f"{self.name}: left"
        if self.is_quiet and ROUTINE.match(line):
            return
        text = line.removeprefix(f"{self.name}: ")
        if not self._warnings.holds_back(text):
            say(self.name, text)
