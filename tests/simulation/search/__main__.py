"""Runs the search from the command line. It exits with 1 if it finds anything but the known faults.

    python -m tests.simulation.search 1 300 --jobs 2    # a calm trial and ten others for each of 300 programs
    python -m tests.simulation.search 7 1 --show 3      # repeat one trial: its source, faults, log and findings

Generated programs combine posts, effects, hooks, children, parallel branches, waits, conversations and shared memory.
The seed draws the mesh, and each service's lookup, deduplication and timeout. Services act late, fail before or after
they act, and never give one answer twice.

A trial aims a cut, a crash, a sleep or a graceful stop at a journal append, an outside call or a statement. Users
approve and cancel, and a truthful operator settles and retries, on any member, also on a witness. All work must end.
Beyond that, `oracle.py`, `promises.py` and `items.py` judge only what services and callers saw.

`--uneven` adds far members, `may_lag` and large values. It also removes and adds a voter, or deploys code that adds or
removes the guard. Such a deploy meets only crashes, and is judged only by repeated actions and convergence.

`--slow-disks` gives some or all members commits of up to 150 ms, and adds parents that cancel a child as it ends.

`known.py` lists the faults that are not fixed yet. Delete a fault there when you fix it: its strict expected failure in
`test_search.py` then becomes an ordinary test. Add a handler that went wrong to `test_stories.py`.
"""

import argparse
import gc
import logging
import os
import sys
from collections import Counter
from dataclasses import replace
from functools import partial
from multiprocessing import get_context
from pprint import pformat

from tests.simulation import search
from tests.simulation.search.forking import forked_trials
from tests.simulation.search.known import KNOWN
from tests.simulation.search.trials import TRIALS, Subject, describe, new_among

LINE_MAX = 240


def parse_arguments():
    parser = argparse.ArgumentParser(description=search.__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("first", type=int, help="the first program's seed")
    parser.add_argument("count", type=int, help="the number of programs")
    parser.add_argument("--trials", type=int, default=TRIALS, help="trials with faults for each program")
    parser.add_argument("--every", action="store_true", help="try every point instead of a sample")
    parser.add_argument(
        "--members", choices=("a", "ab", "abc", "abw", "abcde"), help="the mesh, in which w is a witness"
    )
    parser.add_argument("--uneven", action="store_true", help="add far members, blobs, roster changes and deploys")
    parser.add_argument("--incidents", action="store_true", help="draw deadlines, and messages in ctx.first")
    parser.add_argument("--cart", action="store_true", help="draw a cart with calls, signals and attributes")
    parser.add_argument("--wallet", action="store_true", help="draw orders that fail, are cancelled and are retried")
    parser.add_argument("--pager", action="store_true", help="draw tasks under a rate for each key")
    parser.add_argument("--quirks", action="store_true", help="give the services quirks that invite a wrong guess")
    parser.add_argument("--slow-disks", action="store_true", help="add slow commits, and races with ctx.cancel")
    parser.add_argument("--pair", action="store_true", help="run two members with a tie-breaker, which may fail too")
    parser.add_argument("--jobs", type=int, default=1, help="worker processes")
    parser.add_argument("--show", type=int, metavar="TRIAL", help="repeat and print this trial of the first program")
    return parser.parse_args()


def subject_of(arguments, seed):
    names = ("members", "uneven", "incidents", "cart", "wallet", "pager", "quirks", "slow_disks", "pair")
    return Subject.draw(seed, **{name: getattr(arguments, name) for name in names})


def command_for(arguments, seed, number):
    words = [f"python -m {search.__name__} {seed} 1 --show {number}"]
    if arguments.every:
        words.append("--every")
    if arguments.members:
        words.append(f"--members {arguments.members}")
    if arguments.uneven:
        words.append("--uneven")
    if arguments.incidents:
        words.append("--incidents")
    if arguments.cart:
        words.append("--cart")
    if arguments.wallet:
        words.append("--wallet")
    if arguments.pager:
        words.append("--pager")
    if arguments.quirks:
        words.append("--quirks")
    if arguments.slow_disks:
        words.append("--slow-disks")
    if arguments.pair:
        words.append("--pair")
    return " ".join(words)


def show(arguments):
    subject = subject_of(arguments, arguments.first)
    trial = subject.without_faults
    print(subject.program.source, pformat(replace(subject.program, turns="above")), pformat(subject.setup), sep="\n")
    if arguments.show:
        trial = subject.trial(subject.plans(None if arguments.every else arguments.show)[arguments.show])
        print(pformat(trial.plan, width=120), trial.points[-1], sep="\n")
    print("", *trial.log, "", sep="\n")
    findings = subject.findings(trial)
    for finding in findings:
        print(f"{finding.kind}: {finding.text}")
    print("Findings:", ", ".join(sorted(labels(findings))) or "none")
    return bool(new_among(findings))


def labels(findings):
    return {f"{'known' if finding.kind in KNOWN else 'NEW'}: {finding.kind}" for finding in findings}


def prepare_worker():
    logging.disable()
    gc.freeze()
    gc.set_threshold(200_000)


def cpu_seconds():
    times = os.times()
    return times.user + times.system + times.children_user + times.children_system


def search_program(arguments, seed):
    """Return the lines on the findings of a program, and its counts."""
    began = cpu_seconds()
    subject = subject_of(arguments, seed)
    try:
        trials = {0: subject.without_faults}
        trials |= forked_trials(subject, subject.plans(None if arguments.every else arguments.trials))
    except Exception as error:
        error.add_note(f"in program {seed}")
        raise
    totals = Counter({"programs": 1, "trials": len(trials), f"trials on {subject.setup.members}": len(trials)})
    lines = []
    for number, trial in trials.items():
        totals["trials with a second fault"] += trial.faults > 1
        totals["trials with a fault while updates were deferred"] += trial.faults_while_deferring > 0
        totals["trials with a takeover"] += trial.takeovers > 0
        totals["trials with two takeovers of one turn"] += trial.takeovers > 1
        totals["trials with a cancellation"] += trial.evidence.cancellation is not None
        totals["trials with an operator's retry"] += bool(trial.evidence.retries)
        if verdict := subject.chore_verdict(trial):
            totals[f"chores: {verdict.kind}"] += 1
        findings = subject.findings(trial)
        totals.update(labels(findings))
        if new := new_among(findings):
            totals["trials with a new finding"] += 1
            lines += [f"NEW   {describe(seed, number, new)}", f"      {command_for(arguments, seed, number)}"]
        elif findings:
            lines.append(f"known {describe(seed, number, findings)}")
    totals["CPU seconds"] = cpu_seconds() - began
    return lines, totals


def search_programs(arguments):
    totals = Counter()
    seeds = range(arguments.first, arguments.first + arguments.count)
    forking = get_context("fork")  # a worker of another start method cannot import the `__main__` of a package
    with forking.Pool(arguments.jobs, initializer=prepare_worker, maxtasksperchild=20) as pool:
        for lines, counts in pool.imap(partial(search_program, arguments), seeds):
            totals.update(counts)
            for line in lines:
                print(line[:LINE_MAX], flush=True)
    for name, count in sorted(totals.items()):
        print(f"{count:7.0f}  {name}")
    return bool(totals["trials with a new finding"])


if __name__ == "__main__":
    logging.disable()
    given = parse_arguments()
    sys.exit(search_programs(given) if given.show is None else show(given))
