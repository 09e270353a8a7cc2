"""The errors that `ctx.gather` records. The call itself is in `handler/gathering.py`.

Stored records name these classes by this module, so they must stay here (`runtime/docs/internals/versions.md`).
"""


class TasksFailed(Exception):
    """The recorded outcome of a gather in which tasks have failed."""

    def __init__(self, reasons: list[str | None]) -> None:
        super().__init__(f"{len(reasons) - reasons.count(None)} of {len(reasons)}")
        self.reasons = reasons
        """In the order of the sorted ids; None for a success."""


class Deadlocked(Exception):
    """The recorded outcome of a gather that was refused after it had begun."""
