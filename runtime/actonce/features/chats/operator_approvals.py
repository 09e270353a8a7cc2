"""Names the signal with which an operator answers `approve(..., by="operator")`. Pure.

Each question has a signal of its own, whose name nobody knows before it is asked. So an answer can neither come early
nor reach another question. No chat lists such a wait among its approvals, and those are all that a user can answer.
"""

OPERATOR_APPROVAL = "operator-approval"
"""The signal is named `operator-approval:ID`. So is the step that holds the question, where the dashboard reads it."""


def is_operator_approval(signal: str) -> bool:
    """Whether this is the name of such a signal."""
    return signal.startswith(f"{OPERATOR_APPROVAL}:")
