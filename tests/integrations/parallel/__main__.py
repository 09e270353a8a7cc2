"""Runs concurrent programs of all four loops under faults, and counts the right, stopped and silently wrong trials.

    python -m tests.integrations.parallel                     # every row: about 20 CPU minutes
    python -m tests.integrations.parallel langgraph-retry -v  # some rows, with each trial that is not right
    python -m tests.integrations.parallel loop-semaphore --only "rerun before effect refund#2"

A row is a small program of `actonce.loop` or a framework, whose agents refund people. Call ids are random, and each
rerun of the handler reverses the latencies. In a `fresh` row, each run's input also holds the time, and its `deps` or
`thread_id` a new id. In a `steady` row they are the same in each rerun.

Each row meets an error in each model call, and up to 19 faults of `explore`, which `--seed` draws; `--all` tries every
fault. A trial is *wrong* if the bank refunds somebody twice, or if the answer lacks a person's own receipt. Otherwise
it is *stopped* if its task fails. `test_table.py` lists the rows that may stop, with the reason.
"""

import argparse
import logging
import re
import sys
import time
from collections import Counter, defaultdict

from tests.integrations.parallel.table import PLANS, list_rows, try_faults, try_row

VERDICTS = ("right", "stopped", "wrong")


def parse_arguments():
    parser = argparse.ArgumentParser(prog="python -m tests.integrations.parallel", description=__doc__)
    parser.add_argument("rows", nargs="?", default="", help="a regular expression for the names of the rows")
    parser.add_argument("--seed", type=int, default=0, help="draws each row's sample of faults")
    parser.add_argument("--verbose", "-v", action="store_true", help="show each trial that is not right")
    extent = parser.add_mutually_exclusive_group()
    extent.add_argument("--quick", dest="plans", action="store_const", const=[], help="try only the model's errors")
    extent.add_argument("--all", dest="plans", action="store_const", const=[{}], help="try each fault at each point")
    extent.add_argument("--only", metavar="TRIAL", help="run one trial of explore, with its log")
    parser.set_defaults(plans=PLANS)
    return parser.parse_args()


def show(name, counts):
    print(f"{name!s:48}", *(f"{counts[verdict]:5} {verdict}" for verdict in VERDICTS), flush=True)


def main():
    args = parse_arguments()
    rows = [row for row in list_rows() if re.search(args.rows, str(row))]
    if not rows:
        return f"no row matches {args.rows!r}"
    if not args.only:
        logging.disable()
    totals = defaultdict(Counter)
    for row in rows:
        outcomes = try_faults(row, only=args.only, seed=args.seed) if args.only else try_row(row, args.plans, args.seed)
        counts = Counter(outcome.verdict for outcome in outcomes.values())
        totals[row.loop] += counts
        show(row, counts)
        for trial, (verdict, evidence) in outcomes.items():
            if args.verbose and verdict != "right":
                print(f"    {verdict}: {trial}: {evidence}")
    print()
    for loop, counts in totals.items():
        show(loop, counts)
    total = sum(totals.values(), Counter())
    print(f"{total['stopped'] / total.total():.1%} of {total.total()} trials stopped; {time.process_time():.0f} CPU s")
    return 1 if total["wrong"] else 0


if __name__ == "__main__":
    sys.exit(main())
