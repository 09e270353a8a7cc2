"""The budgets: what a turn may cost, and by how much ten times the work may multiply a cost."""

import pytest

BUDGETS = {
    # An agent turn, summed over three replicas.
    "turn: Python calls": 5_150,
    "turn: bytes of journal rows": 35_500,
    "turn: bytes of archive rows": 21_000,
    "turn: bytes of messages": 23_800,
    "turn: journal appends that are awaited": 3.3,
    "turn: messages: Kept": 1.4,
    # The same with guard="available".
    "unguarded turn: Python calls": 3_950,
    "unguarded turn: bytes of journal rows": 34_000,
    "unguarded turn: bytes of archive rows": 21_000,
    "unguarded turn: bytes of messages": 22_500,
    # A turn of a conversation, which reads the end of its history and adds to it.
    "conversation's turn: Python calls": 7_000,
    "conversation's turn: archive lookups": 8,
    # A turn of the generated app with its page open, summed over three replicas, beyond their ticks and heartbeats.
    "generated app: calls in Actonce": 25_300,
    "generated app: bytes of journal rows": 25_600,
    "generated app: bytes of messages": 18_850,
    # Its three replicas, with nothing to do.
    "generated app: calls in Actonce in an idle second": 9_750,
    # What each further piece of its answer adds, at 50 pieces a second, with the libraries that Actonce calls.
    "streamed piece: calls": 145,
    # The cost at ten times the size, over that at the size. Linear growth gives 10, and quadratic growth up to 100.
    "client history: stored bytes": 12,
    "client history: gossiped bytes": 12,
    "tool loop: Python calls": 11,
    "wake-up of a sleeping loop: Python calls": 11,
    "PydanticAI with RunContext: added Python calls": 11,
    "LangGraph: added Python calls": 11,
    "OpenAI Agents: added Python calls": 11,
    # The cost after ten times as many rewrites of a text. It must not grow.
    "history of a text: Python calls": 1.1,
}

ADVICE = (
    "These are counts, so the machine and its load are not the cause. Find the work that your change added, and remove "
    "it. If every user must pay for it, raise the number in tests/budgets/limits.py, and give the reason in the commit."
)


def check(found, hint=""):
    """Fail if a figure exceeds the budget of its name. `hint` says where to look."""
    __tracebackhide__ = True
    over = [
        f"{name}: {value:,.1f}, and the budget is {BUDGETS[name]:,}."
        for name, value in found.items()
        if value > BUDGETS[name]
    ]
    if over:
        pytest.fail("\n".join([*over, ADVICE, hint]), pytrace=False)
