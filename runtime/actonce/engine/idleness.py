"""Decides when a replica is idle, so that its ticks can skip the work whose inputs have not changed.

For example, a tick works out which quota permits should move to a peer. With no task and no new message, the answer is
that of the last tick. Such work is a *review*. An idle replica reviews once a second, and repeats its last heartbeat
with new timestamps in between. Deadlines, schedules, sweeps and the watchdog still run in every tick.

A replica becomes idle after `IDLE_AFTER_S` without activity, if no work is under way. Any new entry or message ends
that at once. So does a member whose answer is overdue, well before the failure detector could suspect it.
"""

from __future__ import annotations

import math

from actonce.engine.wiring import Parts

IDLE_AFTER_S = 10.0
"""Outlasts the short delays that follow a change, such as those before compaction and before a repeated request."""
REVIEW_S_MAX = 1.0
OVERDUE_SHARE = 0.5
"""A member's answer is overdue after this share of the contact window, or of `suspicion_s` if that is shorter."""


class Idleness:
    """Tracks whether one replica is idle."""

    def __init__(self, parts: Parts) -> None:
        settings = parts.settings
        self._parts = parts
        self._review_s = min(REVIEW_S_MAX, settings.contact_window_s)
        overdue_s = OVERDUE_SHARE * min(settings.contact_window_s, settings.suspicion_s)
        self._margin_s = settings.contact_window_s - overdue_s
        """If the gate stays open for less than this, some member's answer is overdue."""
        self.is_idle = False
        """Whether reviews may be skipped now. False during the tick in which an idle replica reviews."""
        self.was_active = True
        """Set by the engine when something has happened since the last tick."""
        self._inputs: tuple[int, ...] = ()
        """Counters and flags that change with any news. They are only compared with those of the last tick."""
        self._active_at = -math.inf
        self._reviewed_at = -math.inf

    def end(self) -> None:
        """Return to reviews in every tick."""
        self.is_idle = False
        self.was_active = True

    def tick(self, now: float, *, beats: bool) -> None:
        """Decide whether this tick reviews.

        `beats` says whether the tick sends a heartbeat. A periodic review waits for such a tick, so that it also
        rebuilds the heartbeat.
        """
        parts = self._parts
        inputs = (
            parts.gossip.news_count,
            parts.membership.version,
            parts.ledger.archive.head.number,
            parts.ledger.document.version,
            parts.confirmations.command_steps,
            parts.claims.enabled,
            len(parts.dissemination.lines),
        )
        is_overdue = parts.gate.until - now < self._margin_s
        has_work = parts.claims.sleepers.awake or parts.quotas.waiting or parts.acknowledgements.unconfirmed
        has_news = self.was_active or inputs != self._inputs
        if has_news or is_overdue or has_work or parts.admission.has_disk_news():
            self.was_active = False
            self._inputs = inputs
            self._active_at = now
        was_recently_active = now - self._active_at < IDLE_AFTER_S
        is_review_due = beats and now - self._reviewed_at >= self._review_s
        if was_recently_active or is_review_due:
            self.is_idle = False
        elif not self.is_idle:
            self.is_idle = self._is_mesh_whole() and not self._has_work_under_way()
        if not self.is_idle:
            self._reviewed_at = now

    def _is_mesh_whole(self) -> bool:
        """Whether no replica is missing or unhealthy, and a majority of the voters, if any, is in reach."""
        membership = self._parts.membership
        electorate = self._parts.electorate
        if membership.view.lingering or membership.misses_somebody:
            return False
        if membership.condition or any(peer.condition for peer in membership.member_peers()):
            return False
        return electorate.version is None or electorate.has_majority

    def _has_work_under_way(self) -> bool:
        parts = self._parts
        return (
            not parts.executor.idle
            or parts.ledger.durable_clock < parts.ledger.next_clock
            or parts.claims.waits
            or parts.control.waits
            or bool(parts.ledger.eraser.dirty)
            or parts.compactor.is_busy
            or parts.archive_sync.is_busy
        )
