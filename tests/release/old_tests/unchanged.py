"""Lists the test files that are still those of the latest release, so that `.ci/run` does not run them in two jobs.

A file is listed if the release's own tests include it with no excuse, and if it and all test code that it imports are
unchanged, byte for byte. Code that looks for other files of the checkout counts as changed.
"""

import ast
import os
import re
import tempfile
from functools import cache
from pathlib import Path

from tests.release.old_release import LATEST, SOURCE_VARIABLE, copy_of_release
from tests.release.old_tests.verdict import DIFFERENCES, listed_tests
from tests.release.program import ROOT

FOLDERS = ("tests/simulation/", "tests/runtime/features/")
READS_THE_CHECKOUT = re.compile(r"__file__|\bbenchmarks\b|\bexamples\b|docs/")


@cache
def used_files(root, file):
    """Return the paths that a file may import, and the `conftest.py` files of its folders below `tests/`."""
    modules = [folder / name for folder in file.parents[:-2] for name in ("conftest", "__init__")]
    for node in ast.walk(ast.parse((root / file).read_text())):
        if isinstance(node, ast.Import):
            modules += [Path(*alias.name.split(".")) for alias in node.names]
        elif isinstance(node, ast.ImportFrom):
            start = file.parents[node.level - 1] if node.level else Path()
            module = start.joinpath(*(node.module or "").split("."))
            modules += [module, *(module / alias.name for alias in node.names)]
    return {path for module in modules for path in (module.with_suffix(".py"), module / "__init__.py")}


def is_unchanged(test, current, released):
    seen = set()
    pending = {test}
    while pending:
        file = pending.pop()
        seen.add(file)
        text, old_text = ((root / file).read_text() if (root / file).exists() else None for root in (current, released))
        if text != old_text or READS_THE_CHECKOUT.search(text or ""):
            return False
        if text is not None:
            pending |= used_files(current, file) - seen
    return True


def main():
    excused = {Path(test.partition("::")[0]) for test in listed_tests(LATEST, DIFFERENCES)}
    folders = [ROOT / path for path in DIFFERENCES["releases"][LATEST]["selected"] if path.startswith(FOLDERS)]
    tests = {file.relative_to(ROOT) for folder in folders for file in folder.rglob("test_*.py")}
    with tempfile.TemporaryDirectory() as scratch:
        released = Path(scratch) / "release"
        copy_of_release(Path(os.environ.get(SOURCE_VARIABLE) or ROOT), LATEST, paths=["tests"], target=released)
        for test in sorted(tests - excused):
            if is_unchanged(test, ROOT, released):
                print(test)


if __name__ == "__main__":
    main()
