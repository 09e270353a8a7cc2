"""Measures how many one-line mutations of the protocol the tests catch. Exits with 1 if any survives."""

import argparse
import sys

import pytest
from tests.mutations.areas import AREAS, EQUIVALENT, TESTS, draw, mutations_in
from tests.mutations.runner import Runner

PYTEST_OPTIONS = ["-n0", "-qq", "--tb=no", "--assert=plain", "-pno:randomly", "-pno:cacheprovider"]


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.mutations", description=__doc__)
    parser.add_argument("names", nargs="*", metavar="NAME", help="run these mutations in place of a draw")
    parser.add_argument("--seed", type=int, default=1, help="the seed of the draw")
    parser.add_argument("--tests", nargs="+", default=TESTS, metavar="PATH", help="the tests to run")
    parser.add_argument("-m", dest="marks", default="not slow and not soak", help="as in pytest")
    options = parser.parse_args()

    known = {mutation.name: mutation for area in AREAS for mutation in mutations_in(area)}
    names = options.names or [name for name in draw(options.seed) if name not in EQUIVALENT]
    if unknown := [name for name in names if name not in known]:
        parser.error(f"the source has no mutation {', '.join(unknown)}: has its line changed?")

    runner = Runner([known[name] for name in names])
    if status := pytest.main([*PYTEST_OPTIONS, "-m", options.marks, *options.tests], plugins=[runner]):
        return status
    print(f"caught {len(names) - len(runner.survivors)} of {len(names)}")
    return int(bool(runner.survivors))


if __name__ == "__main__":
    sys.exit(main())
