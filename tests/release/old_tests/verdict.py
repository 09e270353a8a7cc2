"""Judges the outcomes of a release's tests by `differences.toml`."""

import tomllib
from dataclasses import dataclass, field
from pathlib import Path

from tests.release import surface
from tests.release.rig import HERE

DIFFERENCES = tomllib.loads(Path(__file__).with_name("differences.toml").read_text())
PASSING_SHARE_MIN = 0.9
"""Of the tests that pass on the release itself. Below that, too few still guard it."""


@dataclass
class Verdict:
    passed: int = 0
    excused: dict[str, str] = field(default_factory=dict)
    """By test or file: why it may fail."""
    failed: dict[str, str] = field(default_factory=dict)
    """By test or file: its error."""
    faults: list[str] = field(default_factory=list)
    """What is wrong with the run as a whole, or with the list."""


def public_modules(release):
    roots = surface.released(HERE / f"release-{release}")["roots"]
    return {root.rpartition(".")[0] for root in roots}


def is_internal(module, public):
    """False for another library too: a test that lacks one has not run."""
    return module.startswith("actonce") and not any(f"{name}.".startswith(f"{module}.") for name in public)


def listed_tests(release, differences):
    """Why each listed test of the release may fail."""
    entries = [(one, f"waived: {one['change']}") for one in differences["waivers"]]
    entries += [(one, f"internal: {one['reason']}") for one in differences["internals"]]
    return {test: excuse for one, excuse in entries for test in one.get("tests", {}).get(release, ())}


def cause_of_race(release, test, error, differences):
    """Return why this error is a known race of the test itself, or None."""
    for race in differences.get("races", ()):
        if test in race["tests"].get(release, ()) and race["error"] in error:
            return race["cause"]
    return None


def judge(release, outcomes, differences=DIFFERENCES):
    public = public_modules(release)
    listed = listed_tests(release, differences)
    passing = differences["releases"][release]["passing"]
    verdict = Verdict()
    for test, outcome in outcomes.items():
        if outcome is None:  # a short run has left it out
            passing -= 1
            listed.pop(test, None)
        elif outcome["passed"]:
            verdict.passed += 1
        elif test in listed:
            verdict.excused[test] = listed[test]
        elif cause := cause_of_race(release, test, outcome["error"], differences):
            verdict.excused[test] = f"race: {cause}"
        elif is_internal(outcome.get("missing") or "", public):
            verdict.excused[test] = f"internal: {outcome['error']}"
        else:
            verdict.failed[test] = outcome["error"]
    verdict.faults += [f"{test} is listed, and does not fail" for test in listed if test not in verdict.excused]
    if verdict.passed < PASSING_SHARE_MIN * passing:
        verdict.faults.append(
            f"only {verdict.passed} of the release's {passing} tests pass: "
            "install the extras dev and integration-tests, and list the modules that have moved"
        )
    return verdict
