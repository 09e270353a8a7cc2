"""Cancels the tasks that must end because of another task. There are two cases:

- A turn is *interrupted* by a later turn of its conversation.
- A child is *attached* to its parent (`cancel_with_parent`), and the parent was cancelled. The child is an *orphan*.

Every replica derives these cancellations from the state, and the task's owner writes them. So none is lost when a
replica dies, or when the task is claimed at the same moment.

A child that waits may be dormant. So each replica that learns of a cancelled parent searches its archive for the
children, and loads them. The parent stays in the document until all of them are cancelled, so a start searches again.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import islice

from actonce.storage.ledger import Ledger
from actonce.tasks.children import child_key_prefixes
from actonce.tasks.claiming.claims import Claims
from actonce.tasks.turns.queues import TurnQueues, placement_key
from actonce_crdt import Cancel, TaskState

CANCELS_PER_PUMP = 128
SEARCHED_PER_TICK = 128


class Cancellations:
    """Tracks the cancellations that are due, and writes those of the tasks that this replica owns."""

    def __init__(self, *, ledger: Ledger, claims: Claims, turns: TurnQueues) -> None:
        self._ledger = ledger
        self._claims = claims
        self._turns = turns
        self._parents: dict[str, str] = {}
        """Each open, attached child -> its parent."""
        self._children: dict[str, dict[str, None]] = {}
        """Parent -> its open, attached children, as an ordered set."""
        self._orphans: dict[str, None] = {}
        """The children whose parent was cancelled."""
        self._searches: dict[str, Iterator[None]] = {}
        """Each cancelled parent that may still have dormant children -> the search for them."""

    def is_pending(self, task: str) -> bool:
        """Whether a task must stay in RAM: it is an orphan, or a cancelled parent that may still have one."""
        if task in self._orphans or task in self._searches:
            return True
        return task in self._children and cancels_children(self._ledger.task(task))

    def changed(self, keys: Iterable[str]) -> None:
        """Handle new entries for these keys."""
        tasks = self._ledger.tasks.resident
        for key in keys:
            state = tasks.get(key)
            if parent := attached_to(state):
                self._parents[key] = parent
                self._children.setdefault(parent, {})[key] = None
                self._observe_orphans(parent, [key])
            elif key in self._parents:
                self._detach(key)
            if key in self._children:
                self._observe_orphans(key, self._children[key])
            if state is not None and state.done is not None and not state.done.ok:
                self._search_if_cancelled(key)

    def failures_read(self, tasks: list[str], were_dormant: frozenset[str]) -> None:
        """Handle the failures that a peer has brought. They may have gone straight to the archive."""
        for task in tasks:
            self._search_if_cancelled(task)

    def _search_if_cancelled(self, parent: str) -> None:
        is_new = self._ledger.residency.has_dormant and parent not in self._searches
        if is_new and cancels_children(self._ledger.task(parent)):
            self._searches[parent] = self._load_children(parent)

    def _load_children(self, parent: str) -> Iterator[None]:
        for kind in sorted(self._ledger.dormant.kinds()):
            for prefix in child_key_prefixes(parent):
                yield from self._ledger.dormant.load_with_prefix(f"{kind}/{prefix}")

    def tick(self) -> None:
        """Load a bounded number of the dormant children of cancelled parents."""
        if not self._searches:
            return
        for _ in range(SEARCHED_PER_TICK):
            parent = next(iter(self._searches), None)
            if parent is None:
                break
            if next(self._searches[parent], self) is self:
                del self._searches[parent]
        self._ledger.announce_loaded()

    def _observe_orphans(self, parent: str, children: Iterable[str]) -> None:
        if cancels_children(self._ledger.task(parent)):
            self._orphans.update(dict.fromkeys(children))
        elif self._orphans:  # an operator may have retried the parent before these were cancelled
            for child in children:
                self._orphans.pop(child, None)

    def _detach(self, child: str) -> None:
        parent = self._parents.pop(child)
        self._orphans.pop(child, None)
        del self._children[parent][child]
        if not self._children[parent]:
            del self._children[parent]

    def pump(self) -> None:
        """Write the cancellations that are due. The caller has checked that this replica may act."""
        due = [*self._turns.interrupted_heads(), *self._orphans]
        if not due:
            return
        for task in islice(filter(self._is_ours, due), CANCELS_PER_PUMP):
            epoch = self._ledger.task(task).epoch + 1
            self._ledger.write(Cancel(task, self._ledger.stamp(), self._ledger.name, epoch))

    def _is_ours(self, task: str) -> bool:
        """Whether we own this task, and it has neither ended nor been cancelled yet."""
        state = self._ledger.task(task)
        if state.task is None or state.done is not None or state.cancel is not None:
            return False
        return self._claims.owns(placement_key(task, state), state.task.kind)


def cancels_children(state: TaskState) -> bool:
    """Whether a task has ended so that its attached children are cancelled."""
    done = state.done
    return done is not None and not done.ok and (state.cancel is not None or done.how == "cancelled")


def attached_to(state: TaskState | None) -> str:
    """Return the parent to which an open task is attached, or "". An operator's retry detaches the task."""
    if state is None or state.policy is None or state.task is None or not state.policy.with_parent:
        return ""
    return "" if state.done or state.cancel or state.reopen else state.task.parent
