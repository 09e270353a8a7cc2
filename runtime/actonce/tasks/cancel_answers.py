"""Answers the cancellation of a guarded task with the state in which the task ends.

That state is not always "cancelled". The task's *holder*, the replica that was granted it, may have finished it and
proposed its outcome (`commits.py`) before it reads the cancellation. That outcome then wins.

So the answer waits for one of three things:

1. The task has an outcome, and the answer is its state.
2. The holder has read the cancellation and has proposed no outcome, so the answer is "cancelled". It does not wait for
   the outcome, which needs a replica with the task's code and a free worker slot, and so may take any time.
3. The time is up, and the answer is `EndingUnknown`. An absent holder may return with a proposal that only it has. The
   ending is unknown until it does, or until a successor has written the outcome.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass

from actonce.core.errors import ActonceError, NotSettled
from actonce.core.world import World
from actonce.guards.voting import holder, released, void_epoch
from actonce.mesh.membership import Membership
from actonce.storage.ledger import Ledger
from actonce.storage.proposals import due_proposals
from actonce.tasks.intake.inbox import Inbox
from actonce.tasks.replication.confirmed import Confirmations
from actonce_crdt import Done

CancelReply = Callable[[str | ActonceError], None]
"""Receives the state in which the task ends, or `EndingUnknown`."""

WAIT_SHARE = 0.9
"""An answer waits for this share of `submit_timeout_s`, so that it comes before its request runs out of time."""


class EndingUnknown(NotSettled):
    """A cancellation is stored, but its task may have ended in another way."""

    def __init__(self) -> None:
        # It does not name the task, so that a bulk action can list all such tasks under one reason.
        super().__init__(
            "the cancellation is stored, but the task's ending is not known yet, since it may have finished on a "
            "replica that does not answer: repeat the command, or wait for its result"
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class CancelAnswers:
    """Answers the cancellations that were issued at this replica. It runs on the engine thread."""

    world: World
    ledger: Ledger
    membership: Membership
    inbox: Inbox
    confirmations: Confirmations

    def answer(self, task: str, reply: CancelReply) -> None:
        """Reply with the final state of a task whose cancellation is on disk, or that it is not known in time."""
        waits = ExitStack()
        is_answered = False

        def finish(state: str | ActonceError) -> None:
            nonlocal is_answered
            if not is_answered:
                is_answered = True
                self.world.call_soon(waits.close)
                reply(state)

        def ended(done: Done) -> None:
            finish(state_after_cancellation(done))

        def all_have_read() -> None:
            is_proposed = self._has_proposed_outcome(task)
            if not is_proposed and self.ledger.task(task).done is None and not self._is_holder_absent(task):
                finish("cancelled")

        def give_up() -> None:
            finish(EndingUnknown())

        waits.callback(self.confirmations.when_rivals_known(all_have_read))
        waits.callback(self.world.call_later(self.membership.settings.submit_timeout_s * WAIT_SHARE, give_up).cancel)
        waits.callback(self.inbox.result(task, ended))

    def _has_proposed_outcome(self, task: str) -> bool:
        """A message can also get its outcome from the turn during which it came, by `ctx.next_message`."""
        turn = self.ledger.task(task).turn
        proposers = [task, turn.during] if turn is not None and turn.during else [task]
        proposals = (staged for proposer in proposers for staged in due_proposals(self.ledger.state, proposer))
        return any(type(record) is Done and record.key == task for staged in proposals for record in staged.records)

    def _is_holder_absent(self, task: str) -> bool:
        """Whether a process that is no longer in play has a grant for the task, and has not given it up."""
        state = self.ledger.task(task)
        grants = (grant for grant in state.grants if grant.epoch > void_epoch(state))
        holders = {holder(grant) for grant in grants if not released(state, holder(grant), grant.epoch)}
        return not holders <= self.membership.in_play()


def state_after_cancellation(done: Done) -> str:
    """Name the state of a task that was open when it was cancelled. The child of a stopped turn is dropped at once."""
    return "cancelled" if done.how == "dropped" else state_after(done)


def state_after(done: Done) -> str:
    """Name the state of a task with this outcome."""
    return done.how or ("done" if done.ok else "failed")
