"""What a reader copies passes `mypy --strict` and pyright: the README, the guide, the examples, and `actonce init`.

All of it goes into one folder, so that each checker reads the libraries only once. A block keeps the line numbers of
its page, so `guide_tasks/app.py:40` in a failure means line 40 of `guide/tasks.md`.
"""

import json
import os
import re
import shutil
import subprocess
import sys
from collections import defaultdict

import pytest
from click.testing import CliRunner
from tests.docs.pages import DOCS, blocks
from tests.docs.transcripts import Example
from tests.integrations.node_pages import find_node
from tests.marks import require

from actonce.cli.main import commands

pytestmark = pytest.mark.slow

ROOT = DOCS.parents[1]
SOURCE_ROOTS = [str(ROOT / name) for name in ("crdt", "transports", "runtime")]
WAIT_S = 280

PAGES = {"readme": ROOT / "README.md", **{f"guide_{page.stem}": page for page in DOCS.glob("guide/*.md")}}
OTHER_FILES = {
    "readme": {"Replica(": "main.py", "explore(": "test_bot.py"},
    "guide_tasks": {"client: Client": "app.py", "import Client": "app.py"},
    "guide_testing": {"def test_": "test_bot.py"},
}
"""A page's blocks form its `bot.py`, except for those that contain one of these texts."""

READERS_OWN_AGENT = "from typing import Any\n\ndef __getattr__(name: str) -> Any: ...\n"
"""Stands for `app.mine`, which the examples in `integrations/web_app/` leave to the reader."""

ABOVE_THE_DIFF = """\
from actonce import Agent, Context

agent = Agent("shop")

async def check_fraud(euros: int) -> None: ...
async def pay(euros: int) -> None: ...
"""
"""What the diff in `guide/changes.md` leaves out."""

MISTAKES = """\
from openai import AsyncOpenAI

from actonce import Context
from actonce.testing import Harness
from guide_tasks.bot import ask_model, chapter

async def handler(ctx: Context, bot: Harness) -> None:
    AsyncOpenAI(api_key=7)  # wrong
    await ctx.step("write", ask_model, 7)  # wrong
    await ctx.spawn(chapter, 7)  # wrong
    bot.submit(chapter, "owls").result().append(7)  # wrong
"""
"""A checker that does not find these has not read the libraries, and would pass anything."""
WRONG_LINES = {f"mistakes.py:{number}" for number, line in enumerate(MISTAKES.splitlines(), 1) if "# wrong" in line}

MYPY_SETTINGS = """\
[mypy]
strict = True
explicit_package_bases = True
follow_imports = silent

# These ship no types.
[mypy-django.*,feedparser]
ignore_missing_imports = True

# To read these would take mypy another minute. Pyright, which reads only what is used, checks the calls of them.
[mypy-agents.*,anthropic.*,google.*,langchain_core.*,langchain_openai.*,langgraph.*,pydantic_ai.*,sqlalchemy.*]
follow_imports = skip
follow_imports_for_stubs = True

[mypy-aiohttp.*,discord.*,mcp.*,numpy.*,sentry_sdk.*,slack_sdk.*,telegram.*,rich.*]
follow_imports = skip
follow_imports_for_stubs = True

[mypy-examples.integrations.langgraph_mail]
disallow_untyped_decorators = False
"""


def write_page(page, package):
    """Write the Python blocks of a page into the files that its reader would have."""
    text = page.read_text(encoding="utf-8")
    other_files = OTHER_FILES.get(package.name, {})
    files = defaultdict(list)
    for language, block in blocks(page):
        if language == "python":
            name = next((name for mark, name in other_files.items() if mark in block), "bot.py")
            lines_above = text.partition(f"```python\n{block}```")[0].count("\n") + 1
            files[name] += [""] * (lines_above - len(files[name])) + block.splitlines()
    package.mkdir()
    for name, lines in files.items():
        (package / name).write_text("\n".join(lines) + "\n", encoding="utf-8")


def write_diff(page, file):
    (diff,) = (block for language, block in blocks(page) if language == "diff")
    file.write_text(ABOVE_THE_DIFF + Example(page.stem, "diff", diff, "").source(deployed=True))


def import_own_bot(package):
    """Many of the programs have a `bot.py`, and one run of a checker can tell them apart only by their packages."""
    for file in package.glob("*.py"):
        source = file.read_text(encoding="utf-8")
        file.write_text(source.replace("from bot import", f"from {package.name}.bot import"), encoding="utf-8")


@pytest.fixture(scope="module")
def programs(tmp_path_factory):
    require("openai")
    folder = tmp_path_factory.mktemp("programs").resolve()
    for arguments in (["--web", str(folder)], [str(folder / "init")]):
        assert CliRunner().invoke(commands, ["init", *arguments]).exit_code == 0
    for name, page in PAGES.items():
        write_page(page, folder / name)
    write_diff(PAGES["guide_changes"], folder / "guide_changes" / "deployed.py")
    for name in ("init", *PAGES):
        import_own_bot(folder / name)
    shutil.copytree(DOCS.parent / "examples", folder / "examples")
    shutil.copy(DOCS.parent / "deploy" / "bot.py", folder / "deployed_bot.py")
    (folder / "app" / "mine.py").write_text(READERS_OWN_AGENT)
    (folder / "mistakes.py").write_text(MISTAKES)
    return folder


def report_of(command, folder, **variables):
    environment = {**os.environ, **variables}
    done = subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, timeout=WAIT_S)
    return (done.stdout + done.stderr).replace(f"{folder}/", "")


def lines_with_faults(report):
    return set(re.findall(r"^ *(\S+\.py:\d+)\S*(?: -)? (?:error|warning):", report, re.MULTILINE))


@pytest.mark.promise("The examples pass the type checkers")
def test_mypy_finds_only_the_planted_mistakes(programs):
    (programs / "mypy.ini").write_text(MYPY_SETTINGS)
    command = [sys.executable, "-m", "mypy", f"--cache-dir={os.devnull}", "."]
    report = report_of(command, programs, MYPYPATH=os.pathsep.join(SOURCE_ROOTS), PYTHONPATH="")
    assert lines_with_faults(report) == WRONG_LINES, report


@pytest.mark.promise("The examples pass the type checkers")
def test_pyright_finds_only_the_planted_mistakes(programs):
    node = find_node("pyright")
    pyright = subprocess.check_output([node, "--print", "require.resolve('pyright')"], text=True).strip()
    (programs / "pyrightconfig.json").write_text(json.dumps({"extraPaths": SOURCE_ROOTS}))
    report = report_of([node, pyright, "--pythonpath", sys.executable], programs)
    assert lines_with_faults(report) == WRONG_LINES, report
