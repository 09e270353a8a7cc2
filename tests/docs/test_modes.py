"""The README and the manual teach the recommended options. The examples and `actonce init` may lack only the guard."""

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
    "guides": [page for folder in ("guide", "howto", "operations") for page in (DOCS / folder).glob("*.md")],
}
MAY_LACK_THE_GUARD = ("init", "examples")
"""Released programs start these on two replicas, of which one would be no majority."""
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
def test_every_agent_has_the_recommended_options(group):
    modes = [mode for mode in MODES.split(", ") if not (group in MAY_LACK_THE_GUARD and mode.startswith("guard="))]
    agents = [(file.name, arguments) for file in FILES[group] for arguments in agent_arguments(file)]
    assert agents
    assert [(name, mode) for name, arguments in agents for mode in modes if mode not in arguments] == []
