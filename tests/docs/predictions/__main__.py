"""Without an argument, prints the questions. With a JSON file of a reader's answers, counts the right ones.

The questions are 20 small programs, each under a crash or a deploy. Give them to a reader who has only `guide/` and
`reference/replay-rules.md`. An answer is right if it predicts the state, result, calls and posts. At least 18 should be
right. One language model as the reader of 0.9.0's manual got 20 (model-labelled; the programs are model-written). Let
the reader also name the sentences that left it unsure, since those show more than the count.
"""

import json
import sys
from pathlib import Path

from tests.docs.predictions.quiz import PROGRAMS, expected, questions


def main():
    if len(sys.argv) == 1:
        print(questions())
        return
    answers = json.loads(Path(sys.argv[1]).read_text())
    right = 0
    for number, program in enumerate(PROGRAMS, start=1):
        answer = answers.get(str(number))
        if answer == expected(program):
            right += 1
        else:
            print(f"{number}, {program['name']}: predicted {answer}, but it is {expected(program)}")
    print(f"{right} of {len(PROGRAMS)} right")


if __name__ == "__main__":
    main()
