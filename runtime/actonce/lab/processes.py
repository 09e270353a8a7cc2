"""Real processes for demos, benchmarks and tests: their ports, their life cycle, and the network between them."""

from __future__ import annotations

import asyncio  # noqa: TID251 - runs real processes, and the proxies between them
import ctypes
import inspect
import os
import random  # noqa: TID251 - picks ports
import signal
import socket
import string
import subprocess
import sys
import time  # noqa: TID251 - gives real processes their time limits
from collections import deque
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import AsyncExitStack, ExitStack, suppress
from itertools import combinations
from pathlib import Path
from typing import Any, Self

from actonce.core.errors import ActonceError
from actonce.lab.dropping import set_dropping

NAMES = string.ascii_lowercase
PORTS = (25_000, 32_000)
"""Below the ports that systems give to outgoing connections: a dead replica's port must stay free for its return."""
PORTS_TRIED = 100
PORTS_RESERVED = 64
WAIT_LIMIT_S = 60.0
STOP_LIMIT_S = 5.0
POLL_INTERVAL_S = 0.02
TAIL_LINES = 20
READ_BYTES = 65_536

_PR_SET_PDEATHSIG = 1
_LIBC = ctypes.CDLL(None) if sys.platform == "linux" else None
_reservations: deque[int] = deque()


def free_port(count: int = 1) -> int:
    """The first of `count` consecutive TCP ports of this host that nobody listens on.

    A UDP socket with the same number reserves each port against other callers, in any process. It leaves the TCP port
    free, and is held for this process's latest `PORTS_RESERVED` ports.

    Raises:
        ActonceError: none can be had, as in a sandbox that forbids to listen.
    """
    why = ""
    for _ in range(PORTS_TRIED):
        first = random.SystemRandom().randrange(*PORTS)
        try:
            for port in range(first, first + count):
                _reserve(port)
        except OSError as error:
            why = str(error)
        else:
            return first
    raise ActonceError(f"no port of 127.0.0.1 can be had ({why}): a sandbox may forbid to listen")


def _reserve(port: int) -> None:
    with socket.socket(type=socket.SOCK_DGRAM) as reservation, socket.socket() as probe:
        reservation.bind(("127.0.0.1", port))
        probe.bind(("127.0.0.1", port))
        _reservations.append(reservation.detach())
    if len(_reservations) > PORTS_RESERVED:
        socket.close(_reservations.popleft())


class ChildFailed(ActonceError):
    """A process ended on its own, or did not reach a state in time. The message ends with its output."""


class Child:
    """A process that can be started again and again. Its methods block, except `akill`.

    It has its own session, so a Ctrl-C reaches only us. On Linux it dies with the thread that started it, even if we
    are killed.
    """

    process: subprocess.Popen[bytes]
    """The latest run."""

    def __init__(
        self,
        what: str,
        log: Path,
        environment: Mapping[str, str] | None = None,
        enter: Callable[[], None] | None = None,
    ) -> None:
        """
        Args:
            what: its name in messages.
            log: the file to which its output is appended.
            environment: its whole environment; by default ours.
            enter: runs in the new process, between fork and exec.
        """
        self.what = what
        self.log = log
        self.environment = environment
        self._enter = enter
        self._log_offset = 0
        self._should_run = False

    def start(self, command: Sequence[str], **options: Any) -> None:
        """Start the process. `options` are those of `subprocess.Popen`."""
        with self.log.open("ab") as log:
            self._log_offset = log.tell()
            streams: dict[str, Any] = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log}
            self.process = subprocess.Popen(
                command,
                env=self.environment,
                start_new_session=True,
                preexec_fn=_die_with(os.getpid(), self._enter),
                **streams | options,
            )
        self._should_run = True

    @property
    def pid(self) -> int:
        """Of the latest run."""
        return self.process.pid

    @property
    def is_running(self) -> bool:
        """Also true while it is frozen."""
        return self._should_run and self.process.poll() is None

    def output(self) -> str:
        """What the latest run has written to the log."""
        return self.log.read_bytes()[self._log_offset :].decode(errors="replace")

    def tail(self) -> str:
        """The end of its output, for an error."""
        return "\n".join(self.output().splitlines()[-TAIL_LINES:])

    def check(self) -> None:
        """Raise `ChildFailed` if it has ended on its own."""
        if self._should_run and not self.is_running:
            raise ChildFailed(f"{self.what} ended with status {self.process.returncode}:\n{self.tail()}")

    def until(self, what: str, condition: Callable[[], Any], limit_s: float = WAIT_LIMIT_S) -> Any:
        """Poll the condition and return its first true value.

        Raises:
            ChildFailed: the process ended before that, or the time is up.
        """
        deadline = time.monotonic() + limit_s
        while True:
            was_running = self.is_running  # read first: its last output may fulfil the condition
            if found := condition():
                return found
            if not was_running:
                self.check()
            if time.monotonic() > deadline:
                raise ChildFailed(f"{self.what}: waited {limit_s:g} s for {what}:\n{self.tail()}")
            time.sleep(POLL_INTERVAL_S)

    def signal(self, number: signal.Signals) -> None:
        """Send a signal, if it runs."""
        if self.is_running:
            self.process.send_signal(number)

    def freeze(self) -> None:
        """Send SIGSTOP, and wait until all its threads stand still. Its sockets still accept connections."""
        self.signal(signal.SIGSTOP)
        os.waitpid(self.pid, os.WUNTRACED)

    def kill(self) -> None:
        """Send SIGKILL to this process alone, as in a crash, and wait until it is gone."""
        if self._should_run:
            self._should_run = False
            self.process.kill()
            self.process.wait()

    async def akill(self) -> None:
        """The same, without blocking the event loop in which proxies run."""
        if self._should_run:
            self._should_run = False
            self.process.kill()
            await asyncio.to_thread(self.process.wait)

    def stop(self, limit_s: float = STOP_LIMIT_S) -> int:
        """Send SIGTERM, then `wait`."""
        self.process.terminate()
        return self.wait(limit_s)

    def wait(self, limit_s: float = STOP_LIMIT_S) -> int:
        """The exit status of a process that is expected to end. It is killed after `limit_s`."""
        self._should_run = False
        with suppress(subprocess.TimeoutExpired):
            self.process.wait(limit_s)
        self.close()
        return self.process.returncode

    def close(self) -> None:
        """If it runs, kill it together with its process group."""
        self._should_run = False
        if hasattr(self, "process") and self.process.poll() is None:
            with suppress(ProcessLookupError, PermissionError):  # it ended just now; macOS raises the latter
                os.killpg(self.pid, signal.SIGKILL)
            self.process.wait()


