"""The README, the manual, the examples and the generated projects use the plain agent, with no safety option."""

import re

import pytest
from tests.docs.pages import DOCS, blocks

RUNTIME = DOCS.parent
TEMPLATES = [RUNTIME / "actonce/cli/init.py", RUNTIME / "actonce/cli/starter/app/bot.py"]
FILES = {
    "init": TEMPLATES,
    "readme": [RUNTIME.parent / "README.md"],
    "examples": [*RUNTIME.glob("examples/**/*.py"), RUNTIME / "deploy/bot.py"],
    "guides": [page for folder in ("guide", "howto", "operations") for page in (DOCS / folder).glob("*.md")],
}
SAFETY_OPTION = re.compile(r"\b(guard|replay|on_doubt)=")
CALL = re.compile(r"(\w+) = (actonce\.)?Agent\(((?:[^()]|\([^()]*\))*)\)")
FRAMEWORK_IMPORT = re.compile(r"^ *from (?:agents|pydantic_ai) import .*\bAgent\b", re.MULTILINE)


def agent_arguments(file):
    """Return the arguments of each `actonce.Agent` in a file. Two frameworks have a class of the same name."""
    code = "\n".join(block for _, block in blocks(file)) if file.suffix == ".md" else file.read_text(encoding="utf-8")
    is_ambiguous = FRAMEWORK_IMPORT.search(code)
    return [
        arguments for name, module, arguments in CALL.findall(code) if module or name == "agent" or not is_ambiguous
    ]


@pytest.mark.parametrize("group", FILES)
def test_no_agent_names_a_safety_option(group):
    agents = [(file.name, arguments) for file in FILES[group] for arguments in agent_arguments(file)]
    assert agents
    assert [(name, arguments) for name, arguments in agents if SAFETY_OPTION.search(arguments)] == []
