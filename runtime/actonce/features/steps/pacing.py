"""Delays an outcome in a replay until the handler's parallel work has got as far as it had in the recorded run.

A replay has every recorded result at once, but the code between the handler's calls of `ctx` takes its usual time. So
an outcome can overtake parallel work that it had followed. Suppose that the first run went like this:

    0 s   The handler starts the step "search", and an asyncio task that sleeps for 1 s.
    1 s   That task begins the step "log".
    3 s   "search" returns, and the handler cancels the task.

If the replay returned "search" at 0 s, the handler would cancel the task before it came to "log". So the outcome waits.
`DeliveryOrder` (`replay/parallel/order.py`) asks `Pacing.earliest_s` before it hands any outcome to the handler.

The words used here:

- An *operation* is a call of `ctx`, and its *record* is what an earlier run has stored of it. A record is *unused*
  until an operation of this run takes it.
- A *branch* is an asyncio task or a thread that makes operations. The *main flow* is the handler's own branch.
- A *ticket* is an outcome that waits to be delivered. Its *moment* says when it was recorded, as an epoch and a stamp.
  A record has two moments: `began` is when its operation first began, and `ran` is when it last did.
- A record is *due* once its branch has had the recorded time to come to it, and a margin of at most `GRACE_S`.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping
from itertools import takewhile

from actonce.features.replay.matching import Matcher
from actonce.features.replay.operations import Operation
from actonce.features.replay.parallel.branches import GRACE_S, Branches
from actonce.features.replay.parallel.order import Ticket
from actonce.features.replay.records import MAIN, POST, Record
from actonce.features.steps.holding import POLL_S_MAX, Parked

TIMER_MARGIN_S = 1.0
"""How much later than in the recorded run a handler's own timer may cancel a call, without being overtaken."""


class Pacing:
    """The pace of one run's outcomes. Used on the handler loop, whose clock gives all times that end in `_s`."""

    def __init__(
        self,
        *,
        matcher: Matcher,
        branches: Branches,
        held: Mapping[Operation, Record],
        parked: Mapping[Operation, Parked],
        now: Callable[[], float],
    ) -> None:
        """
        Args:
            matcher: knows which records are unused.
            branches: knows when each record is due.
            held: the operations that wait in `holding.py`, each with the record that it waits over.
            parked: the operations that wait in `caught.py` to be cancelled again.
        """
        self._matcher = matcher
        self._branches = branches
        self._held = held
        self._parked = parked
        self._now = now
        self._after_sleep: list[Record] = []
        """The records before which a parallel branch has spent time outside `ctx`, as in `asyncio.sleep`."""
        self._awaited_branches: set[str] = set()
        """The branches for which an outcome waits. That leaves out a ticker whose posts a replay may leave out."""
        for record in matcher.unused:
            is_in_parallel_branch = record.position.branch != MAIN and not record.group.scope
            if is_in_parallel_branch and record.follows_pause and record.follows_own:
                self._after_sleep.append(record)
            if not (record.group.type == POST and record.may_be_left_out):
                self._awaited_branches.add(record.position.branch)

    def earliest_s(self, ticket: Ticket) -> float:
        """Return the time before which the outcome with this ticket must not reach the handler."""
        if not (self._matcher.unused or self._held or self._parked):  # a first run, or a replay that has caught up
            return -math.inf
        if self._may_be_overtaken(ticket):
            return self._now() + POLL_S_MAX  # by then, the held operation has looked at its record again
        return max(
            self._point_in_sleep_s(ticket),
            self._earlier_operations_due_s(ticket),
            self._earlier_cancellations_due_s(ticket),
        )

    def _may_be_overtaken(self, ticket: Ticket) -> bool:
        """Whether a held operation may be about to take an earlier record, whose outcome may then have to come first.

        Suppose that A has won a race against B, and that the replay holds A because its input differs. If B's outcome
        were delivered meanwhile, B would win.
        """
        return any(record.ran < ticket.moment and held.group == record.group for held, record in self._held.items())

    def _point_in_sleep_s(self, ticket: Ticket) -> float:
        """Return when the outcome falls as far into another branch's sleep as before, but wait at most `GRACE_S`.

            0 s   A branch begins to sleep for 5 s.
            3 s   The outcome comes, and the handler then works for 3 s.
            5 s   The branch makes its next operation.
            6 s   The handler cancels the branch.

        With the outcome at 0 s, the cancellation would come at 3 s, and so before the branch's operation.
        """
        epoch, _ = ticket.moment
        # Only the records of the outcome's own epoch count. Under another claim, the handler has begun anew.
        ahead = (record for record in self._after_sleep if record.ran[0] == epoch and record in self._matcher.unused)
        return min(ticket.since_s + GRACE_S, self._branches.paced_s(ahead, ticket.moment))

    def _earlier_operations_due_s(self, ticket: Ticket) -> float:
        """Return when the unused records are due that had begun before the outcome came, like "log" in the example."""
        due_s = -math.inf
        for record in takewhile(lambda unused: unused.began < ticket.moment, self._matcher.unused):
            if self._is_expected(record, ticket):
                limit_s = ticket.since_s + GRACE_S if self._may_be_left_out(record) else math.inf
                due_s = max(due_s, min(limit_s, self._branches.due_s([record])))
        return due_s

    def _earlier_cancellations_due_s(self, ticket: Ticket) -> float:
        """Return when the handler's timers are due to have cancelled the calls that had ended before the outcome came.

        Suppose that one branch has given up on a step after 1 s, and that another has got its result after 2 s. If the
        replay returned that result at once, the branches would end in the other order.
        """
        earlier = (parked.due_s for parked in self._parked.values() if parked.moment < ticket.moment)
        return max(earlier, default=-math.inf) + TIMER_MARGIN_S

    def _is_expected(self, record: Record, ticket: Ticket) -> bool:
        """Whether the record's operation can be expected to begin while the outcome waits."""
        if record.is_legacy:  # it holds no timing
            return False
        if record.is_provisional:  # it followed an error that this run may not get
            return False
        if record.is_skippable or record.group.scope:  # it is inside a step or a graph's node, which a replay may skip
            return False
        branch = record.position.branch
        needs_this_outcome = branch == MAIN and ticket.blocks_main_flow
        return not needs_this_outcome and branch in self._awaited_branches

    def _may_be_left_out(self, record: Record) -> bool:
        """Whether a correct replay may never come to the record, so that no outcome should wait long for it.

        That holds for a further round of a loop that only lasts as long as other work (`is_spare`), for a call with a
        key, and for a record from which an operator's retry lets the run depart. But no retry excuses a side effect.
        """
        if record.has_acted:
            return record.may_be_left_out
        return self._matcher.is_spare(record) or record.has_key or self._matcher.is_waived(record)
