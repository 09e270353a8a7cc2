"""Everything that was public in a release is still there. Additions are allowed; whatever breaks a caller fails."""

import re
from dataclasses import dataclass, field

import pytest
from tests.marks import require
from tests.release import surface
from tests.release.rig import FORMATS, RELEASE_FOLDERS, Rig


@pytest.fixture(params=[*FORMATS, *RELEASE_FOLDERS], ids=lambda folder: folder.name)
def released(request):
    return surface.released(request.param)


@pytest.fixture(scope="module")
def served(tmp_path_factory):
    with Rig(fixtures=FORMATS[0], folder=tmp_path_factory.mktemp("served")) as rig:
        return surface.served(rig)


@pytest.fixture(scope="module")
def commands():
    return surface.commands()


@dataclass
class Parameters:
    positional: list[str] = field(default_factory=list)
    """In order. A positional-only parameter is known by its index, because its name may change."""
    keyword: set[str] = field(default_factory=set)
    required: set[str] = field(default_factory=set)
    variadic: set[int] = field(default_factory=set)
    """1 for `*args`, 2 for `**kwargs`."""


def parse(signature):
    found = Parameters()
    keyword_only = False
    for word in re.findall(r"[^\s,()]+", signature.removeprefix("async ")):
        if word == "/":
            found.required = {str(found.positional.index(name)) for name in found.required}
            found.positional = [str(index) for index in range(len(found.positional))]
            found.keyword = set()
        elif word.startswith("*"):
            keyword_only = True
            if word != "*":
                found.variadic.add(word.count("*"))
        else:
            name = word.rstrip("=")
            found.keyword.add(name)
            if not keyword_only:
                found.positional.append(name)
            if not word.endswith("="):
                found.required.add(name)
    return found


def is_compatible(old, new):
    """Whether the new signature accepts every call that the old one did."""
    if not old or old == new:
        return True
    if not new or old.startswith("async") != new.startswith("async"):
        return False
    before = parse(old)
    after = parse(new)
    return (
        after.positional[: len(before.positional)] == before.positional
        and before.keyword <= after.keyword
        and after.required <= before.required
        and before.variadic <= after.variadic
    )


def broken_names(old, new):
    for name, signature in old.items():
        if name not in new:
            yield f"gone: {name}"
        elif not is_compatible(signature, new[name]):
            yield f"changed: {name} from {signature} to {new[name]}"


def missing(old, new):
    for name, items in old.items():
        if name not in new:
            yield f"gone: {name}"
        else:
            yield from (f"gone: {item} of {name}" for item in items if item not in new[name])


@pytest.mark.filterwarnings("ignore:'audioop' is deprecated")  # discord.py imports it
@pytest.mark.parametrize("extras", [False, pytest.param(True, marks=pytest.mark.slow)], ids=["core", "extras"])
def test_names_and_signatures(released, extras):
    def is_selected(name):
        return name.startswith(tuple(surface.EXTRAS)) == extras

    for library in surface.EXTRAS.values() if extras else ():
        require(library)
    old = {name: signature for name, signature in released["names"].items() if is_selected(name)}
    assert list(broken_names(old, surface.names(filter(is_selected, released["roots"])))) == []


@pytest.mark.slow
def test_commands_and_flags(released, commands):
    assert list(missing(released["commands"], commands)) == []


@pytest.mark.slow
def test_routes_and_metrics(released, served):
    assert list(missing(released["routes"], served["routes"])) == []
    assert list(missing(released["metrics"], served["metrics"])) == []


@pytest.mark.parametrize(
    ("old", "new", "compatible"),
    [
        ("(a)", "(a, b=)", True),
        ("(a)", "(a=)", True),
        ("(a, /)", "(b, /)", True),
        ("(a, *, b=)", "(a, b=)", True),
        ("(a)", "(b)", False),
        ("(a)", "(a, b)", False),
        ("(a=)", "(a)", False),
        ("(a, b)", "(b, a)", False),
        ("(a, b=)", "(a, *, b=)", False),
        ("(*, a=)", "()", False),
        ("(a, **more)", "(a)", False),
        ("(a)", "async (a)", False),
        ("(a)", "", False),
    ],
)
def test_a_signature_that_breaks_a_caller_is_reported(old, new, compatible):
    assert is_compatible(old, new) is compatible


def test_a_removal_is_reported():
    assert list(broken_names({"f": "()"}, {"g": "()"})) == ["gone: f"]
    assert list(missing({"run": ["--a", "--b"], "stop": []}, {"run": ["--a", "--c"]})) == [
        "gone: --b of run",
        "gone: stop",
    ]
