"""Loads a recipe of the manual, and runs it."""

import contextlib
import runpy

from tests.docs.pages import DOCS, blocks

from actonce.testing import Harness

ORDER = {"cents": 4000, "customer": "cus_1", "card": "pm_1"}


def recipe(library, folder):
    """Write the page's opening example and its recipe for this library into one file, and return that."""
    opening, *others = [code for language, code in blocks(DOCS / "howto" / "services.md") if language == "python"]
    (code,) = [code for code in others if f"import {library}\n" in code]
    (folder / "bot.py").write_text(opening + code)
    return folder / "bot.py"


@contextlib.contextmanager
def running(file, service):
    with Harness(runpy.run_path(str(file))["agent"]) as bot:
        service.clock = lambda: bot.now.timestamp()
        yield bot
