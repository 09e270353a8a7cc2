"""Count how 30 handlers that were written in a hurry fare in a replay: `python -m tests.simulation.hurried`.

A language model wrote the handlers in `bots/` and their oracles, having read only the README, the tutorial and the
guides to waiting and testing. They are no sample of real users' code. Many are unsafe: do not correct them.

right          The task succeeded as the oracle says it should.
stopped        The task failed or was held.
wrong, told    It succeeded wrongly, but the developer's first strict test had failed or logged a warning.
wrong, untold  It succeeded wrongly, and that test had passed in silence.
"""

import argparse
from collections import Counter

from tests.simulation.hurried.stories import STORIES
from tests.simulation.hurried.verdicts import CLASSES, judge


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("names", nargs="*", metavar="HANDLER", help="run only these, and show what each run gave")
    names = parser.parse_args().names
    if unknown := set(names) - {story.name for story in STORIES}:
        parser.error(f"no such handler: {', '.join(sorted(unknown))}")
    counts = Counter[str]()
    for story in STORIES:
        if names and story.name not in names:
            continue
        verdict = judge(story)
        row(story.name, verdict.label)
        counts[verdict.kind] += 1
        counts["told needlessly"] += verdict.told_needlessly
        if names:
            print(f"  first test: {verdict.told}")
            print(f"  uninterrupted: {verdict.uninterrupted}")
            print(f"  replayed: {verdict.replayed}")
    print()
    for kind in (*CLASSES, "told needlessly"):
        row(kind, counts[kind])


def row(*cells: object) -> None:
    print("".join(f"{cell!s:22}" for cell in cells).rstrip())


if __name__ == "__main__":
    main()
