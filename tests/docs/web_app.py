"""Makes the edits of the guide "Start from a web app" in a project of `actonce init --web`."""

import re

from tests.docs.pages import DOCS, blocks


def add_tool(project):
    page = blocks(DOCS / "howto" / "web-app.md")
    tool, sink, phrase, test, _ = (code for language, code in page if language == "python")
    replace_once(project / "app" / "bot.py", r"^TOOLS\b.*\n", f"{tool}\n{sink}")
    replace_once(project / "app" / "stand_in.py", r'^(?=.*"show me")', phrase)
    replace_once(project / "tests" / "test_bot.py", r"\Z", f"\n\n{test}")


def replace_once(file, pattern, text):
    edited, count = re.subn(pattern, lambda _: text, file.read_text(encoding="utf-8"), flags=re.MULTILINE)
    assert count == 1, f"{file.name} has {count} places for the guide's code"
    file.write_text(edited, encoding="utf-8")
