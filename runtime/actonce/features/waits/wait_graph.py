"""Which open tasks wait for which, as one replica sees it at one moment, and whether some can never go on. Read-only.

Every edge is a wait that only the end of another task can end. What is unknown counts as able to go on.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping
from itertools import islice
from typing import NamedTuple, TypeAlias

from actonce.storage.ledger import Ledger
from actonce.tasks.claiming.concurrency import ConcurrencyGroups
from actonce.tasks.readiness import failed_before
from actonce.tasks.turns.queues import TurnQueues
from actonce_crdt import TaskState

NODES_MAX = 2_000
"""Waiting tasks that one search follows."""
HOPS_SHOWN = 8


class Place(NamedTuple):
    """A place within the limit of a concurrency group."""

    group: str


Node: TypeAlias = str | Place


class Need(NamedTuple):
    """What a node waits for."""

    words: str
    others: Collection[Node]
    stuck_at: int = 1
    """It never goes on if so many of them never do."""
    is_gather: bool = False


class WaitGraph:
    """Built as it is read, so it holds only until the state changes."""

    def __init__(
        self,
        *,
        ledger: Ledger,
        groups: ConcurrencyGroups,
        turns: TurnQueues,
        gathered: Callable[[str, TaskState], Collection[str]],
    ) -> None:
        """
        Args:
            gathered: the tasks that the handler of a claimed task waits for.
        """
        self._ledger = ledger
        self._groups = groups
        self._turns = turns
        self._gathered = gathered
        self._needs: dict[Node, Need | None] = {}
        self.visits = 0
        """A measure of the work so far."""

    def need(self, node: Node) -> Need | None:
        """None if it has ended, or can go on by itself."""
        self.visits += 1
        if node not in self._needs:
            self._needs[node] = self._of_place(node) if isinstance(node, Place) else self._of_task(node)
        return self._needs[node]

    def _of_place(self, place: Place) -> Need:
        holders, limit = self._groups.holders(place.group)
        return Need("is held by", holders, stuck_at=limit)

    def _of_task(self, task: str) -> Need | None:
        state = self._ledger.task(task)
        if state.task is None or state.done is not None or state.cancel is not None:
            return None
        if failed_before(state.task, self._ledger.task) is not None:
            return None
        if earlier := [other for other in state.task.after if self._ledger.task(other).done is None]:
            stuck_at = len(earlier) if state.task.needs_ok else 1  # the failure of any one ends the wait
            return Need("comes after", earlier, stuck_at=stuck_at)
        if gathered := self._gathered(task, state):
            return Need("gathers", gathered, is_gather=True)
        if self._turns.interrupter_of(state) is not None:
            return None
        if (head := self._turns.blocker(task)) is not None:
            is_ending = self._turns.interrupter_of(self._ledger.task(head)) is not None
            return None if is_ending else Need("is a later turn than", [head])
        group = self._groups.awaited_by(task)
        return Need("waits for a place in its concurrency limit", [Place(group)]) if group else None

    def stuck(self, root: str) -> dict[Node, Need]:
        """If the task can never go on: it, and those that it waits for and of which the same is true."""
        needs: dict[Node, Need] = {}
        unseen: list[Node] = [root]
        while unseen and len(needs) < NODES_MAX:
            node = unseen.pop()
            if node not in needs and (need := self.need(node)) is not None:
                needs[node] = need
                unseen += need.others
        waiters = _reversed(needs)
        left = Counter(waiter for node in needs for waiter in waiters.get(node, ()))
        free = [node for node, need in needs.items() if left[node] < need.stuck_at]
        while free:
            node = free.pop()
            del needs[node]
            for waiter in waiters.get(node, ()):
                left[waiter] -= 1
                if waiter in needs and left[waiter] == needs[waiter].stuck_at - 1:
                    free.append(waiter)
        edges = {node: [other for other in need.others if other in needs] for node, need in needs.items()}
        ahead = [root, *_reachable(root, edges)] if root in needs else []
        return {node: needs[node]._replace(others=edges[node]) for node in ahead}


def waiting_for(root: str, stuck: Mapping[Node, Need]) -> Collection[Node]:
    """Those that wait for this task, directly or not. It is among them if it is part of a cycle."""
    return _reachable(root, _reversed(stuck))


def describe(root: str, stuck: Mapping[Node, Need]) -> str:
    """A chain of waits from a stuck task up to the first repetition."""
    hops: dict[Node, str] = {}
    node: Node = root
    while node not in hops:
        other = next(iter(stuck[node].others))
        hops[node] = stuck[node].words if isinstance(other, Place) else f"{stuck[node].words} {other}"
        node = other
    more = ", and so on" if len(hops) > HOPS_SHOWN else ""
    return f"{root} {', which '.join(islice(hops.values(), HOPS_SHOWN))}{more}"


def _reversed(needs: Mapping[Node, Need]) -> dict[Node, list[Node]]:
    waiters: dict[Node, list[Node]] = {}
    for node, need in needs.items():
        for other in need.others:
            waiters.setdefault(other, []).append(node)
    return waiters


def _reachable(root: Node, edges: Mapping[Node, Iterable[Node]]) -> dict[Node, None]:
    """By one edge or more."""
    found: dict[Node, None] = {}
    unseen = list(edges.get(root, ()))
    while unseen:
        if (node := unseen.pop()) not in found:
            found[node] = None
            unseen += edges.get(node, ())
    return found
