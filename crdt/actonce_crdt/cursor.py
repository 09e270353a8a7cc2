"""The read position of a polled source: its entry and its ordering.

Each claim on a poll has a higher epoch than earlier ones and continues numbering from the last cursor it knew. The
largest (epoch, number) therefore comes from the latest poller, however late an older cursor arrives.
"""

from .facts import Blob, Count, Fact, Number


class Cursor(Fact, frozen=True, tag="cursor"):
    """Everything in source `key` up to `value` (`pack_value` of an opaque position) has been turned into tasks.

    The author wrote it under its claim of `epoch`, as the source's `number`-th cursor.
    """

    epoch: Count
    number: Number
    value: Blob


def cursor_order(cursor: Cursor) -> tuple[int | str, ...]:
    """Sort key of cursors; the largest wins."""
    return (cursor.epoch, cursor.number, cursor.stamp, cursor.author)
