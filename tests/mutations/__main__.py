"""Measures how many one-line mutations of the protocol the tests catch. Exits with 1 if any survives.

    python -m tests.mutations [--seed 1]                                # about six minutes of CPU time
    python -m tests.mutations f87ef99 --tests tests/simulation/history  # one mutation, by its printed name

The command draws 12 mutations from each area of `areas.py`, and adds four chosen ones. A mutation makes a condition
constant, drops a statement, or swaps an operator, such as `<` for `<=` or `all` for `any`. It exists only in a forked
process, so no file changes, and replicas in other processes do not have it.

The quick tests listed in `areas.py` first run on the intact code, which notes where each mutation would make a
difference. Only those tests then run against it, until one fails or hangs. For a survivor, add a test, delete the
needless code, or give the reason in `EQUIVALENT`.

With seed 1, five mutations are equivalent, and the tests catch all of the other 59. But 18 of those have tests that
were written for them, so expect survivors with another seed.
"""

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
