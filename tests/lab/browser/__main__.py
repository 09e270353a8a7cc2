"""`useChat` in Chromium, behind nginx, while three replicas are killed, frozen and restarted.

    python -m tests.lab.browser [--answers 100] [--sdk 6|7] [--seed 1] [--plant BUG] [--folder DIR]

Exit status: 1 if a page showed an error or doubled text, or an order was doubled or lost; 75 if a program is missing.
The pauses are reported, and never judged.

A React page with `useChat` and the browser module runs behind nginx with the manual's configuration. The model never
says the same twice, and tokens last 15 s. A second tab only watches. Each answer orders something, or asks first, and
meets one fault: the replica that sends it, or the one that runs its turn, is killed or frozen until the answer has
ended; or all three are restarted, one after another.

Every rendering of both tabs is judged. None may show an error, lose the user's message, or mix two runs, and the last
must be the agent's answer. The shop keeps duplicates, and must hold each order once. In the table of pauses, the victim
`both` had both roles, and `any` was hit as the message was sent. `--plant doubles|gives-up|reorders` plants a bug in
the module.
"""

import argparse
import asyncio
import math
import statistics
import sys
import tempfile
from pathlib import Path

from tests.lab.browser import trial
from tests.lab.browser.trial import Answer

TARGETS = {"kill": "1 s", "freeze": "5 s", "restart": ""}


def print_answer(answer: Answer) -> None:
    pause = "" if answer.pause_s is None else f"paused {answer.pause_s:.2f} s"
    what = f"{answer.message:11} {answer.fault:8} {answer.victim:8} after {answer.after_words:2} words"
    print(what, pause, *answer.faults, sep="  ", flush=True)


def print_pauses(answers: list[Answer]) -> None:
    print(f"\n{'Longest pause of the text':26} answers  median     p99  target")
    for fault, victim in sorted({(one.fault, one.victim) for one in answers}):
        own = [one for one in answers if (one.fault, one.victim) == (fault, victim)]
        if pauses := sorted(one.pause_s for one in own if one.pause_s is not None):
            figures = f"{statistics.median(pauses):5.2f} s {pauses[math.ceil(0.99 * len(pauses)) - 1]:5.2f} s"
            print(f"{f'{fault} {victim}':26} {len(pauses):7} {figures}  {TARGETS[fault]}".rstrip())


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--answers", type=int, default=100)
    parser.add_argument("--sdk", type=int, choices=(6, 7), default=7, help="the version of the AI SDK")
    parser.add_argument("--seed", type=int, default=1, help="chooses the moments of the faults")
    parser.add_argument("--plant", choices=trial.PLANTS, help="a bug in the module, which the trial must find")
    parser.add_argument("--folder", type=Path, help="a new folder, which keeps the logs")
    options = parser.parse_args()
    if missing := trial.missing_programs():
        print(f"The trial needs {' and '.join(missing.values())}: see tests/README.md.")
        return 75
    answers = trial.plan(options.answers, options.seed)
    with tempfile.TemporaryDirectory() as temporary:
        folder = (options.folder or Path(temporary) / "trial").resolve()
        folder.mkdir(parents=True)
        asyncio.run(trial.run(answers, folder, sdk=options.sdk, plant=options.plant, report=print_answer))
    print_pauses(answers)
    wrong = [answer for answer in answers if answer.faults]
    print(f"\n{len(answers) - len(wrong)} of {len(answers)} answers were right.")
    for answer in wrong:
        print_answer(answer)
    return 1 if wrong else 0


if __name__ == "__main__":
    sys.exit(main())
