"""`python -m tests.touched BASE` lists the files of slow tests that the changes since a commit concern most.

A file is chosen if it has changed itself. The cheapest of the related files follow, as far as `BUDGET_S` goes.
"""

import re
import subprocess
import sys
from pathlib import Path, PurePosixPath

from tests.plugins.costs import read_durations

ROOT = Path(__file__).resolve().parents[1]
BUDGET_S = 120
"""CPU time, as `durations.json` has it."""


def changed_files(base):
    def git(*arguments):
        return subprocess.run(["git", *arguments], cwd=ROOT, stdout=subprocess.PIPE, text=True, check=True).stdout

    changed = git("diff", "--name-only", "--merge-base", base) + git("ls-files", "--others", "--exclude-standard")
    return changed.splitlines()


def is_related(test, source, changed):
    """Whether a test file imports the changed module, or has the name of its folder in its path."""
    path = PurePosixPath(changed)
    if path.parts[0] == "tests":
        if path.name.startswith("test_"):
            return False
        module = ".".join(path.with_suffix("").parts)
        return path.parent == PurePosixPath(test).parent or f"from {module} import" in source
    module = ".".join(path.with_suffix("").parts[1:])
    if path.suffix == ".py" and f"from {module} import" in source:
        return True
    return path.parent.name != "runtime" and bool(re.search(rf"[/_]{re.escape(path.parent.name)}[/_.]", test))


def choose(changed, durations, read):
    """The chosen files, and the related ones that do not fit into the budget."""
    chosen = [file for file in changed if re.fullmatch(r"tests/(.*/)?test_\w+\.py", file) and read(file)]
    spent_s = sum(durations.get(file, 0) for file in chosen)
    left = []
    for test in sorted(durations.keys() - chosen, key=lambda file: (durations[file], file)):
        source = read(test)
        if source and any(is_related(test, source, file) for file in changed):
            spent_s += durations[test]
            (chosen if spent_s <= BUDGET_S else left).append(test)
    return chosen, left


def read_if_there(file):
    return (ROOT / file).read_text() if (ROOT / file).exists() else ""


def main():
    durations = {file: sum(cases.values()) for file, cases in read_durations(ROOT).items()}
    chosen, left = choose(changed_files(sys.argv[1]), durations, read_if_there)
    for file in chosen:
        print(file)
    for file in left:
        print(f"left out: {file} ({durations[file]:.0f} CPU s)", file=sys.stderr)


if __name__ == "__main__":
    main()
