"""Answers the cancellation of a guarded task with the state in which the task ends.

A cancellation loses to an outcome that its holder has proposed before reading it. So the answer waits for the outcome,
or until the holder is known to have read the cancellation and proposed nothing. The outcome may then take any time,
since it needs a replica with the task's code and a free worker slot.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass

from actonce.core.world import World
from actonce.guards.voting import holder, released, void_epoch
from actonce.mesh.membership import Membership
from actonce.storage.ledger import Ledger
from actonce.storage.proposals import due_proposals
from actonce.tasks.confirmed import Confirmations
from actonce.tasks.inbox import Inbox
from actonce_crdt import Done


@dataclass(frozen=True, slots=True, kw_only=True)
class CancelAnswers:
    """Used on the engine."""

    world: World
    ledger: Ledger
    membership: Membership
    inbox: Inbox
    confirmations: Confirmations

    def answer(self, task: str, reply: Callable[[str], None]) -> None:
        """Reply with the final state of a task whose cancellation is written."""
        waits = ExitStack()
        is_answered = False

        def finish(state: str) -> None:
            nonlocal is_answered
            if not is_answered:
                is_answered = True
                self.world.call_soon(waits.close)
                reply(state)

        def ended(done: Done) -> None:
            finish("cancelled" if done.how == "dropped" else state_after(done))  # as the child of a stopped turn is

        def unless_decided() -> None:
            is_proposed = any(staged.outcome for staged in due_proposals(self.ledger.state, task))
            if not is_proposed and self.ledger.task(task).done is None:
                finish("cancelled")

        def all_have_read() -> None:
            if not self._is_holder_absent(task):
                unless_decided()

        waits.callback(self.confirmations.when_all_known(all_have_read, round_trip=True))
        waits.callback(self.world.call_later(self.membership.settings.submit_timeout_s / 2, unless_decided).cancel)
        waits.callback(self.inbox.result(task, ended))

    def _is_holder_absent(self, task: str) -> bool:
        state = self.ledger.task(task)
        grants = (grant for grant in state.grants if grant.epoch > void_epoch(state))
        holders = {holder(grant) for grant in grants if not released(state, holder(grant), grant.epoch)}
        return not holders <= self.membership.in_play()


def state_after(done: Done) -> str:
    """Name the state of a task with this outcome."""
    return done.how or ("done" if done.ok else "failed")
