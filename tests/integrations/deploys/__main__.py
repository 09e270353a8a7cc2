"""Three apps on real processes: what a week's edits do to a waiting user, and whether the install matters.

    python -m tests.integrations.deploys [edits] [installs] [--policy default|adapt] [--only TEXT]

It tries the Actonce that this Python imports. Exit status: 1 if a run is WRONG, or if unchanged code harms a task.

`edits` deploys each of 40 model-written edits while tasks wait, and counts the users who are unharmed, asked again or
stopped. Of those edits, 34 leave every user unharmed or asked again with `"adapt"`. `installs` runs each app from a
folder, a wheel and a zip, with a restart at every wait.
"""

import argparse
import sys
import tempfile
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.integrations.deploys import trials
from tests.integrations.deploys.catalog import APPS, App
from tests.integrations.deploys.edits import NO_EDIT, Edit
from tests.integrations.deploys.installs import WAYS
from tests.integrations.deploys.trials import Run
from tests.integrations.deploys.verdict import ASKED_AGAIN, OUTCOMES, UNHARMED, WRONG

import actonce

TRIALS = ("edits", "installs")
POLICIES = ("default", "adapt")


def worst(runs: list[Run]) -> str:
    return max((run.outcome for run in runs), key=OUTCOMES.index)


def print_row(app: App, name: str, runs: list[Run]) -> None:
    checks = ", ".join(run.predicted + ("" if run.was_predicted else " (missed)") for run in runs if run.predicted)
    print(f"{app.name:12} {name:42} {worst(runs):12} {checks}".rstrip())
    for run in runs:
        if run.outcome != UNHARMED and (run.reason or len({run.outcome for run in runs}) > 1):
            print(f"    {run.request.ref} ({run.request.about}): {run.outcome} {run.reason}".rstrip())


def print_shares(what: str, outcomes: list[str]) -> None:
    counts = Counter(outcomes)
    share = (counts[UNHARMED] + counts[ASKED_AGAIN]) / len(outcomes)
    parts = ", ".join(f"{outcome} {counts[outcome]}" for outcome in OUTCOMES)
    print(f"{len(outcomes)} {what}: {parts}; unharmed or asked again {share:.1%}")


def try_edits(policy: str, only: str, folder: Path) -> bool:
    def deploy(app: App) -> list[tuple[Edit, list[Run]]]:
        edits = [edit for edit in (NO_EDIT, *app.edits) if only in f"{app.name} {edit.name}"]
        return list(trials.deploy(app, edits, policy, folder / app.name)) if edits else []

    print(f"\n{'app':12} {'edit, with the policy ' + policy:42} {'outcome':12} actonce check, for each task")
    edited, unedited = [], []
    with ThreadPoolExecutor() as pool:
        for app, rows in zip(APPS, pool.map(deploy, APPS), strict=True):
            for edit, runs in rows:
                print_row(app, edit.name, runs)
                (unedited if edit is NO_EDIT else edited).append(runs)
    tasks = [run for runs in edited for run in runs]
    if tasks:
        print_shares("edits, each by its worst task", [worst(runs) for runs in edited])
        print_shares("edits, each by its first task", [runs[0].outcome for runs in edited])
        print_shares("tasks", [run.outcome for run in tasks])
        print(f"actonce check predicted {sum(run.was_predicted for run in tasks)} of {len(tasks)}")
    return all(run.outcome != WRONG for run in tasks) and all(worst(runs) == UNHARMED for runs in unedited)


def try_installs(policy: str, only: str, folder: Path) -> bool:
    def restart(app: App) -> dict[str, list[Run]]:
        ways = [way for way in WAYS if only in f"{app.name} {way}"]
        return {way: trials.restart(app, way, policy, folder / f"{app.name}-{way}") for way in ways}

    print(f"\n{'app':12} {'install, with the policy ' + policy:42} outcome")
    outcomes = set()
    with ThreadPoolExecutor() as pool:
        for app, rows in zip(APPS, pool.map(restart, APPS), strict=True):
            for way, runs in rows.items():
                print_row(app, way, runs)
                outcomes.add(worst(runs))
    return outcomes <= {UNHARMED}


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.integrations.deploys", description=__doc__.split("\n")[0])
    parser.add_argument("trials", nargs="*", metavar="edits|installs", help="by default both")
    parser.add_argument("--policy", choices=POLICIES, help="by default both")
    parser.add_argument("--only", default="", help="only the rows whose app and name hold this text")
    parser.add_argument("--folder", type=Path, help="a new folder in which journals and logs stay")
    options = parser.parse_args()
    if not set(options.trials) <= set(TRIALS):
        parser.error(f"the trials are {' and '.join(TRIALS)}")

    print(f"Actonce {actonce.__version__} in {Path(actonce.__file__).parent}")
    passed = []
    with tempfile.TemporaryDirectory() as temporary:
        folder = (options.folder or Path(temporary)).resolve()
        for policy in [options.policy] if options.policy else POLICIES:
            for trial in options.trials or TRIALS:
                run = try_edits if trial == "edits" else try_installs
                passed.append(run(policy, options.only, folder / policy / trial))
    return 0 if all(passed) else 1


if __name__ == "__main__":
    sys.exit(main())
