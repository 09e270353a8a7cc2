"""All names in the user docs of the latest release still exist, except for those that `removed.txt` explains."""

import json

import pytest
from tests.marks import require
from tests.release.documented_names import FAULT_FINDERS
from tests.release.rig import HERE, RELEASE_0_9

pytestmark = pytest.mark.slow

SURFACE = json.loads((RELEASE_0_9 / "surface.json").read_text())
LIBRARIES = ("agents", "discord", "langgraph", "openai", "pydantic_ai", "slack_sdk", "telegram")
"""Documented modules import these."""


def removals():
    """The reason for each name in `removed.txt`."""
    rows = (line.partition("#") for line in (HERE / "removed.txt").read_text().splitlines())
    return {name.strip(): reason.strip() for name, _, reason in rows if name.strip()}


def covers(above, name):
    return name == above or (name.startswith(above) and name[len(above)] in ".(= ")


def faults(part, names, *, removed=()):
    """Return what is wrong with each name. Those below a faulty or a removed name are left out."""
    found = {}
    for name, facts in names.items():
        if any(covers(above, name) for above in (*removed, *found)):
            continue
        try:
            fault = FAULT_FINDERS[part](name, facts)
        except Exception as error:
            fault = f"raises {type(error).__name__}: {error}"
        if fault:
            found[name] = f"{fault} (in {facts['in']})"
    return found


@pytest.mark.promise("Programs keep working")
@pytest.mark.filterwarnings("ignore:'audioop' is deprecated")  # discord.py imports it
@pytest.mark.parametrize("part", SURFACE)
def test_each_name_can_be_used_as_documented(part):
    for library in LIBRARIES if part == "python" else ():
        require(library)
    assert faults(part, SURFACE[part], removed=removals()) == {}


def test_each_removal_has_a_reason_and_concerns_a_documented_name():
    names = [name for part in SURFACE.values() for name in part]
    for removed, reason in removals().items():
        assert reason, f"{removed} has no reason"
        assert any(covers(removed, name) for name in names), f"{removed} is not in surface.json"


@pytest.mark.parametrize(
    ("part", "name", "facts", "fault"),
    [
        ("python", "actonce.Nothing", {}, "raises AttributeError"),
        ("python", "actonce.Agent", {"required": []}, "now requires ['name']"),
        ("python", "actonce.Agent(nothing)", {}, "is gone"),
        ("python", "actonce.Agent(name)", {"position": 1}, "has another position"),
        ("python", "actonce.Agent(guard)", {"position": 99}, "can no longer be passed by position"),
        ("python", "actonce.Agent(guard)=nothing", {}, "raises ConfigError"),
        ("python", "actonce.Agent.nothing", {"is_field": True}, "is gone"),
        ("python", "actonce.TaskFailed", {"bases": ["actonce.ConfigError"]}, "is no longer caught"),
        ("cli", "actonce nothing", {}, "is refused"),
        ("cli", "actonce run --nothing", {}, "is refused"),
        ("http", "GET /nothing", {}, "is gone"),
        ("http", "POST /submit nothing", {}, "is gone"),
    ],
)
def test_a_break_is_reported_unless_it_is_listed(part, name, facts, fault):
    names = {name: facts | {"in": "a page"}}
    assert faults(part, names)[name].startswith(fault)
    assert faults(part, names, removed=[name]) == {}
