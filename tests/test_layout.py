"""The folders of tests are as "Layout" in `README.md` describes them.

As in `test_tidy.py`, each rule lists the violations in a tree, and also runs on a planted tree.
"""

import re
from pathlib import PurePosixPath

import pytest
from tests.checkout import ROOT

GROUPS = ("runtime", "runtime/features", "integrations", "simulation")
"""These hold folders of tests and the helpers that those share, but no tests of their own."""

TESTED_ELSEWHERE = {"integrations": "integrations", "loop": "integrations/loop", "sim": "simulation/simulator"}
"""The packages whose tests are neither in `runtime/` nor in a folder of `simulation/` with their name."""


def files_of_tests(root):
    tests = root / "tests"
    return sorted(PurePosixPath(path.relative_to(tests).as_posix()) for path in tests.rglob("test_*.py"))


def folders_with_tests(root):
    return {str(folder) for file in files_of_tests(root) for folder in file.parents}


def source_packages(root):
    """The packages of the runtime, such as `mesh`, and its features, such as `features/waits`."""
    source = root / "runtime/actonce"
    files = [*source.glob("*/__init__.py"), *source.glob("features/*/__init__.py")]
    return sorted(file.parent.relative_to(source).as_posix() for file in files)


def subfolders(folders, parent):
    return sorted(folder for folder in folders if folder != "." and str(PurePosixPath(folder).parent) == parent)


def loose_tests(root):
    for file in files_of_tests(root):
        if str(file.parent) in GROUPS:
            yield f"tests/{file}: move it into the folder of the package or feature that it tests"


def folders_without_a_package(root):
    folders = folders_with_tests(root)
    known = {*source_packages(root), "examples"}
    for folder in subfolders(folders, "runtime") + subfolders(folders, "runtime/features"):
        if folder.removeprefix("runtime/") not in known:
            yield f"tests/{folder}: runtime/actonce has no such package"


def packages_without_a_folder(root):
    folders = folders_with_tests(root)
    for package in source_packages(root):
        places = {f"runtime/{package}", f"simulation/{package.removeprefix('features/')}"}
        if folders.isdisjoint(places) and TESTED_ELSEWHERE.get(package) not in folders:
            yield f"runtime/actonce/{package} has no folder of tests"


def undescribed_folders(root):
    """The README names each folder of `tests/` and of `tests/integrations/` that has tests."""
    readme = (root / "tests/README.md").read_text(encoding="utf-8")
    layout = readme.partition("\n## Layout\n")[2].partition("\n## ")[0]
    described = set(re.findall(r"`([\w/]+)/`", layout))
    folders = folders_with_tests(root)
    for folder in subfolders(folders, ".") + subfolders(folders, "integrations"):
        if folder not in described:
            yield f'tests/{folder}: describe it under "Layout" in tests/README.md'


RULES = (loose_tests, folders_without_a_package, packages_without_a_folder, undescribed_folders)

README = "# Tests\n\n## Layout\n\n`runtime/`, `simulation/`, `integrations/`, `integrations/loop/`\n\n## More\n\n`new/`"
ORDERLY = (
    "runtime/actonce/loop/__init__.py",
    "runtime/actonce/mesh/__init__.py",
    "runtime/actonce/features/__init__.py",
    "runtime/actonce/features/rates/__init__.py",
    "runtime/actonce/features/waits/__init__.py",
    "tests/integrations/loop/test_a.py",
    "tests/runtime/harness.py",
    "tests/runtime/mesh/test_a.py",
    "tests/runtime/features/waits/test_a.py",
    "tests/simulation/rates/test_a.py",
)
PLANTED = (
    (loose_tests, "tests/integrations/test_a.py"),
    (loose_tests, "tests/runtime/features/test_a.py"),
    (folders_without_a_package, "tests/runtime/new/test_a.py"),
    (folders_without_a_package, "tests/runtime/features/new/deeper/test_a.py"),
    (packages_without_a_folder, "runtime/actonce/new/__init__.py"),
    (packages_without_a_folder, "runtime/actonce/features/new/__init__.py"),
    (undescribed_folders, "tests/new/test_a.py"),
    (undescribed_folders, "tests/integrations/new/test_a.py"),
)


def plant(root, *names):
    for name in names:
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).touch()


@pytest.mark.parametrize("rule", RULES)
def test_this_repository(rule):
    assert "features/waits" in source_packages(ROOT)
    assert list(rule(ROOT)) == []


@pytest.mark.parametrize(("rule", "stray"), PLANTED)
def test_a_planted_violation_is_caught(rule, stray, tmp_path):
    plant(tmp_path, *ORDERLY)
    (tmp_path / "tests/README.md").write_text(README, encoding="utf-8")
    assert list(rule(tmp_path)) == []

    plant(tmp_path, stray)
    assert len(list(rule(tmp_path))) == 1
