"""What `actonce run` prints: lines of JSON, plain lines, or a live table with lines above it."""

from __future__ import annotations

import errno
import json
import logging
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Protocol

import click
from rich.live import Live
from rich.logging import RichHandler
from rich.text import Text

from actonce.cli.console import make_console
from actonce.cli.show import cell, on_terminal, status_page
from actonce.cli.terminal import guarded_redirection

LOG_FORMAT = "%(asctime)s %(name)s: %(message)s"


class Screen(Protocol):
    """Where events go."""

    @property
    def wants_status(self) -> bool:
        """Whether `show` displays anything."""
        ...

    def event(self, kind: str, sentence: str, **facts: Any) -> None:
        """Something happened: `kind` and `facts` for programs, `sentence` for people."""
        ...

    def show(self, status: dict[str, Any]) -> None:
        """The facts of `/status`, as they are now."""
        ...

    def log_handler(self) -> logging.Handler:
        """Where log records of this process go."""
        ...

    def restore(self) -> None:
        """Restore the terminal immediately: the process is about to exit."""
        ...


@contextmanager
def make_screen(name: str, as_json: bool) -> Iterator[Screen]:
    """The screen that suits the output, while it is needed."""
    if as_json or not on_terminal():
        try:
            yield _Lines(name, as_json)
        finally:
            _flush_before_exit()
        return
    with Live(console=make_console(), auto_refresh=False) as live, guarded_redirection():
        yield _Table(name, live)


@contextmanager
def unread() -> Iterator[None]:
    """Ignore output errors: a closed reader or a full log disk is no reason to exit."""
    try:
        yield
    except OSError as error:
        if error.errno in (errno.EPIPE, errno.EIO):  # the reader ended, or its terminal was closed
            _silence()


def _flush_before_exit() -> None:
    """Flush now. If Python's own last flush hit a full disk, the exit status would be 120."""
    try:
        sys.stdout.flush()
    except OSError:
        _silence()


def _silence() -> None:
    os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())


class _Formatter(logging.Formatter):
    """Removes control characters other than line breaks, because logs quote untrusted text."""

    def format(self, record: logging.LogRecord) -> str:
        return "\n".join(map(cell, super().format(record).split("\n")))


class _Lines:
    def __init__(self, name: str, as_json: bool) -> None:
        self._name = name
        self._as_json = as_json
        self.wants_status = False

    def event(self, kind: str, sentence: str, **facts: Any) -> None:
        line = json.dumps({"event": kind, "replica": self._name, **facts}, ensure_ascii=False)
        with unread():
            click.echo(line if self._as_json else f"{self._name}: {cell(sentence)}")

    def show(self, status: dict[str, Any]) -> None:
        pass

    def log_handler(self) -> logging.Handler:
        handler = logging.StreamHandler()
        handler.setFormatter(_Formatter(LOG_FORMAT))
        return handler

    def restore(self) -> None:
        pass


class _Table:
    def __init__(self, name: str, live: Live) -> None:
        self._name = name
        self._live = live
        self.wants_status = True

    def event(self, kind: str, sentence: str, **facts: Any) -> None:
        style = "yellow" if kind in ("degraded", "alone", "founded") else "dim" if kind == "view" else ""
        with unread():
            self._live.console.print(Text(f"{self._name}: {cell(sentence)}", style=style))

    def show(self, status: dict[str, Any]) -> None:
        with unread():
            self._live.update(status_page(status), refresh=True)

    def log_handler(self) -> logging.Handler:
        handler = RichHandler(console=self._live.console, show_path=False)
        handler.setFormatter(_Formatter(logging.BASIC_FORMAT))
        return handler

    def restore(self) -> None:
        # No locks here, which the interrupted code may hold: the bytes that show the cursor again.
        os.write(self._live.console.file.fileno(), b"\x1b[?25h\n")
