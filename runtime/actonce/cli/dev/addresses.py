"""Where the replicas of `actonce dev` listen, and how `actonce chat` finds them."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from actonce.core.cells import HOME

HOST = "127.0.0.1"
NAMES = ("a", "b", "c")
CELLS = {HOME: NAMES, "two": ("d", "e", "f"), "three": ("g", "h", "i"), "four": ("j", "k", "l")}
DEFAULT_PORT = 7420
PORT_FILE = Path("actonce-data") / "dev.port"
"""Holds a port other than the default. It counts only while it is locked, so a killed `actonce dev` misleads nobody."""


def addresses_from(port: int, cell: str = HOME) -> dict[str, str]:
    """Each replica's address."""
    first = port + len(NAMES) * list(CELLS).index(cell)
    return {name: f"{HOST}:{first + index}" for index, name in enumerate(CELLS[cell])}


@contextmanager
def published(port: int) -> Iterator[None]:
    """Let commands in this folder find the port, unless the folder is read-only or has another `actonce dev`."""
    with ExitStack() as held:
        if port != DEFAULT_PORT:
            with suppress(OSError):
                PORT_FILE.parent.mkdir(exist_ok=True)
                file = held.enter_context(PORT_FILE.open("a"))
                lock(file.fileno())
                held.callback(PORT_FILE.unlink, missing_ok=True)
                file.truncate(0)
                print(port, file=file, flush=True)
        yield


def find_addresses() -> list[str]:
    """Those of the `actonce dev` that runs in this folder, or else the default ones."""
    port = DEFAULT_PORT
    with suppress(OSError, ValueError, ImportError), PORT_FILE.open() as file:
        try:
            lock(file.fileno())
        except BlockingIOError:
            port = int(file.read())
    return list(addresses_from(port).values())


def lock(descriptor: int) -> None:
    import fcntl  # Windows has none, and can still chat

    fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
