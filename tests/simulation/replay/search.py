"""Runs many generated programs: `python -m tests.simulation.replay.search [--may-differ] FIRST COUNT [POINTS_MAX]`.

The cost of a program grows with the square of its points, so larger ones can be left uninterrupted.
"""

import gc
import logging
import sys
from collections import Counter
from functools import partial
from multiprocessing import Pool

from tests.simulation.replay.trials import check


def findings_of(seed, points_max, may_differ):
    totals = Counter()
    try:
        return list(check(seed, totals, points_max, may_differ=may_differ)), totals
    except Exception as error:
        return [f"seed {seed}: {error!r}"], totals


def prepare_worker():
    logging.disable(logging.CRITICAL)
    gc.freeze()
    gc.set_threshold(50_000)


def main(first, count, points_max=sys.maxsize, *, may_differ):
    totals = Counter()
    with Pool(initializer=prepare_worker, maxtasksperchild=100) as pool:
        for findings, counted in pool.imap_unordered(
            partial(findings_of, points_max=points_max, may_differ=may_differ), range(first, first + count)
        ):
            totals += counted
            findings.sort(key=lambda finding: "after a retry" in finding)
            if findings:
                totals["wrong only after a retry" if "after a retry" in findings[0] else "wrong"] += 1
            for finding in findings[:2]:
                print(finding, flush=True)
    print(dict(sorted(totals.items())))
    return 1 if totals["wrong"] else 0


if __name__ == "__main__":
    numbers = [int(one) for one in sys.argv[1:] if one != "--may-differ"]
    sys.exit(main(*numbers, may_differ="--may-differ" in sys.argv))
