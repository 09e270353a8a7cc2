"""Run the own tests and guide examples of releases, unedited, against the current code.

    python -m tests.release.old_tests [--short] [RELEASE...]

It needs the extras `dev` and `integration-tests`, and the releases' source as `old_release.py` finds it.
"""

import argparse
import json
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.release.old_release import LATEST, SOURCE_VARIABLE, ReleaseUnavailable, copy_of_release
from tests.release.old_tests.verdict import DIFFERENCES, judge
from tests.release.program import ROOT, SOURCE_ROOTS, Program

HERE = Path(__file__).parent
TAKEN = ("tests", "benchmarks", "runtime", "pyproject.toml", "README.md")


def assemble(release, folder):
    """The release's tests, manual and examples around the current packages."""
    origin = Path(os.environ.get(SOURCE_VARIABLE) or ROOT).resolve()
    copy_of_release(origin, release, paths=TAKEN, target=folder)
    for package, root in SOURCE_ROOTS.items():
        shutil.rmtree(folder / root / package, ignore_errors=True)
        shutil.copytree(ROOT / root / package, folder / root / package)
    shutil.copy(HERE / "plugin.py", folder / "old_tests_plugin.py")
    shutil.copy(ROOT / "tests" / "plugins" / "app_digest.py", folder)
    shutil.copy(ROOT / "tests" / "plugins" / "harness_start.py", folder)
    shutil.copy(HERE / "differences.toml", folder)


def run(folder, tests):
    command = [sys.executable, "-m", "pytest", "-p", "old_tests_plugin", "-p", "no:randomly", "-n0", "-q", "-rN"]
    command += ["-p", "app_digest", "-p", "harness_start", "-p", "no:langsmith_plugin"]
    command += ["--tb=short", "--show-capture=no", "--continue-on-collection-errors", *tests]
    report = folder / "outcomes.json"
    status = subprocess.run(command, cwd=folder, env=Program(source=folder).environment(), check=False).returncode
    if status not in (0, 1) or not report.exists():
        sys.exit(f"The release's tests did not run to their end: pytest exited with status {status}.")
    return json.loads(report.read_text())


def check(release, *, is_short=False):
    """Run the release's tests once, print the verdict, and return whether it is good."""
    with tempfile.TemporaryDirectory() as scratch:
        folder = Path(scratch) / "release"
        try:
            assemble(release, folder)
        except ReleaseUnavailable as error:
            sys.exit(f"The tests of {release} are not available: {error}. Set {SOURCE_VARIABLE}.")
        selected = DIFFERENCES["releases"][release]["selected"]
        outcomes = run(folder, [f"--edited-in={ROOT}", *selected] if is_short else selected)
    verdict = judge(release, outcomes)
    for label, errors in (("excused", verdict.excused), ("FAILED", verdict.failed)):
        for test, error in errors.items():
            print(f"{label} {test}\n    {error.splitlines()[0][:200]}")
    for fault in verdict.faults:
        print(f"FAILED: {fault}")
    counts = (
        f"{verdict.passed} passed, {len(verdict.excused)} excused by differences.toml, {len(verdict.failed)} failed"
    )
    print(f"{release}: {counts}", flush=True)
    return not (verdict.failed or verdict.faults)


def main(arguments=None):
    known = list(DIFFERENCES["releases"])
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("releases", nargs="*", metavar="RELEASE", help=f"default: {' '.join(known)}")
    parser.add_argument("--short", action="store_true", help=f"only {LATEST}: its guides, and the tests edited since")
    options = parser.parse_args(arguments)
    releases = options.releases or ([LATEST] if options.short else known)
    if unknown := [release for release in releases if release not in known]:
        parser.error(f"differences.toml selects no tests of {unknown[0]}: name {' or '.join(known)}")
    failing = [release for release in releases if not check(release, is_short=options.short)]
    sys.exit(f"The tests of {' and '.join(failing)} fail." if failing else 0)


if __name__ == "__main__":
    main()
