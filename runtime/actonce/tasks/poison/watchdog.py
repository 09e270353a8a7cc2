"""Finds out whether this replica's disk, handler loop and links still make progress.

A replica whose disk hangs still sends heartbeats, so its peers would wait for it for ever. Each replica therefore
judges itself, and `Membership` reports the resulting `Condition` in its heartbeats. Peers then *exclude* an unfit
replica, which means that they go on without it. `runtime/docs/internals/stalls.md` lists the conditions.

Time is counted in our own ticks, so a process that was stopped or starved does not blame its disk or its handlers.
"""

from __future__ import annotations

import math
from collections.abc import Callable

from actonce.core.errors import NotSettled
from actonce.core.journal import PROBE, Row
from actonce.core.placement import Way
from actonce.core.settings import Settings
from actonce.core.world import World
from actonce.guards.electorate import Electorate
from actonce.mesh.condition import STORAGE_STALLED, UNFIT, Condition, describe
from actonce.mesh.membership import Membership
from actonce.mesh.pace import Pace
from actonce.mesh.peers import Peer
from actonce.tasks.executor import Executor

SLOW_SHARE = 1 / 8
"""A disk operation is slow if it takes longer than this share of `disk_stall_s`."""
READING_S = 0.12
"""The shortest time between two readings. Each may start a test commit, and a test call on the handler loop."""
BLOCKED_WINDOWS = 5
"""Contact windows for which the handler loop may be blocked before new tasks go to other replicas."""
STUCK_S_MIN = 60.0
"""A blocked loop is not given up sooner, however short the timeouts of its handlers are."""


