"""Runs a guide as a reader would: its Python blocks form one file, whose `test_` functions show the outcomes."""

import contextlib
import runpy
import shlex
from pathlib import Path

from tests.docs.pages import blocks, commands, page

from actonce import Replica
from actonce.testing import Harness


def load(guide, *, without=()):
    """Execute the guide's Python blocks as `bot.py` in the current folder, and return its globals.

    Args:
        without: for each block that is a program of its own, a text that only this block contains.
    """
    code = [block for language, block in blocks(page(guide)) if language == "python"]
    for text in without:
        (other,) = (block for block in code if text in block)
        code.remove(other)
    file = Path("bot.py").resolve()
    file.write_text("\n\n".join(code), encoding="utf-8")
    return runpy.run_path(str(file))


def run_tests(example):
    """Call each test of a loaded guide with the fixture `run_agent`."""
    tests = [test for name, test in example.items() if name.startswith("test_")]
    assert tests
    for test in tests:
        with contextlib.ExitStack() as harnesses:
            test(lambda agent, **options: harnesses.enter_context(Harness(agent, **options)))


def command(guide, prefix):
    """Return the words of the guide's first command with this prefix."""
    consoles = [block for language, block in blocks(page(guide)) if language == "console"]
    return shlex.split(next(line for block in consoles for line in commands(block) if line.startswith(prefix)))


def start(agent):
    """A real replica on a free port, for the examples that need a client or HTTP."""
    return Replica(agent, name="a", data="data", listen="127.0.0.1:0", new=True)
