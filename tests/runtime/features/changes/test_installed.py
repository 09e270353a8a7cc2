"""An app of two packages acts alike from a folder, from a zip file, and installed as one distribution or as two."""

import subprocess
import sys
import zipfile

import pytest
from tests.release.program import CURRENT

pytestmark = pytest.mark.slow

MODELS = """
import threading

class Line:
    __slots__ = ("cents",)

    def __init__(self, cents):
        self.cents = cents

class Quote:
    def __init__(self):
        self.lines = [Line(10000)]
        self.file = None

    def close(self):
        self.lines[0].cents -= 2500
        self.lines.append(Line(1))

VISITS = {"count": 0}

def visit(visits):
    visits["count"] += 1
"""
SHOP = """
import logging, threading
from actonce import Agent
from actonce.testing import Harness
import models

logging.disable(logging.CRITICAL)
agent = Agent("shop")

class Till:
    def __init__(self):
        self.lock, self.on_open, self.opened = threading.Lock(), print, 0

    def open(self):
        self.opened += 1

@agent.task("order")
async def order(ctx, has_file):
    quote, till = models.Quote(), Till()
    await ctx.step("close", quote.close)
    await ctx.step("open", till.open)
    with ctx.may_differ():
        await ctx.step("visit", models.visit, models.VISITS)
    if has_file:
        await ctx.step("attach", lambda quote: setattr(quote, "file", iter([])), quote)
    await ctx.sleep("1h")
    return [[line.cents for line in quote.lines], till.opened, models.VISITS["count"]]

def main():
    with Harness(agent) as bot:
        good, bad = bot.submit("order", False), bot.submit("order", True)
        bot.skip("2h")
        print(good.result(), bad.state)
"""
FILES = {"shop/__init__.py": SHOP, "models/__init__.py": MODELS}


PUBLISHED = "License: MIT\n"
WITH_LOCK = {"models/__init__.py": MODELS.replace("self.file = None", "self.file = threading.Lock()")}


def listed(distribution, *files, metadata=""):
    folder = f"{distribution}-1.0.dist-info"
    return {f"{folder}/RECORD": "".join(f"{file},sha256=0,1\n" for file in files), f"{folder}/METADATA": metadata}


@pytest.mark.parametrize(
    ("place", "others"),
    [
        ("src", WITH_LOCK),
        ("app.zip", WITH_LOCK),
        ("site-packages", WITH_LOCK),
        ("site-packages", WITH_LOCK | listed("shop", *FILES, metadata=PUBLISHED)),
        ("site-packages", WITH_LOCK | listed("shop", "shop/__init__.py") | listed("models", "models/__init__.py")),
        ("site-packages", listed("models", "models/__init__.py", metadata=PUBLISHED)),
    ],
    ids=["folder", "zip", "copied", "one distribution", "two distributions", "a library that holds only data"],
)
def test_the_outcome_is_the_same(place, others, tmp_path):
    root = tmp_path / place
    for name, text in (FILES | others).items():
        if place.endswith(".zip"):
            with zipfile.ZipFile(root, "a") as archive:
                archive.writestr(name, text)
        else:
            (root / name).parent.mkdir(parents=True, exist_ok=True)
            (root / name).write_text(text)
    command = [sys.executable, "-c", f"import sys; sys.path.append({str(root)!r}); import shop; shop.main()"]
    printed = subprocess.check_output(command, cwd=tmp_path, env=CURRENT.environment(), text=True)
    assert printed.strip() == "[[7500, 1], 1, 2] failed"
