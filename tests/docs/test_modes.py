"""The README, the guides and the examples create agents in the modes that `actonce init` writes."""

import re

import pytest
from tests.docs.pages import DOCS, blocks
from tests.docs.transcripts import MODES

RUNTIME = DOCS.parent
TEMPLATES = [RUNTIME / "actonce/cli/init.py", RUNTIME / "actonce/cli/starter/app/bot.py"]
FILES = {
    "init": TEMPLATES,
    "readme": [RUNTIME.parent / "README.md"],
    "examples": list(RUNTIME.glob("examples/**/*.py")),
    "guides": [
        page
        for folder in (".", "howto", "concepts", "operations")
        for page in (DOCS / folder).glob("*.md")
        if page.name != "upgrade.md"
    ],
}
CALL = re.compile(r"(\w+) = (actonce\.)?Agent\(((?:[^()]|\([^()]*\))*)\)")
FRAMEWORK_IMPORT = re.compile(r"^from (?:agents|pydantic_ai) import .*\bAgent\b", re.MULTILINE)


def agent_arguments(file):
    """Return the arguments of each `actonce.Agent` in a file. Two frameworks have a class of the same name."""
    code = "\n".join(block for _, block in blocks(file)) if file.suffix == ".md" else file.read_text(encoding="utf-8")
    is_ambiguous = FRAMEWORK_IMPORT.search(code)
    return [
        arguments for name, module, arguments in CALL.findall(code) if module or name == "agent" or not is_ambiguous
    ]


@pytest.mark.parametrize("group", FILES)
def test_every_agent_is_exact_and_pauses(group):
    agents = [(file.name, arguments) for file in FILES[group] for arguments in agent_arguments(file)]
    assert agents
    assert [(name, mode) for name, arguments in agents for mode in MODES.split(", ") if mode not in arguments] == []
