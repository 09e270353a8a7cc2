"""The input and output of `actonce chat`. Answers go to stdout, and everything else to stderr."""

from __future__ import annotations

import sys
from contextlib import suppress

import click

from actonce.cli.console import make_console
from actonce.cli.stdin import stdin_lines
from actonce.core.controls import escape_controls


class Keyboard:
    """Lines from a terminal, with editing and history, or from a pipe."""

    def __init__(self) -> None:
        self.is_terminal = sys.stdin.isatty()
        self._lines = stdin_lines()
        self._edits = self.is_terminal and sys.stdout.isatty()
        if self._edits:
            with suppress(ImportError):
                import readline  # `input` uses it once it is imported

                if "libedit" not in (readline.__doc__ or ""):
                    readline.parse_and_bind("set enable-bracketed-paste on")  # pasted lines are one message

    def read(self, prompt: str) -> str | None:
        """The next line that is not blank; None at the end."""
        while (line := self._read_line(prompt)) == "":
            pass
        return line

    def discard_typed(self) -> None:
        """What was typed before a question appeared is no answer to it."""
        if self.is_terminal:
            with suppress(ImportError):
                import termios  # Windows has none

                termios.tcflush(sys.stdin, termios.TCIFLUSH)

    def _read_line(self, prompt: str) -> str | None:
        if not self._edits:
            click.echo(prompt if self.is_terminal else "", nl=False, err=True)
            return next(self._lines, None)
        try:
            return input(prompt).strip()
        except EOFError:
            click.echo()
            return None


def note(text: str, style: str = "dim") -> None:
    """Print a line that is not part of an answer."""
    make_console(stderr=True).print(text, style=style, soft_wrap=True)


class AnswerPrinter:
    """Prints one turn. A terminal sees it grow; a pipe gets text only at a question or the end, when it is final."""

    def __init__(self) -> None:
        self._streams = sys.stdout.isatty()
        self._text = ""
        self._printed = ""
        self._is_mid_line = False
        self._was_interrupted = False

    def add(self, delta: str) -> None:
        """More text has come."""
        self._text += delta
        if self._streams and not self._printed.startswith(self._text):
            self.flush()

    def reset(self) -> None:
        """The text starts again. Nothing shows that while it repeats what is printed."""
        self._text = ""

    def flush(self) -> None:
        """Bring the output in line with the text."""
        if not self._text.startswith(self._printed):
            self.end_line()
            note("[the answer starts again]", "yellow")
            self._printed = ""
        new = escape_controls(self._text.removeprefix(self._printed))
        self._printed = self._text
        if shown := new.lstrip("\n") if self._was_interrupted else new:
            self._is_mid_line = not shown.endswith("\n")
            self._was_interrupted = False
            click.echo(shown, nl=False)

    def end_line(self) -> None:
        """Make room for a note or a prompt."""
        if self._is_mid_line:
            click.echo()
        self._is_mid_line = False
        self._was_interrupted = True
