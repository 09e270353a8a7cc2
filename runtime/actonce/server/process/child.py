"""One worker process, as its replica sees it."""

from __future__ import annotations

import asyncio  # noqa: TID251 - waits for real worker processes
import codecs
import json
import logging
import math
import os
import pickle
import signal
import socket
import subprocess
import sys
import threading  # noqa: TID251 - a lock, because several threads reach a worker process
import time  # noqa: TID251 - names the clock of a worker's deadlines
from collections.abc import Callable
from contextlib import ExitStack, suppress
from contextvars import Context
from typing import IO

from actonce.core.files import start_folder
from actonce.server.process.messages import HEADER, FromWorker, Logged, ToWorker, frame
from actonce.server.process.supervisor import STOP
from actonce.server.real_world import steady_clock, steady_now

END_S = 5.0
"""How long the supervisor has to end the worker, before its whole process group is killed."""
REAP_S = 0.005
OUTPUT_S = 1.0
"""How long output is still read after the end. A process that has escaped may keep the pipe open."""

BOOTSTRAP = """\
import json, sys
replica, lifeline, channel, clock, grace_s, sys.path[:], sys.argv[:] = json.loads(sys.stdin.read())
from actonce.server.process.supervisor import fork_worker
fork_worker(replica=replica, lifeline=lifeline, channel=channel, clock=clock, grace_s=grace_s)
from actonce.server.process.worker import serve
serve(channel)
"""


class WorkerProcess:
    """A new interpreter, never a fork of the replica. Use it on the handler loop."""

    def __init__(self, *, grace_s: float = 0.0) -> None:
        """Start it. Raises `OSError` if the system refuses.

        Args:
            grace_s: the time from SIGTERM to SIGKILL. With 0 there is no SIGTERM.
        """
        self._grace_s = grace_s
        folder = start_folder.get()
        with ExitStack() as theirs, ExitStack() as ours:
            self._lifeline, lifeline = socket.socketpair()
            ours.enter_context(self._lifeline)
            theirs.enter_context(lifeline)
            self._channel, channel = socket.socketpair()
            ours.enter_context(self._channel)
            theirs.enter_context(channel)
            self._process = subprocess.Popen(
                [sys.executable, "-P", "-c", BOOTSTRAP],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=subprocess.PIPE,
                pass_fds=(lifeline.fileno(), channel.fileno()),
                cwd=folder if folder is not None and folder.is_dir() else None,
                start_new_session=True,  # Ctrl-C is for the replica, which drains
            )
            assert self._process.stdin is not None
            path = list(map(str, sys.path))
            setup = [os.getpid(), lifeline.fileno(), channel.fileno(), steady_clock(time), grace_s, path, sys.argv]
            with suppress(BrokenPipeError), self._process.stdin as stdin:
                stdin.write(json.dumps(setup).encode())
            ours.pop_all()
        self._lifeline.setblocking(False)
        self._lock = threading.Lock()
        self._writer: asyncio.StreamWriter | None = None
        self._unsent: list[bytes] = []
        self.is_usable = True
        self.deadline = math.inf
        """When the supervisor ends the worker unasked."""
        self.has_expired = False
        """It was ended because the deadline had passed."""
        self.is_new = True
        """It has not run an attempt yet."""
        self.listener: Callable[[FromWorker], None] | None = None
        self.ended = asyncio.get_running_loop().create_task(self._serve(), context=Context())
        """Done once the worker and all its processes are gone. Its result says how it ended."""

    def send(self, message: ToWorker) -> None:
        """Queue a message. It is dropped if the worker has ended."""
        if self._writer is None:
            self._unsent.append(frame(message))
        elif self.is_usable and not self._writer.is_closing():
            self._writer.write(frame(message))

    def kill(self) -> None:
        """Have the supervisor kill the worker and its processes. Any thread."""
        with self._lock, suppress(OSError):
            if self.is_usable:
                self.is_usable = False
                self._lifeline.send(STOP)

    def extend(self, deadline: float) -> None:
        """Set the deadline, unless the last one has passed. Any thread."""
        try:
            with self._lock:
                if self.is_usable and deadline != self.deadline:
                    self._lifeline.send(f"{deadline}\n".encode())
        except OSError:  # the supervisor does not read, so the last deadline stands
            return
        self._check_deadline()  # after sending: if the supervisor has found it passed, so do we
        self.deadline = deadline

    def _check_deadline(self) -> None:
        if self.is_usable and steady_now() >= self.deadline:
            self.has_expired = True
            self.kill()

    def _is_terminated(self) -> bool:
        """Whether SIGTERM may have been sent. A program that then exits with status 0 has not done its work."""
        self._check_deadline()
        return not self.is_usable

    async def _serve(self) -> str:
        outputs = {"stdout": self._process.stdout, "stderr": self._process.stderr}
        relays = [asyncio.create_task(_relay(pipe, name)) for name, pipe in outputs.items() if pipe is not None]
        report = b""
        try:
            await self._read_messages()
            self._check_deadline()
            self.kill()
            with suppress(OSError):  # or a timeout
                reading = asyncio.get_running_loop().sock_recv(self._lifeline, 16)
                report = await asyncio.wait_for(reading, self._grace_s + END_S)
        finally:
            self.kill()
            with self._lock:
                self._lifeline.close()
            (self._writer.transport.abort if self._writer is not None else self._channel.close)()
        with suppress(OSError):
            os.killpg(self._process.pid, signal.SIGKILL)  # it is not reaped yet, so the id is still its own
        while self._process.poll() is None:  # noqa: ASYNC110
            await asyncio.sleep(REAP_S)
        await asyncio.wait(relays, timeout=OUTPUT_S)
        for relay in relays:
            relay.cancel()
        return _describe(int(report) if report else self._process.returncode)

    async def _read_messages(self) -> None:
        with suppress(asyncio.IncompleteReadError, OSError):
            reader, self._writer = await asyncio.open_unix_connection(sock=self._channel)
            self._writer.write(b"".join(self._unsent))
            self._unsent.clear()
            while True:
                (size,) = HEADER.unpack(await reader.readexactly(HEADER.size))
                data = await reader.readexactly(size)
                try:
                    message = pickle.loads(data)
                except Exception:  # a fork of the worker has written in between
                    return
                if isinstance(message, Logged):
                    logging.getLogger().handle(logging.makeLogRecord(message.record))
                elif self.listener is not None and not (self._grace_s and self._is_terminated()):
                    self.listener(message)


async def _relay(pipe: IO[bytes], name: str) -> None:
    """Pass output on through the replica's own stream, which may escape it or keep it out of a live display."""
    reader = asyncio.StreamReader()
    decoder = codecs.getincrementaldecoder("utf-8")("replace")
    transport, _ = await asyncio.get_running_loop().connect_read_pipe(
        lambda: asyncio.StreamReaderProtocol(reader), pipe
    )
    try:
        while data := await reader.read(65_536):
            with suppress(OSError, ValueError, AttributeError):  # the stream is closed or missing
                getattr(sys, name).write(decoder.decode(data))
                getattr(sys, name).flush()
    finally:
        transport.close()


def _describe(code: int) -> str:
    if code >= 0:
        return f"exited with status {code}"
    if code == -signal.SIGKILL:
        return "was killed by SIGKILL, perhaps for lack of memory"
    names = {number.value: number.name for number in signal.Signals}
    return f"was killed by {names.get(-code, f'signal {-code}')}"
