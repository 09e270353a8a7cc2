"""Runs the search from the command line. It exits with 1 if a history is wrong."""

import argparse
import gc
import logging
import os
import sys
from collections import Counter
from dataclasses import replace
from functools import partial
from multiprocessing import Pool
from pprint import pformat

from tests.simulation.history import search
from tests.simulation.history.search.forking import forked_trials
from tests.simulation.history.search.trials import TRIALS, Subject, describe

LINE_MAX = 240


def parse_arguments():
    parser = argparse.ArgumentParser(description=search.__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("first", type=int, help="the first program's seed")
    parser.add_argument("count", type=int, help="the number of programs")
    parser.add_argument("--trials", type=int, default=TRIALS, help="trials with faults for each program")
    parser.add_argument("--every", action="store_true", help="try every point instead of a sample")
    parser.add_argument("--voters", type=int, choices=(1, 3, 5), help="by default, each seed chooses 3 or 5")
    parser.add_argument("--lose-answers", action="store_true", help="let a call fail after its service has acted")
    parser.add_argument("--on-doubt", choices=("pause", "ask"), help="use unreliable services, and this policy")
    parser.add_argument("--jobs", type=int, default=1, help="worker processes")
    parser.add_argument("--show", type=int, metavar="TRIAL", help="print this trial of the first program")
    return parser.parse_args()


def subject_of(arguments, seed):
    return Subject(seed, voters=arguments.voters, loses_answers=arguments.lose_answers, on_doubt=arguments.on_doubt)


def show(arguments):
    subject = subject_of(arguments, arguments.first)
    trial = subject.without_faults
    print(subject.program.source, pformat(replace(subject.program, source="above")), subject.setup, sep="\n")
    if arguments.show:
        trial = subject.trial(subject.plans(None if arguments.every else arguments.show)[arguments.show])
        print(pformat(trial.plan, width=120), trial.points[-1], sep="\n")
    print("", *trial.log, "", sep="\n")
    print("Differences from the closest single run:" if trial.differences else "One run explains it all.")
    for difference in trial.differences:
        print(f"  {difference.kind}: {difference.text}")
    return bool(trial.differences)


def prepare_worker():
    logging.disable()
    gc.freeze()
    gc.set_threshold(200_000)


def cpu_seconds():
    times = os.times()
    return times.user + times.system + times.children_user + times.children_system


def search_program(arguments, seed):
    """Return a line for each wrong history of a program, and its counts."""
    began = cpu_seconds()
    subject = subject_of(arguments, seed)
    try:
        trials = forked_trials(subject, subject.plans(None if arguments.every else arguments.trials))
    except Exception as error:
        error.add_note(f"in program {seed}")
        raise
    totals = Counter({"programs": 1, "trials": len(trials), f"trials with {subject.setup.voters} voters": len(trials)})
    lines = []
    for number, trial in ({0: subject.without_faults} | trials).items():
        totals["trials with a second fault"] += trial.faults > 1
        totals["trials with a takeover"] += trial.takeovers > 0
        totals["trials with two takeovers of one turn"] += trial.takeovers > 1
        if trial.differences:
            lines.append(describe(seed, number, trial))
            totals.update({f"wrong: {difference.kind}" for difference in trial.differences})
    totals["wrong"] = len(lines)
    totals["programs with a wrong history"] = int(bool(lines))
    totals["CPU seconds"] = cpu_seconds() - began
    return lines, totals


def search_programs(arguments):
    totals = Counter()
    seeds = range(arguments.first, arguments.first + arguments.count)
    with Pool(arguments.jobs, initializer=prepare_worker, maxtasksperchild=20) as pool:
        for lines, counts in pool.imap(partial(search_program, arguments), seeds):
            totals.update(counts)
            for line in lines:
                print(line[:LINE_MAX], flush=True)
    for name, count in sorted(totals.items()):
        print(f"{count:7.0f}  {name}")
    return bool(totals["wrong"])


if __name__ == "__main__":
    logging.disable()
    given = parse_arguments()
    sys.exit(search_programs(given) if given.show is None else show(given))
