"""Defers the takeover of a task that may have frozen its silent claimant, and would freeze this replica too.

A handler that holds the GIL freezes its whole replica, which then sends no heartbeats but keeps its connections. If
each peer took the task over in turn, the whole mesh would freeze. A frozen replica can report the cause only once it
wakes (`engine_stalls.py`). So there are two rules:

- A task that was reported for a stall stays with its silent claimant for a while. That replica wakes with its claim
  intact and finishes the task.
- A task under which two replicas fell silent, one after the other, is not run by a third while both keep their
  connections. It is released when the first returns without reporting it, or when either dies or loses its connection.

Neither applies to a process that the process table shows as stopped. Deferring a takeover is always safe, and counts
against nobody: it delays an innocent task and never fails it.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping

from actonce.core.ownership import Member, owner
from actonce.core.problems import Problem
from actonce.core.settings import Settings
from actonce.core.world import World
from actonce.mesh.condition import Condition
from actonce.mesh.membership import Membership
from actonce.mesh.peers import Peer
from actonce.model.agent import TaskSpec
from actonce.storage.ledger import Ledger
from actonce.tasks.poison.engine_stalls import EngineStalls, progress_epoch, some_of
from actonce.tasks.turns.queues import placement_key
from actonce_crdt import Claim, TaskState, stamp_wall_s

PATIENCE_S_MIN = 30.0
PATIENCE_FACTOR = 4
"""A reported task stays with a silent claimant for this many times its longest stall, and `PATIENCE_S_MIN` at least."""
HOST_UP_S = 90.0
"""A connection to a host that is down or cut off ends sooner than this.

