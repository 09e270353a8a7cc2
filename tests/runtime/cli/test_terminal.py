"""Quoted text never reaches a terminal as control sequences, whichever way a command prints it."""

import io
import json
import logging
import os
import pty
import re
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.agents import new_agent

import actonce.cli
from actonce import Replica
from actonce.cli import terminal
from actonce.cli.screen import make_screen
from actonce.core.controls import escape_controls

HOSTILE = "a\x1b[35mb\x1b]0;title\x07c\x9b1md\u202ee\x08f\rg\x1b]8;;http://link.example\x1b\\h[blink]i"
FORBIDDEN = ("\x1b[35m", "\x1b]", "\x07", "\x9b", "\u202e", "\x08", "f\rg")

# A command that knows nothing of escaping, as any new one may be.
CARELESS = f"""
import logging, sys, click
from actonce.cli.failure import Failure
from actonce.cli.main import commands, main
from actonce.cli.screen import make_screen
from actonce.cli.show import print_rendered
from actonce.cli.terminal import print_document
from rich.text import Text

TEXT = {HOSTILE!a}

@commands.command()
def careless():
    click.echo("echo " + TEXT)
    print("print", TEXT)
    sys.stderr.writelines(["lines ", TEXT, "\\n"])
    logging.warning("log %s", TEXT)
    print_document("document " + TEXT)
    print_rendered("markup " + TEXT)
    print_rendered(Text("styled " + TEXT, style="bold"))
    with make_screen("a", as_json=False) as screen:
        screen.event("view", "event " + TEXT)
        print("live", TEXT)
    Failure("failure " + TEXT).show()
    raise RuntimeError("crash " + TEXT)

main()
"""


@pytest.mark.slow
def test_a_careless_command_on_a_real_terminal():
    ours, theirs = pty.openpty()
    environment = {**os.environ, "TERM": "xterm", "COLUMNS": "200", "PYTHONIOENCODING": "ascii"}
    command = [sys.executable, "-c", CARELESS, "careless"]
    with subprocess.Popen(command, stdout=theirs, stderr=theirs, env=environment), open(ours, "rb", 0) as screen:
        os.close(theirs)
        data = b""
        with suppress(OSError):  # how Linux reports the end
            while more := screen.read(65_536):
                data += more
    shown = data.decode()
    assert [code for code in FORBIDDEN if code in shown] == []
    ways = ("echo", "print", "lines", "log", "document", "markup", "styled", "event", "live", "failure", "crash")
    assert [way for way in ways if f"{way} a" not in shown] == []
    assert shown.count("[blink]i") == len(ways)
    assert "\x1b[1mstyled" in shown, "our own styles pass"


def test_no_command_makes_a_console_of_its_own():
    """Its colours and cursor movements would be escaped."""
    files = Path(actonce.cli.__file__).parent.glob("*.py")
    assert [file.name for file in files if re.search(r"\bConsole\(", file.read_text())] == []


@given(st.text(st.sampled_from([*map(chr, range(0xA1)), "\u202e", "\u2066", "\ud83d", "\u05d0"])))
def test_escaping_leaves_no_control_and_keeps_the_value_of_json(text):
    assert escape_controls(text).replace("\r\n", "").translate({9: None, 10: None, 0xA0: None}).isprintable()
    assert json.loads(escape_controls(json.dumps(text, ensure_ascii=False))) == text


def test_ordinary_text_is_unchanged():
    text = "tab\tline\r\n\u0645\u06cc\u200c\u0631\u0648\u0645\u200f \U0001f469\u200d\U0001f4bb\n"
    assert escape_controls(text) == text


def test_a_redirected_document_is_not_escaped(monkeypatch):
    file = io.StringIO(newline="")
    monkeypatch.setattr(sys, "stdout", file)
    monkeypatch.setattr(sys, "stderr", io.StringIO())
    terminal.guard_output()
    terminal.print_document("page\x0c\u202e\r")
    print("\x0c")
    assert file.getvalue() == "page\x0c\u202e\r\n\\u000c\n"


def test_kept_colours_let_nothing_else_through(monkeypatch):
    file = io.StringIO(newline="")
    monkeypatch.setattr(sys, "stdout", file)
    monkeypatch.setattr(sys, "stderr", io.StringIO())
    terminal.guard_output()
    with terminal.styles_kept(True):
        print(HOSTILE)
        with make_screen("a", as_json=False) as screen:
            screen.event("view", HOSTILE)
    print(HOSTILE)
    assert [code for code in FORBIDDEN if code in file.getvalue()] == ["\x1b[35m"]
    assert file.getvalue().startswith("a\x1b[35mb")
    assert file.getvalue().count("\x1b") == 1


def test_the_logs_of_an_embedded_replica(tmp_path, caplog):
    Replica(new_agent("pond"), name="a", data=tmp_path)
    log = logging.getLogger("actonce.sources")
    log.warning("plain %s", "text")
    log.warning("quoted %s", HOSTILE, exc_info=ValueError(HOSTILE))
    written = "".join(map(logging.Formatter().format, caplog.records))
    assert [code for code in FORBIDDEN if code in written] == []
    assert written.count("[blink]i") == 2
    assert caplog.records[0].msg == "plain %s"
