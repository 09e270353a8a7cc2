"""Looks up the doubts that ended tasks have left, as after Stop, so that no operator has to. Nothing is sent.

The replica that has ended the task asks a declared sink, and any replica does once that one is gone. A function's
lookup exists only in the process that has called it.
"""

from __future__ import annotations

import math
from contextlib import suppress
from dataclasses import dataclass
from functools import partial

from actonce.core.errors import ActonceError
from actonce.core.sending import is_cautious
from actonce.features.effects.api import EffectServices, Post
from actonce.features.effects.pauses import POLL_S_MIN, backoff_s
from actonce.features.effects.resends import is_resend
from actonce.mesh.membership import Membership
from actonce.model.agent import Agent
from actonce.model.run import Run
from actonce.storage.ledger import Ledger
from actonce_crdt import Done, EffectState, Intent

LOOKUPS_MAX = 16
"""How many run at once."""


@dataclass(slots=True)
class _Leftover:
    """Times are on our clock."""

    since: float
    quiet_from: float
    due: float = 0.0


class Leftovers:
    """The doubts of ended tasks that this replica looks up."""

    def __init__(self, *, agent: Agent, ledger: Ledger, membership: Membership, services: EffectServices) -> None:
        self._agent = agent
        self._ledger = ledger
        self._membership = membership
        self._services = services
        self._known: dict[tuple[str, Done], _Leftover] = {}
        self.running = 0
        self._scan_at = 0.0

    def tick(self, now: float) -> None:
        """Start the lookups that are due, and drop the progress of effects that need none."""
        services = self._services
        if now < self._scan_at or not (services.progress or self._ledger.state.disputes.unanswered):
            return
        self._scan_at = now + POLL_S_MIN
        earlier = self._known
        self._known = {}
        for one in list(services.doubts.open()):
            intent = one.effect.intent
            if intent is None or one.waits != "person" or (done := self._ledger.task(intent.task).done) is None:
                continue
            leftover = self._known[one.key, done] = earlier.get((one.key, done)) or _Leftover(now, now)
            if (progress := services.progress.get(one.key)) is not None and progress.running:
                leftover.quiet_from = now + POLL_S_MIN
            if progress is not None and progress.is_absent and progress.claim[0] == done.epoch:
                services.doubts.absent(one.key, one.effect, done.epoch)  # it was refused after the task had ended
            elif leftover.due <= now and self.running < LOOKUPS_MAX and (effect := self._effect(intent, done)):
                leftover.due = math.inf
                self.running += 1
                services.world.runner.start(partial(self._look_up, effect, one.effect, done, leftover))
        for key, progress in services.progress.copy().items():
            is_needed = progress.running or (key, self._ledger.task(progress.task).done) in self._known
            if not is_needed and not services.executor.has(progress.task):
                services.progress.pop(key, None)

    def _effect(self, intent: Intent, done: Done) -> Post | None:
        """Return what can look the effect up, if this replica is to do so."""
        progress = self._services.progress.get(intent.key)
        if progress is not None and isinstance(progress.effect, Post):
            return progress.effect
        task = self._ledger.task(intent.task).task
        spec = self._agent.tasks.get(task.kind) if task is not None and not is_resend(task.key) else None
        sink = self._agent.sinks.get(intent.sink)
        if spec is None or sink is None or not sink.can_lookup or not (spec.pauses or done.how == "cancelled"):
            return None
        if done.author != self._ledger.name and any(one.name == done.author for one in self._membership.view.members):
            return None
        run = Run(intent.task, spec, b"", done.epoch, 0, 0.0)
        return Post(self._services, run, intent.key, intent.sink, sink, intent.body)

    async def _look_up(self, effect: Post, state: EffectState, done: Done, leftover: _Leftover) -> None:
        assert state.intent is not None
        world = self._services.world
        is_quiet = world.now() >= leftover.quiet_from + effect.quiet_s
        is_absent = False
        is_cautious.set(True)

        def ended() -> None:
            self.running -= 1
            leftover.due = world.now() + backoff_s(world.now() - leftover.since)
            is_unchanged = self._ledger.tasks.effect(effect.key) == state and self._ledger.task(done.key).done == done
            if is_absent and is_quiet and is_unchanged:
                self._services.doubts.absent(effect.key, state, done.epoch)

        try:
            with suppress(ActonceError):
                is_absent = not await effect.find(state.intent.body)
        finally:
            self._services.tell(ended)
