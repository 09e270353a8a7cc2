"""Short runs of `archive_agent.py` with eager archiving and a fault about every 0.6 s.

python -m tests.simulation.archive.archive_seeds FIRST COUNT
"""

import gc
import sys
from collections import Counter
from dataclasses import replace
from pathlib import Path

from actonce.lab.sim.batch import Order, scenario
from actonce.lab.sim.run import run_seed

AGENT = f"{Path(__file__).with_name('archive_agent.py')}:agent"


def main(first, count):
    gc.set_threshold(50_000, 20, 20)
    short, agent, _ = scenario(Order(AGENT, seconds=2.5, tasks=6, eager_archive=True))
    dense = replace(short, mix=replace(short.mix, between_s=(0.2, 1.0)))
    branches = Counter()
    failing = 0
    for seed in range(first, first + count):
        outcome = run_seed(seed, dense, agent)
        branches.update(outcome.sometimes)
        if outcome.violations:
            failing += 1
            print(f"seed {seed}: {outcome.violations}", flush=True)
    print(f"{count} seeds, {failing} with violations; {dict(+branches)}")
    return failing


if __name__ == "__main__":
    sys.exit(bool(main(int(sys.argv[1]), int(sys.argv[2]))))
