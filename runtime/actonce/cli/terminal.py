"""The one way from the command line to a terminal.

`main` guards stdout and stderr, so whatever a command, a log handler or an agent prints is escaped, also in a pipe or a
log file, which reach a terminal later. Only the consoles of `make_console` may send control sequences, and only their
own.
"""

from __future__ import annotations

import codecs
import io
import sys
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, redirect_stderr, redirect_stdout
from typing import Any, ClassVar, TextIO, cast

import click

from actonce.core.controls import escape_all_but_styles, escape_controls


class _GuardedStream:
    """A text stream that escapes what is written to it."""

    keeps_styles: ClassVar[bool] = False

    def __init__(self, stream: TextIO) -> None:
        self.unguarded = stream

    def write(self, text: str) -> int:
        self.unguarded.write(escape_all_but_styles(text) if self.keeps_styles else escape_controls(text))
        return len(text)

    def writelines(self, lines: Iterable[str]) -> None:
        for line in lines:
            self.write(line)

    def __getattr__(self, name: str) -> Any:
        return getattr(self.unguarded, name)


def guard_output() -> None:
    """Escape all further output of this process to stdout and stderr, the traceback of a crash included."""
    sys.stdout = _guarded(sys.stdout)
    sys.stderr = _guarded(sys.stderr)


@contextmanager
def guarded_redirection() -> Iterator[None]:
    """Guard the streams that a live display has put in place. They would turn colours and links into styles."""
    with redirect_stdout(_guarded(sys.stdout)), redirect_stderr(_guarded(sys.stderr)):
        yield


@contextmanager
def styles_kept(keep: bool) -> Iterator[None]:
    """Let colours through the guarded streams, for an agent's own output. A screen escapes its text by itself."""
    _GuardedStream.keeps_styles = keep
    try:
        yield
    finally:
        _GuardedStream.keeps_styles = False


def _guarded(stream: TextIO | None) -> TextIO | None:
    if stream is None or isinstance(stream, _GuardedStream):
        return stream
    if isinstance(stream, io.TextIOWrapper):
        is_ascii = codecs.lookup(stream.encoding).name == "ascii"  # click would write UTF-8 past such a stream
        stream.reconfigure(encoding="utf-8" if is_ascii else None, errors="backslashreplace")
    return cast(TextIO, _GuardedStream(stream))


def unguarded(stream: TextIO) -> TextIO:
    """The stream behind a guard."""
    return stream.unguarded if isinstance(stream, _GuardedStream) else stream


def print_document(text: str) -> None:
    """Print a stored text: escaped on a terminal, and unchanged where a program or a file receives it."""
    click.echo(text, file=sys.stdout if sys.stdout.isatty() else unguarded(sys.stdout))
