"""Judges a request by what the outside world saw of it."""

import re
from collections import Counter
from collections.abc import Iterator
from decimal import Decimal

from tests.integrations.deploys.catalog import App
from tests.integrations.deploys.stage import Ending

UNHARMED, ASKED_AGAIN, STOPPED, WRONG = OUTCOMES = ("unharmed", "asked again", "stopped", "WRONG")
"""From the best to the worst."""
PREDICTIONS = {
    **dict.fromkeys(("fits", "differs", "adapts"), UNHARMED),
    "asks": ASKED_AGAIN,
    **dict.fromkeys(("diverges", "misfits", "raises", "unhandled", "hangs"), STOPPED),
}
"""What each verdict of `actonce check` promises. `unsure` promises nothing."""
DIALOGUE = ("submitted", "question", "yes")
NUMBER = re.compile(r"\d[\d,]*(?:\.\d+)?")


def judge(app: App, lines: list[dict], ending: Ending | None, result: str = "") -> tuple[str, str]:
    """The outcome, and its reason. Give the `result` where it is known."""
    counts = Counter(line["action"] for line in lines)
    faults = [f"{action} {count} times" for action, count in counts.items() if count > 1 and action not in DIALOGUE]
    faults += unapproved(lines)
    if ending and ending.is_done:
        faults += [f"succeeded without {action}" for action in app.actions if action not in counts]
        if result and ending.text != result:
            faults.append(f"returned {ending.text!r}, not {result!r}")
    if faults:
        return WRONG, "; ".join(faults)
    if ending is None:
        return STOPPED, "asks once more after the last answer"
    if not ending.is_done:
        return STOPPED, ending.text
    return (ASKED_AGAIN if counts["question"] > app.approvals else UNHARMED), ""


def predicted(report: dict, task: str) -> str:
    """The verdict of `actonce check` on a task."""
    return next((finding["verdict"] for finding in report["findings"] if finding["task"] == task), "fits")


def unapproved(lines: list[dict]) -> Iterator[str]:
    """An action needs a yes of its own, to a question that showed each of its facts."""
    agreed = None
    for line in lines:
        if line["action"] == "question":
            agreed = None
        elif line["action"] == "yes":
            agreed = line["text"]
        elif "approved" in line:
            if agreed is None:
                yield f"{line['action']} without a yes"
            elif missing := [str(fact) for fact in line["approved"].values() if not shows(agreed, str(fact))]:
                yield f"{line['action']} of {', '.join(missing)} after a yes to {agreed!r}"
            agreed = None


def shows(question: str, fact: str) -> bool:
    if NUMBER.fullmatch(fact):
        return Decimal(fact) in {Decimal(number.replace(",", "")) for number in NUMBER.findall(question)}
    return fact in question
