"""Runs the search from the command line. It exits with 1 if an item is lost or doubled."""

import argparse
import sys
from collections import Counter

from tests.simulation.history.search.__main__ import prepare_worker
from tests.simulation.memory import search
from tests.simulation.memory.search.trials import FAULTS, WRONG, trial


def main():
    parser = argparse.ArgumentParser(description=search.__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("first", type=int, help="the first program's seed")
    parser.add_argument("count", type=int, help="the number of programs")
    parser.add_argument("--trials", type=int, default=len(FAULTS), help="trials for each program")
    parser.add_argument("--show", type=int, metavar="TRIAL", help="print this trial of the first program")
    arguments = parser.parse_args()
    prepare_worker()
    if arguments.show is not None:
        found = trial(arguments.first, arguments.show)
        print(found.program.source, found.program.replay, found.program.guard, found.plan, sep="\n")
        print(f"calm: {found.calm}", f"rerun: {found.rerun}", found, sep="\n")
        return found.verdict in WRONG
    totals = Counter()
    for seed in range(arguments.first, arguments.first + arguments.count):
        for number in range(arguments.trials):
            found = trial(seed, number)
            totals.update({"trials": 1, "trials with a rerun": int(found.rerun.runs > 1), found.verdict: 1})
            if found.verdict != "right":
                print(f"program {seed}, trial {number}: {found}", flush=True)
    for name, count in sorted(totals.items()):
        print(f"{count:7}  {name}")
    return bool(totals["lost"] or totals["doubled"])


if __name__ == "__main__":
    sys.exit(main())
