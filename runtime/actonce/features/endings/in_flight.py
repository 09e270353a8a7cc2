"""Tells for how long the actions of an ended task may still happen, so that nobody undoes one before it is done.

A request that has left needs no caller. It counts as in flight until it has an outcome, or until its timeout and its
lookup's lag have passed. Nobody waits for an action whose policy is "skip".
"""

from __future__ import annotations

from dataclasses import dataclass

from actonce.core.world import World
from actonce.features.effects.outbox import is_open
from actonce.features.effects.timeouts import OUTLASTS_S, Timeouts
from actonce.features.replay.history import History
from actonce.features.replay.records import CHILD
from actonce.storage.ledger import Ledger
from actonce.tasks.cancellations import attached_to, cancels_children
from actonce_crdt import stamp_wall_s


@dataclass(frozen=True, slots=True, kw_only=True)
class InFlightActions:
    """Used on the engine."""

    world: World
    ledger: Ledger
    timeouts: Timeouts

    def may_act(self, task: str, waited_s: float) -> bool:
        """Whether an action of a task that has ended, or is being cancelled, may still happen.

        Args:
            waited_s: how long the caller has waited. That bounds the wait if another replica's clock is ahead.
        """
        state = self.ledger.task(task)
        if state.task is None:
            return False
        if state.done is None:
            return state.claim is not None and self._is_stopped(task) and waited_s < OUTLASTS_S
        view = self.ledger.view_of(task)
        for key in view.effects_of(task):
            effect = view.effects[key]
            doubt = effect.doubt
            if effect.intent is None or effect.receipt or (doubt and doubt.settled not in ("sending", "open")):
                continue
            timeout = self.timeouts.of(effect.intent, state.task.kind)
            last = doubt if doubt and is_open(effect) and not timeout.is_resent else state.done
            if max(waited_s, self.world.wall() - stamp_wall_s(last.stamp)) < timeout.quiet_s:
                return True
        return False

    def stopped_children(self, task: str) -> list[str]:
        """List the children that have failed, or are being cancelled. The others go on without their parent."""
        history = History(task=task, steps=self.ledger.view_of(task).steps_of(task), lineage=(), effects=(), reopened=0)
        children = (history.current_key(one.id) for one in history.records.values() if one.group.type == CHILD)
        return list(filter(self._is_stopped, children))

    def _is_stopped(self, task: str) -> bool:
        state = self.ledger.task(task)
        if state.done is not None:
            return not state.done.ok
        parent = attached_to(state)
        return state.cancel is not None or (bool(parent) and cancels_children(self.ledger.task(parent)))