So if a silent peer's connection lasts longer, its host is up and its process hangs. When such a connection ends at
last, because its buffers are full, that does not show that the process has died.
"""
RECHECK_S = 0.25


class StallHolds:
    """The takeovers that one replica defers."""

    def __init__(
        self,
        *,
        world: World,
        settings: Settings,
        ledger: Ledger,
        membership: Membership,
        stalls: EngineStalls,
        kinds: Mapping[str, TaskSpec],
    ) -> None:
        self._world = world
        self._settings = settings
        self._ledger = ledger
        self._membership = membership
        self._stalls = stalls
        self._kinds = kinds
        self._held: dict[str, None] = {}
        """The tasks whose takeover is deferred."""
        self._answers_since: dict[str, float] = {}
        """Peer -> when we first saw it answer again after its silence."""
        self._linked_at: dict[str, float] = {}
        """When each silent peer was last seen to have its connection."""
        self._hung: dict[str, float] = {}
        """Peers whose connection outlasted `HOST_UP_S` of silence -> the `gone_at` of that silence."""

    def defers(self, task: str, state: TaskState) -> bool:
        """Whether this task, which we are about to claim, must wait. Ask again after `RECHECK_S`.

        Unlike `reason`, this also notes the task for `warnings`.
        """
        if self.reason(task, state) is None:
            self.drop(task)
            return False
        self._held[task] = None
        return True

    def drop(self, task: str) -> None:
        """Forget a task that has ended, or is no longer deferred."""
        self._held.pop(task, None)

    def warnings(self) -> Iterator[Problem]:
        """A warning that names the tasks that are deferred now, if there are any."""
        held = [task for task in self._held if self.reason(task, self._ledger.task(task)) is not None]
        if held:
            yield Problem(
                "deferred tasks",
                f"tasks that may have frozen a silent replica are not taken over: {some_of(held)}. "
                "They wait for it, since they could freeze this replica too. If this lasts, cancel them with "
                "`actonce cancel`, and restart the silent replicas.",
            )

    def reason(self, task: str, state: TaskState) -> str | None:
        """Why the task is not taken over now, or None."""
        claim = state.standing
        if claim is None or state.task is None or state.done is not None or state.cancel is not None:
            return None
        spec = self._kinds.get(state.task.kind)
        if spec is None or spec.executor == "process":  # a worker process cannot hold our GIL
            return None
        last = self._membership.peers.get(claim.claimant[0])
        if last is None or last.member != Member(*claim.claimant):  # the claimant is not a peer's current process
            return None
        if self._is_being_excluded(last):
            return f"{last.member.name} is stuck with it, and is about to be excluded. No action is needed."
        if not self._may_be_frozen(last):
            return None

        # The first rule: the task was reported for a stall.
        longest_s = self._stalls.longest_s(task)
        left_s = last.gone_at + max(PATIENCE_S_MIN, PATIENCE_FACTOR * longest_s) - self._world.now()
        if longest_s and left_s > 0:
            return (
                f"it ran during an earlier stall of {longest_s:.1f} s, and {last.member.name} is silent with it now. "
                f"It stays there for up to {left_s:.0f} s more. No action is needed."
            )

        # The second rule: two replicas have fallen silent with it, and it made no progress on the last one.
        first = self._fell_before(task, state, spec, last)
        if first is None or progress_epoch(self._ledger, task) >= claim.epoch:
            return None
        return (
            f"{first.member.name} and then {last.member.name} fell silent with it. It may hold the GIL, so it waits "
            "until one of them returns or ends. If this lasts, cancel it and restart them."
        )

    def _fell_before(self, task: str, state: TaskState, spec: TaskSpec, last: Peer) -> Peer | None:
        """A peer that fell silent with this task before its `last` claimant did, if both still seem frozen."""
        if not self._is_host_up(last):
            return None
        for _, peer in sorted(self._membership.peers.items()):
            is_earlier = peer.gone_at + self._settings.suspicion_s <= last.gone_at
            if not is_earlier:
                continue
            hangs = self._may_be_frozen(peer) and self._is_host_up(peer) and not self._is_awake(peer)
            if hangs and self._may_have_run(task, state, spec, first=peer, last=last):
                return peer
        return None

    def _may_have_run(self, task: str, state: TaskState, spec: TaskSpec, *, first: Peer, last: Peer) -> bool:
        """Whether the peer `first` may have been running the task when it fell silent.

        A handler can freeze its replica before its claim has been sent, so it is enough that the peer owned the task.
        """
        assert state.task is not None
        claims = (record for record in self._ledger.state.history(task) if isinstance(record, Claim))
        if any(Member(*claim.claimant) == first.member for claim in claims):
            return True
        age_s = self._world.wall() - stamp_wall_s(state.task.stamp)
        since_removal_s = self._world.now() - first.gone_at + self._settings.grace_s
        if age_s < since_removal_s:  # the task was submitted after the peer had been removed from the view
            return False
        members = self._membership.in_play() | {first.member, last.member}
        able = self._membership.able(spec.kind)
        return owner(placement_key(task, state), members, able, spec.placement) == first.member

    def _is_being_excluded(self, peer: Peer) -> bool:
        """Whether we go on without this peer because its handler loop is stuck, but it is still in play.

        It gives up its guarded tasks as soon as it hears of its exclusion. Both rules judge only peers that are out of
        play, so a takeover in the moment between would pass them by.
        """
        membership = self._membership
        return Condition.LOOP_STUCK in peer.condition and membership.shuns(peer) and peer.member in membership.in_play()

    def _may_be_frozen(self, peer: Peer) -> bool:
        """Whether a peer is out of play for mere silence: it has not left, died, or been stopped by a signal."""
        membership = self._membership
        if peer.member in membership.in_play() or peer.leaving or not membership.only_silent(peer.member):
            return False
        if peer.metadata is None or peer.gone_at == -math.inf:  # we never saw it fall silent
            return False
        return not self._world.process_stopped(peer.metadata.process)

    def _is_awake(self, peer: Peer) -> bool:
        """Whether a silent peer has answered again for long enough to have reported a stall.

        It may still be out of play, if it is too slow to be readmitted. The time counts from the first call that sees
        it answer.
        """
        if peer.echoed <= peer.gone_at or Condition.LOOP_STUCK in peer.condition:
            return False
        now = self._world.now()
        if self._answers_since.get(peer.member.name, -math.inf) < peer.gone_at:
            self._answers_since[peer.member.name] = now
        return now - self._answers_since[peer.member.name] >= 2 * self._settings.contact_window_s

    def _is_host_up(self, peer: Peer) -> bool:
        """Whether a silent peer's connection shows that its host is up. This also records what it observes."""
        name = peer.member.name
        now = self._world.now()
        if peer.linked:
            self._linked_at[name] = now
            if now - peer.gone_at >= HOST_UP_S:
                self._hung[name] = peer.gone_at
            return True
        # A replica that wakes closes its stale connections and dials again. Only then can it report its stall.
        may_be_dialing = now - self._linked_at.get(name, -math.inf) < self._settings.contact_window_s
        is_known_to_hang = self._hung.get(name) == peer.gone_at
        return (may_be_dialing or is_known_to_hang) and not peer.refuses
