"""Reads the code blocks of the manual, so that tests run what a reader would copy."""

import re
from pathlib import Path

DOCS = Path(__file__).resolve().parents[2] / "runtime" / "docs"
PROGRAMS = Path(__file__).with_name("replay_programs.md")
"""Programs with transcripts for the rules that the manual states without an example."""


def page(name: str) -> Path:
    """Return the page with this name, such as "guide/tasks". A name without a folder is that of a how-to guide."""
    return DOCS / f"{name}.md" if "/" in name else DOCS / "howto" / f"{name}.md"


def blocks(file: Path) -> list[tuple[str, str]]:
    """Return (language, content) for each fenced block, in order."""
    return re.findall(r"^```(\w+)\n(.*?)^```$", file.read_text(encoding="utf-8"), re.MULTILINE | re.DOTALL)


def commands(block: str) -> list[str]:
    """Split a console block into commands, joining continued lines."""
    return block.replace("\\\n", "").splitlines()
