"""Runs the exhaustive models of the guard, and prints each counterexample as steps.

    python -m tests.simulation.guards.models [MODEL...]

The models are `voting`, `leases`, `ballots` and `handover`; the docstring of each says what it checks. A model must
hold and reach its goals within each of its bounds, also the large ones. Each of its weaker rules must fail.
"""

import argparse
import sys

from tests.simulation.guards.models import ballots, handover, leases, voting

MODELS = {"voting": voting, "leases": leases, "ballots": ballots, "handover": handover}


def surprises(name):
    """Run a model, and yield the name of each search whose result is not the expected one."""
    model = MODELS[name]
    for title, (rule, bound) in model.WEAKER_RULES.items():
        found = model.explore(rule, bound)
        print(f"{name}, {title}: {found}", flush=True)
        if found.violation is None:
            yield f"{name}, {title}"
    for title, bound in (model.GATE_BOUNDS | model.LARGE_BOUNDS).items():
        found = model.explore(model.Rule(), bound)
        print(f"{name}, {title}: {found}", flush=True)
        if found.violation is not None or found.missed_goals:
            yield f"{name}, {title}"


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("models", nargs="*", choices=MODELS, metavar="MODEL")
    unexpected = [title for name in parser.parse_args().models or MODELS for title in surprises(name)]
    if unexpected:
        sys.exit(f"Unexpected results: {'; '.join(unexpected)}")


if __name__ == "__main__":
    main()