def _die_with(parent: int, enter: Callable[[], None] | None) -> Callable[[], None] | None:
    """For the child, between fork and exec: `enter`, and prctl(2), PR_SET_PDEATHSIG."""
    if _LIBC is None:
        return enter
    prctl = _LIBC.prctl

    def prepare() -> None:
        if enter is not None:
            enter()
        prctl(_PR_SET_PDEATHSIG, int(signal.SIGKILL))
        if os.getppid() != parent:  # it died before we asked
            os._exit(1)

    return prepare


class Rig:
    """Processes that run inside `async with`. A subclass lists them in `children`, and starts them in `launch`."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.children: list[Child] = []
        self.stack = AsyncExitStack()
        """Unwound at the end. The children that still run after that are killed."""

    async def launch(self) -> None:
        """Start the processes, and wait until they are ready."""
        raise NotImplementedError

    async def __aenter__(self) -> Self:
        try:
            await self.launch()
        except BaseException as error:
            await self.__aexit__(type(error), error, error.__traceback__)
            raise
        return self

    async def __aexit__(self, *failure: Any) -> None:
        with ExitStack() as children:
            for child in self.children:
                children.callback(child.close)
            await self.stack.__aexit__(*failure)

    def check(self) -> None:
        """Raise `ChildFailed` if a process has ended on its own."""
        for child in self.children:
            child.check()

    async def until(
        self,
        what: str,
        condition: Callable[[], Awaitable[Any] | object],
        limit_s: float = WAIT_LIMIT_S,
        interval_s: float = POLL_INTERVAL_S,
    ) -> Any:
        """Poll the condition, which may be async, and return its first true value.

        Raises:
            ChildFailed: a process ended on its own, or the time is up.
        """
        deadline = time.monotonic() + limit_s
        while True:
            self.check()
            found = condition()
            if found := await found if inspect.isawaitable(found) else found:
                return found
            if time.monotonic() > deadline:
                tails = "".join(f"\n--- {child.what}\n{child.tail()}" for child in self.children if child.is_running)
                raise ChildFailed(f"waited {limit_s:g} s for {what}{tails}")
            await asyncio.sleep(interval_s)


class Network:
    """The addresses of some replicas, and who dials whom. Its proxies run inside `async with`.

    Replicas dial each other directly, except that a cuttable one has a single link to each other replica: the later
    name dials it through a proxy. The replicas must then advertise no address, or they would link around the proxies.
    """

    def __init__(self, addresses: dict[str, str], cuttable: Collection[str] = ()) -> None:
        self.addresses = addresses
        self.cuttable = cuttable
        self.cut_off: set[str] = set()
        """The replicas on the far side of the partition. They still reach each other."""
        self._proxies = {
            (dialer, target): Proxy(addresses[target])
            for target, dialer in combinations(addresses, 2)
            if target in cuttable or dialer in cuttable
        }
        self._proxy_addresses: dict[tuple[str, str], str] = {}

    @classmethod
    def local(cls, count: int, cuttable: int = 0) -> Self:
        """Replicas a, b, ... on free ports of this host. The last `cuttable` ones can be cut off."""
        names = NAMES[:count]
        return cls({name: f"127.0.0.1:{free_port()}" for name in names}, tuple(names[count - cuttable :]))

    async def __aenter__(self) -> Self:
        for pair, proxy in self._proxies.items():
            self._proxy_addresses[pair] = f"127.0.0.1:{await proxy.start()}"
        return self

    async def __aexit__(self, *_: object) -> None:
        for proxy in self._proxies.values():
            await proxy.stop()

    def joins(self, name: str) -> list[str]:
        """The addresses that this replica dials."""
        return [
            self._proxy_addresses.get((name, other), address)
            for other, address in self.addresses.items()
            if other != name and (other, name) not in self._proxies
        ]

    def cut(self, far_side: Collection[str] | None = None, *, drop: bool = False) -> None:
        """Separate these replicas from the others, in place of any earlier partition; by default the cuttable ones.

        With `drop`, packets are dropped instead of held: see `Proxy`.
        """
        far_side = set(self.cuttable if far_side is None else far_side)
        self.cut_off = far_side if len(far_side) < len(self.addresses) else set()  # else all are together
        for (one, other), proxy in self._proxies.items():
            if (one in self.cut_off) == (other in self.cut_off):
                proxy.heal()
            else:
                proxy.cut(drop=drop)

    def heal(self) -> None:
        """End the partition. Everything that it held back arrives."""
        self.cut(())


class Proxy:
    """Forwards connections on a port of its own to `target`, a `host:port`, and can partition them without root.

    During a partition, bytes are held in both directions. Connections stay up, new ones are accepted and held too, and
    a close waits behind its bytes. Both sides see a silent network. After healing, everything arrives in order.
    A cut with `drop` discards packets instead, so that after healing both sides' TCP must first retransmit.

    It differs from a direct connection in one way: a target that refuses connections looks like one that accepts and
    immediately resets them.
    """

    def __init__(self, target: str) -> None:
        host, _, port = target.rpartition(":")
        self._target = (host.strip("[]"), int(port))
        self._flowing = asyncio.Event()
        self._flowing.set()
        self._server: asyncio.Server | None = None
        self._connections: set[asyncio.Task[None]] = set()
        self._writers: set[asyncio.StreamWriter] = set()
        self._is_dropping = False

    async def start(self) -> int:
        """Listen on 127.0.0.1; returns the port."""
        self._server = await asyncio.start_server(self._connected, "127.0.0.1", 0)
        port: int = self._server.sockets[0].getsockname()[1]
        return port

    def cut(self, *, drop: bool = False) -> None:
        """From now on nothing passes. Cutting twice is cutting once. `drop` needs Linux: see `check_dropping`."""
        self._flowing.clear()
        self._set_dropping(drop)

    def heal(self) -> None:
        """All that waited goes on its way."""
        self._set_dropping(False)
        self._flowing.set()

    def _set_dropping(self, is_dropping: bool) -> None:
        if is_dropping == self._is_dropping:
            return
        assert self._server is not None
        self._is_dropping = is_dropping
        connected = (writer.get_extra_info("socket") for writer in self._writers if not writer.is_closing())
        for sock in (*self._server.sockets, *connected):
            set_dropping(sock, is_dropping)

    def _track(self, writer: asyncio.StreamWriter) -> asyncio.StreamWriter:
        """Put a connection under the present cut and later ones."""
        self._writers.add(writer)
        if self._is_dropping and not writer.is_closing():
            set_dropping(writer.get_extra_info("socket"), True)
        return writer

    async def stop(self) -> None:
        """Close the listener and reset all connections; what waited is lost."""
        if self._server is not None:
            self._server.close()
        for task in self._connections:
            task.cancel()
        await asyncio.gather(*self._connections, return_exceptions=True)

    def _connected(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        task = asyncio.get_running_loop().create_task(self._forward(reader, writer))
        self._connections.add(task)
        task.add_done_callback(self._connections.discard)

    async def _forward(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writers = [self._track(writer)]
        try:
            await self._flowing.wait()
            far_reader, far_writer = await asyncio.open_connection(*self._target)
            writers.append(self._track(far_writer))
            async with asyncio.TaskGroup() as group:
                group.create_task(self._pump(reader, far_writer))
                group.create_task(self._pump(far_reader, writer))
            for each in writers:  # ended in good order: what is still in their buffers leaves first
                each.close()
        except* OSError:  # a reset, or nobody there: pass it on
            pass
        finally:
            self._writers.difference_update(writers)
            for each in writers:
                if not each.is_closing():
                    each.transport.abort()

    async def _pump(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """One direction, to its end. Reads no further than it can write: what waits, waits where it came from."""
        while True:
            await self._flowing.wait()
            data = await reader.read(READ_BYTES)
            await self._flowing.wait()
            if not data:
                break
            writer.write(data)
            await writer.drain()
        writer.write_eof()
