"""Reads the code blocks of the manual, so that tests run what a reader would copy."""

import re
from pathlib import Path

DOCS = Path(__file__).resolve().parents[2] / "runtime" / "docs"


def blocks(page: Path) -> list[tuple[str, str]]:
    """Return (language, content) for each fenced block, in order."""
    return re.findall(r"^```(\w+)\n(.*?)^```$", page.read_text(encoding="utf-8"), re.MULTILINE | re.DOTALL)


def commands(block: str) -> list[str]:
    """Split a console block into commands, joining continued lines."""
    return block.replace("\\\n", "").splitlines()