class Watchdog:
    """Watches the disk, the handler loop and the links of one replica."""

    def __init__(
        self,
        *,
        world: World,
        settings: Settings,
        membership: Membership,
        electorate: Electorate,
        executor: Executor,
        tell_operator: Callable[[str], None],
    ) -> None:
        self._world = world
        self._settings = settings
        self._membership = membership
        self._electorate = electorate
        self._executor = executor
        self._tell_operator = tell_operator
        self._pace = Pace(membership=membership, can_do_without_us=self._can_do_without_us)
        self._ticked = world.now()
        self._slow_commits_s = 0.0
        """The time spent in slow commits since the last quick one."""
        self._quick_commits_s = 0.0
        """The time since the last slow commit."""
        self._slow_blob_s = 0.0
        """For how long the running blob operation has been slow."""
        self._blocked_s = 0.0
        """For how long the handler loop has not answered our test call."""
        self._awaits_disk = False
        """Whether a test commit is on its way."""
        self._awaits_loop = False
        """Whether a test call is on its way. The handler loop resets this."""

    @property
    def is_disk_hung(self) -> bool:
        """Whether a disk operation has not returned for `disk_stall_s`. A disk that is only slow still serves."""
        if not self._membership.condition & STORAGE_STALLED:
            return False
        return max(self._world.journal.commits.running_s, self._world.blobs.busy_s) >= self._settings.disk_stall_s

    def refusal(self, causes: Condition = UNFIT) -> NotSettled | None:
        """The error for a submission, if this replica is excluded for one of these causes, or cannot store it."""
        membership = self._membership
        if self._world.journal.displacement:  # its text names paths, which an end user must not see
            return NotSettled(
                f"the data folder of replica {membership.me.name} was deleted, moved or replaced, so it takes no "
                "tasks. `actonce status` names the cure."
            )
        if not membership.condition & causes or not membership.is_excluded:
            return None
        return NotSettled(
            f"replica {membership.me.name} {describe(membership.condition)}, and is excluded. "
            "Submit the task to another replica, with the same key."
        )

    def tick(self) -> None:
        """Take readings, if they are due. Call it before `Membership.tick`."""
        now = self._world.now()
        if now - self._ticked < READING_S:
            return
        on_time_s = READING_S + 2 * self._settings.tick_s
        is_punctual = now - self._ticked <= on_time_s
        passed_s = min(now - self._ticked, on_time_s)  # time in which we did not tick does not count
        self._ticked = now
        membership = self._membership
        readings = (
            self._judge_journal(passed_s),
            self._judge_blobs(passed_s),
            self._judge_loop(passed_s),
            self._pace.judge(passed_s if is_punctual else 0.0),  # a starved process answers late too
        )
        condition = Condition.HEALTHY
        for reading in readings:
            if reading:  # `|` on flags costs six calls
                condition |= reading
        if condition != membership.condition:
            self._tell_operator(f"this replica {describe(condition)}")
            membership.report(condition, now)
            self._executor.set_blocked(Condition.LOOP_BLOCKED in condition)
        membership.has_quick_disk = not (self._slow_commits_s or self._slow_blob_s)

    # The disk

    def _judge_journal(self, passed_s: float) -> Condition:
        """Judge the journal's disk. Slow commits in a row add up to a stall, and a time of quick ones ends it."""
        commits = self._world.journal.commits
        running_s = commits.running_s
        slow_s = SLOW_SHARE * self._settings.disk_stall_s
        if max(running_s, commits.last_s) < slow_s:
            self._slow_commits_s = 0.0
            self._quick_commits_s += passed_s
        else:
            self._slow_commits_s += passed_s if running_s else 0.0
            self._quick_commits_s = 0.0
        if Condition.DISK_STALLED in self._membership.condition:
            is_stalled = self._quick_commits_s < self._settings.contact_window_s
        else:
            is_stalled = slow_s + self._slow_commits_s > self._settings.disk_stall_s
        # An idle disk shows neither that it has recovered, nor that it is quicker than a stalled peer's. So test it.
        if is_stalled or self._membership.suspects_a_peer:
            self._probe_disk()
        return Condition.DISK_STALLED if is_stalled else Condition.HEALTHY

    def _probe_disk(self) -> None:
        """Start a test commit, unless one is on its way."""

        def committed() -> None:
            self._awaits_disk = False

        if not self._awaits_disk:
            self._awaits_disk = True
            self._world.journal.append([Row(PROBE, PROBE.encode())], committed)

    def _judge_blobs(self, passed_s: float) -> Condition:
        """Judge the running blob operation. A large blob takes long on any disk, so slow ones do not add up."""
        busy_s = self._world.blobs.busy_s
        slow_s = SLOW_SHARE * self._settings.disk_stall_s
        self._slow_blob_s = min(self._slow_blob_s + passed_s, busy_s - slow_s) if busy_s > slow_s else 0.0
        is_stalled = slow_s + self._slow_blob_s > self._settings.disk_stall_s
        return Condition.BLOBS_STALLED if is_stalled else Condition.HEALTHY

    # The handler loop

    def _judge_loop(self, passed_s: float) -> Condition:
        """Judge the handler loop by how long it takes to answer a test call."""
        if not self._membership.kinds:  # this replica runs no handlers
            return Condition.HEALTHY
        if self._awaits_loop:
            self._blocked_s += passed_s
        else:
            self._blocked_s = 0.0
            self._awaits_loop = True
            self._world.runner.post(self._loop_answered)
        if self._blocked_s < BLOCKED_WINDOWS * self._settings.contact_window_s:
            return Condition.HEALTHY
        if Condition.LOOP_STUCK in self._membership.condition or self._blocked_s >= self._longest_timeout_s():
            return Condition.LOOP_BLOCKED | Condition.LOOP_STUCK
        return Condition.LOOP_BLOCKED

    def _loop_answered(self) -> None:
        self._awaits_loop = False

    def _longest_timeout_s(self) -> float:
        """How long the loop may be blocked before it counts as stuck.

        Any handler that has begun may be the one that blocks the loop, and it may do so until its timeout.
        """
        specs = (run.spec for run in self._executor.running.values() if not run.revoked and run.has_begun)
        return max([STUCK_S_MIN, *(spec.timeout_s or math.inf for spec in specs if spec.poll is None)])

    # The links

    def _can_do_without_us(self, peers: list[Peer]) -> bool:
        """Whether these peers handle all our kinds and hold a majority, and no kind is tied to this replica."""
        handled = {kind for peer in peers if peer.metadata and not peer.leaving for kind in peer.metadata.kinds}
        kinds = self._membership.kinds
        if not kinds.keys() <= handled or Way.LOCAL.value in kinds.values():
            return False
        return self._electorate.is_majority({peer.member for peer in peers})
