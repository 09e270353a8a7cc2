"""Names the signals that a task has ended without reading.

Their senders were acknowledged, since a replica cannot know whether a handler will wait again. So only the log and
`explain` can tell. Neither names a value or a key here, because erasure cannot reach the log.
"""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Iterable
from functools import partial

from actonce.core.logs import LogScope
from actonce.core.signal_names import is_plain_signal
from actonce.core.world import World
from actonce.features.waits.void_answers import void_among
from actonce.storage.ledger import Ledger
from actonce_crdt import NO_BASE, Signal, State, TaskState, is_moved, lineage, pack_value

log = logging.getLogger("actonce.handlers")


def awaits_retry(state: TaskState) -> bool:
    """Whether a task is a dead letter that keeps signals for its retry. A cancelled or late one is not wanted."""
    has_failed = state.done is not None and not state.done.ok and state.done.how in ("", "aside")
    return has_failed and state.cancel is None


def unread_signals(view: State, task: str) -> list[Signal]:
    """Return the signals that no wait of an ended task has taken, oldest first. A call's sender is told instead."""
    state = view.tasks.get(task)
    if state is None or state.task is None or state.done is None or is_moved(state):
        return []
    by_name: dict[str, list[Signal]] = {}
    for signal in view.signals_of(task):
        if is_plain_signal(signal.name) and signal.stamp > state.task.stamp:
            by_name.setdefault(signal.name, []).append(signal)
    if not by_name:
        return []
    results = {step.result for step in lineage(view.steps_of(task), NO_BASE)}
    unread: list[Signal] = []
    for named in by_name.values():
        used_ids = {signal.id for signal in named if pack_value([signal.key]) in results} | void_among(view, named)
        unread += {signal.id: signal for signal in named if signal.id not in used_ids}.values()
    return sorted(unread, key=lambda signal: signal.stamp)


def describe_unread(state: TaskState, unread: Iterable[Signal]) -> str:
    """Return words that follow the task's name, such as "has ended without reading signal 'deposit' (2 times)"."""
    counts = Counter(signal.name for signal in unread)
    names = ", ".join(f"signal {name!r}" + (f" ({count} times)" if count > 1 else "") for name, count in counts.items())
    if awaits_retry(state):
        return f"has failed, and keeps {names} for its retry"
    return f"has ended without reading {names}"


class UnreadLog:
    """Warns of unread signals, on the replica that has ended their task."""

    def __init__(self, world: World, ledger: Ledger) -> None:
        self._world = world
        self._ledger = ledger
        self._warned: dict[str, int] = {}
        """A signal's entry key -> the stamp of the outcome for which it was named."""

    def changed(self, keys: Iterable[str]) -> None:
        """Handle new entries. A signal may arrive after the outcome, if another replica has accepted it meanwhile."""
        signals = self._ledger.state.signals
        resident = self._ledger.tasks.resident  # a new entry has loaded its task
        keys = [key for key in keys if key not in signals or is_plain_signal(signals[key].name)]
        for task in dict.fromkeys([signals[key].task if key in signals else key for key in keys]):
            if task in resident and (done := resident[task].done) is not None and done.author == self._ledger.name:
                self._warn(task, resident[task], done.stamp)

    def _warn(self, task: str, state: TaskState, ended: int) -> None:
        view = self._ledger.view_of(task)
        unread = [signal for signal in unread_signals(view, task) if self._warned.get(signal.key) != ended]
        if not unread:
            return
        # Those of archived tasks are forgotten, so that this does not grow for ever.
        self._warned = {key: stamp for key, stamp in self._warned.items() if key in self._ledger.state.signals}
        self._warned.update((signal.key, ended) for signal in unread)
        text = describe_unread(state, unread)
        extra = LogScope(replica=self._ledger.name, task=task, attempt=state.attempt).as_extra()
        self._world.runner.post(partial(log.warning, "task %s %s", task, text, extra=extra))
