"""Finds the signals that count only because a test sends them when the agent is at rest.

A signal without a key that equals the previous one is ignored, unless its task is waiting for that name again. A test's
signal always finds the task waiting, but in production it may come while the handler still works.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from actonce.core.signal_names import FROM_HANDLER
from actonce_crdt import Signal, same_value


def describe_equal_signals(signals: Iterable[Signal]) -> Iterator[str]:
    """Yield a line for each of these signals, given oldest first, that would be ignored if it came earlier."""
    latest: dict[tuple[str, str], Signal] = {}
    for signal in signals:
        previous = latest.get((signal.task, signal.name))
        latest[signal.task, signal.name] = signal
        if previous is None or previous.key == signal.key or signal.keyed or signal.id.startswith(FROM_HANDLER):
            continue
        if same_value(previous.value, signal.value):
            kind = signal.task.partition("/")[0]
            yield (
                f"a task of kind {kind!r} gets the signal {signal.name!r} twice with the same value, and would ignore "
                "the second if it came while the handler works: give each a key"
            )
