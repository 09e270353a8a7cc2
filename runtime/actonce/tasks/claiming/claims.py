"""Decides which open tasks this replica owns, and claims them when it may."""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping

from actonce.core.events import Event
from actonce.core.ownership import Member, is_first, next_epoch, owner
from actonce.core.placement import SPREAD
from actonce.core.world import World
from actonce.guards.guard import Guards
from actonce.guards.voting import holder
from actonce.mesh.condition import Condition
from actonce.mesh.membership import Membership
from actonce.mesh.suspicion import is_out
from actonce.model.agent import TaskSpec
from actonce.model.outages import retry_wait_s
from actonce.storage.ledger import Ledger
from actonce.tasks.claiming.concurrency import ConcurrencyGroups, group_in
from actonce.tasks.claiming.contenders import Contenders, stand_in_s
from actonce.tasks.claiming.delegation import DELEGATE_TIMEOUT_S, is_any_able, is_delegated_to, may_start, pick
from actonce.tasks.claiming.merge_holds import MergeHolds
from actonce.tasks.claiming.rescan import RescanTracker
from actonce.tasks.claiming.sleepers import Sleepers
from actonce.tasks.control_state import ActiveControls
from actonce.tasks.executor import NEVER_BEGAN, Executor
from actonce.tasks.intake.awaited import AwaitedTasks
from actonce.tasks.poison.deaths import Poison
from actonce.tasks.poison.stall_holds import RECHECK_S, StallHolds
from actonce.tasks.readiness import Readiness, waits
from actonce.tasks.slots import Pool
from actonce.tasks.turns.queues import TurnQueues, placement_key
from actonce_crdt import COUNT_MAX, Claim, TaskState

RETRY_WAIT_S_MAX = 60.0
"""How long a survivor waits at most for the retry time that a dead replica wrote down."""

READY_SCAN_MAX = 256
"""Ready tasks that one `pump` may claim or delegate; the rest follow in the next."""

EPOCH_MAX = 2**50
"""Far above those of any view, and within what a claim entry can hold."""


class Claims:
    """The open tasks of the mesh as this replica sees them."""

    def __init__(
        self,
        world: World,
        ledger: Ledger,
        membership: Membership,
        executor: Executor,
        guards: Guards,
        poison: Poison,
        controls: ActiveControls,
        kinds: Mapping[str, TaskSpec],
        turns: TurnQueues,
        holds: StallHolds,
    ) -> None:
        """
        Args:
            kinds: what has a handler here.
        """
        self._world = world
        self._ledger = ledger
        self._membership = membership
        self._executor = executor
        self._guards = guards
        self._poison = poison
        self._kinds = kinds
        self._turns = turns
        self._stall_holds = holds
        self._merge_holds = MergeHolds(membership)
        self.taking_over: Event[[str, Claim]] = Event()
        """We are about to claim this task, which the given claim left unfinished."""
        self._controls = controls
        self._contenders = Contenders(membership)
        self.open: dict[str, None] = {}
        """Tasks without an outcome, in the order in which they came."""
        self.sleepers = Sleepers(world=world, ledger=ledger, rescan=self.changed)
        self.awaited = AwaitedTasks()
        self.groups = ConcurrencyGroups(world=world, ledger=ledger, membership=membership, guards=guards, kinds=kinds)
        self._ready = Readiness(world, self.changed)
        first, *others = executor.slots.pools
        self._queues = {first: self._ready} | {pool: Readiness(world, self.changed) for pool in others}
        """The ready tasks of each pool, so that a backlog in one never holds up the other. Waits are in `_ready`."""
        self._rescan = RescanTracker(membership)
        self._trials = executor.trials
        self._is_taking_over = False
        """A process has died, and its tasks have not had their turn yet."""
        self._barred: dict[str, dict[str, None]] = {}
        """Kind -> ready tasks blocked by an unavailable guard, a control command or throttling."""
        self._granted: dict[str, tuple[int, int]] = {}
        """Claims of ours that may be acted under, and wait for a slot: task -> epoch, fence."""
        self._waited: dict[str, tuple[object, float]] = {}
        """Task -> its latest failure, and the end, on our clock, of the retry delay that another replica recorded."""
        self._given_up: dict[str, None] = {}
        """Tasks stopped by a control command or our eviction while the claim is still ours. They are claimed again."""
        self._delegated: dict[str, float] = {}
        """Delegated tasks that await a worker slot, and tasks we leave behind -> when we hand them on."""
        self._still_here: dict[str, None] = {}
        """Delegated tasks that run here. If that run is under an earlier claim, the task must start again."""
        self._seen_version = -1
        self.enabled = True
        """False while the replica leaves: it finishes its tasks and takes no new ones."""

    def changed(self, keys: Iterable[str]) -> None:
        """Handle new local or remote entries for these keys."""
        tasks = self._ledger.tasks.resident
        for key in keys:
            state = tasks.get(key)
            if key in self.open and (state is None or (state.task is None and state.done is None)):
                self._over(key)  # forgotten by somebody, though we never heard that it is over: it will be, or it was
                self._executor.revoke(key)
            elif state is not None:
                self._scan(key, state)
            if state is None and self._ready.is_awaited(key) and self._ledger.task(key).done is not None:
                self._ready.ended(key)  # its outcome came in an archive row
            if key in self._turns.resident and (state is None or state.task is None or state.turn is None):
                self.changed(self._turns.forget(key))

    def _over(self, task: str) -> None:
        """It has an outcome, or was forgotten."""
        for known in (self.open, self._given_up, self._granted, self._delegated, self._waited):
            known.pop(task, None)
        self.sleepers.drop(task)
        self.awaited.drop(task)
        self.groups.drop(task)
        self._rescan.drop(task)
        self._poison.over(task)
        self._stall_holds.drop(task)
        self._merge_holds.drop(task)
        self._unqueue(task)
        self._ready.over(task)

    def _unqueue(self, task: str) -> None:
        self._trials.waiting.pop(task, None)
        for queue in self._queues.values():
            queue.discard(task)

    def _scan(self, task: str, state: TaskState) -> None:
        if state.turn is not None and state.task is not None:
            self.changed(self._turns.update(task, state))
        if state.done is None and self._must_stop(task, state):
            self._block(task, state)
            return
        if self._executor.has(task):
            if not self._executor.holds(task, state):
                self._executor.revoke(task)
            elif state.cancel is not None:
                self._executor.cancel(task)
                return
        if task in self._granted and (state.done is not None or not self._holds(task, state)):
            epoch, _ = self._granted.pop(task)
            if state.done is None:
                self._guards.of(self._kind(task)).ended(task, epoch)
        if self._delegated and (state.standing is None or Member(*state.standing.claimant) != self._membership.me):
            self._delegated.pop(task, None)
        if state.done is not None:
            self._over(task)
            self._ready.ended(task)
        elif state.task is not None:
            self.open[task] = None
            self.awaited.put(task, state.task.after)
            is_asleep = self.sleepers.holds(task, state)
            if state.turn is not None and self._turns.place(task) is not None:
                self.changed(self._turns.set_asleep(task, is_asleep or self.sleepers.only_waits(task, state)))
            is_behind = state.turn is not None and self._is_behind(task, state, state.task.kind)
            is_limited = self.groups.update(task, state, is_asleep=is_asleep, is_behind=is_behind)
            if is_asleep:
                self._let_sleep(task)
            elif is_behind or is_limited:
                self._hold_back(task, state, state.task.kind)
            else:
                self._sort(task, state, state.task.kind, state.task.priority)
            if group_in(state) and not is_asleep and (state.ticket or state.claim):  # they count only while in play
                self._rescan.mark_dirty(task)

    def _must_stop(self, task: str, state: TaskState) -> bool:
        """A run of a frozen slot is left to `Cell.pump`, which lets its effects and its commit end."""
        if self._ledger.slots.stops(state):
            run = self._executor.committing.get(task) or self._executor.running.get(task)
            if run is None or run.revoked:
                return True
        return self._ledger.is_blocked(task) and state.cancel is None

    def _let_sleep(self, task: str) -> None:
        """Take an unloaded task out of all queues and scans until it wakes."""
        for known in (self._given_up, self._delegated, self._still_here):
            known.pop(task, None)
        self._unqueue(task)
        self._rescan.drop(task)

    def _is_behind(self, task: str, state: TaskState, kind: str) -> bool:
        """Whether a turn waits for another. Among claimed turns of a fenced kind, the lock service decides instead."""
        if self._turns.blocker(task) is None:
            return False
        is_fenced = kind in self._kinds and self._kinds[kind].guard == "fenced"
        return not (is_fenced and self._membership.me in self.holders(state))

    def _hold_back(self, task: str, state: TaskState, kind: str) -> None:
        """Keep a task from running until it is the head of its queue and has a ticket. Each causes another scan."""
        me = self._membership.me
        self._unqueue(task)
        self._delegated.pop(task, None)
        self._rescan.mark_waiting(task, COUNT_MAX)
        if self._granted.pop(task, None) is not None or self._executor.has(task):
            self._given_up[task] = None
            self._executor.revoke(task)
        if me in self.holders(state) or any(holder(grant) == me for grant in state.grants):
            self._guards.of(kind).ended(task, state.epoch)

    def _block(self, task: str, state: TaskState) -> None:
        """Stop all work on a task that stays open: it has an entry that we cannot read, or its slot is not served."""
        if state.task is None:
            return
        if self._membership.me in self.holders(state):
            self._given_up[task] = None
        if self._executor.has(task):
            self._executor.revoke(task)
        if task in self._granted:
            epoch, _ = self._granted.pop(task)
            self._guards.of(state.task.kind).ended(task, epoch)
        self._delegated.pop(task, None)
        self._unqueue(task)
        self._rescan.mark_dirty(task)
        self.open[task] = None
        self.groups.drop(task)
        self.sleepers.wake(task, state.task.kind)

    def _sort(self, task: str, state: TaskState, kind: str, priority: int) -> None:
        """Classify an open task as ready, waiting, delegated to us, or not ours."""
        has = self._executor.has(task)
        given = is_delegated_to(self._membership.me, state.standing)
        if given and has:
            self._still_here[task] = None
        delegated = given and not has
        wait = waits(state, self._ledger.task, self._world.wall() * 1000)
        ours = (wait is None or delegated) and self._is_ours(task, kind, state)
        if ours and wait is None:
            self._queues[self._executor.slots.pool_of(kind)].put(task, priority)
        else:
            self._unqueue(task)
            self._merge_holds.drop(task)
        if wait is not None:
            assert state.task is not None
            self._ready.hold(task, wait, submitted=state.task.stamp)
        if ours:
            self._delegated.pop(task, None)
        elif delegated:
            self._delegated.setdefault(task, self._world.now() + DELEGATE_TIMEOUT_S)
        if has or delegated or task in self._given_up or task in self._granted:
            self._rescan.mark_dirty(task)
        else:
            self._remember(task, state, waits=wait is not None)

    def _remember(self, task: str, state: TaskState, *, waits: bool) -> None:
        """Cache a scan's result, if only time, membership or new entries for the task can change it."""
        asked = state.task
        spec = self._kinds.get(asked.kind) if asked is not None else None
        if asked is None or asked.after or state.cancel is not None or (spec is not None and spec.guard != "available"):
            self._rescan.mark_dirty(task)
        elif waits:
            self._rescan.mark_waiting(task, asked.not_before_ms)
        else:
            self._rescan.mark_clean(task, asked.not_before_ms)

    @property
    def throttled(self) -> Iterable[str]:
        """The task kinds of which no more start here for now."""
        full = [pool.kinds for pool in self._queues if self._room(pool) <= 0]
        return self._executor.throttled.union(*(full if full and self.free else ()))

    @property
    def free(self) -> int:
        """How many more tasks could start now, of any kind that is not `throttled`."""
        if not self.enabled or self._controls.on_standby or self._controls.all_held:
            return 0
        return min((room for room in map(self._room, self._queues) if room > 0), default=0)

    def _room(self, pool: Pool) -> int:
        return self._executor.free_in(pool) - len(self._queues[pool]) - len(self._delegated)

    def awaiting_slot(self, pool: Pool) -> int:
        """How many tasks of ours wait only because this pool is full."""
        return len(self._queues[pool]) if self.enabled and not pool.free else 0

    def is_barred(self, kind: str) -> bool:
        """Whether this replica starts no task of a kind for now, even if it has room."""
        return kind not in self._kinds or kind in self._barred or self._is_held(kind)

    def _is_ours(self, task: str, kind: str, state: TaskState) -> bool:
        """We own it, and nobody who may be alive has claimed it."""
        held = self._guards.of(kind).claimants(state) & self._membership.in_play()
        if held:
            mine = self._membership.me in held
            back = is_delegated_to(self._membership.me, state.standing) and not self._executor.has(task)
            return mine and (task in self._given_up or (back and self.owns(placement_key(task, state), kind)))
        return self.owns(placement_key(task, state), kind)

    def owns(self, key: str, kind: str) -> bool:
        """Whether we rank first for a `placement_key` among the eligible members, under every declared placement.

        A replica on standby keeps owning unguarded tasks and delegates them, because ownership must not depend on who
        has read the control command. For guarded kinds it may, since the guard decides who acts. The same holds for a
        replica whose handler loop is blocked.
        """
        me = self._membership.me
        placements, able = self._contenders.of(kind)
        if kind in self._kinds and self._kinds[kind].guard != "available":
            able = [member for member in able if not self._controls.is_on_standby(member.name)]
            able = [member for member in able if not self._is_blocked(member)] or able
        return me in able and all(is_first(me, key, able, placement) for placement in placements)

    def _is_blocked(self, member: Member) -> bool:
        return Condition.LOOP_BLOCKED in self._membership.condition_of(member)

    def controls_changed(self) -> None:
        """Rescan all tasks after the control state changed, and restart those that may continue."""
        self._seen_version = -1
        self._rescan.mark_all_dirty(self.sleepers.awake)

    def hand_over(self, task: str) -> None:
        """Give up a running or retrying task to other replicas, as a control command requires."""
        self._executor.revoke(task)
        self._given_up[task] = None
        self.changed([task])

    def _stand_by(self) -> None:
        for run in self._executor.revoke_deferred():
            self.hand_over(run.task)
        for task in list(self._granted):
            epoch, _ = self._granted.pop(task)
            self._guards.of(self._kind(task)).ended(task, epoch)
            self.hand_over(task)

    def _hand_over_unstarted(self) -> None:
        """Our handler loop is blocked: give up what has not begun on it, if another replica has room."""
        if is_any_able(self._membership, self._kinds):
            self._stand_by()
            for run in list(self._executor.running.values()):
                if not run.revoked and is_any_able(self._membership, [run.spec.kind]) and run.take_start():
                    self.hand_over(run.task)
                    self._executor.finished(run, NEVER_BEGAN)

    def _may_take(self, kind: str) -> bool:
        return self._guards.of(kind).may_ask() and not self._is_held(kind)

    def _is_held(self, kind: str) -> bool:
        return self._controls.held(kind) or (kind in self._executor.throttled and not self._controls.on_standby)

    def abandon_if_evicted(self) -> bool:
        """Stop all runs if peers are evicting us as too slow. Return whether there were any."""
        if not is_out(self._membership.me, self._membership.required(), self._membership.peers):
            return False
        tasks = self._executor.revoke_all()
        for task in tasks:
            if task in self.open:  # else its handler outlived the task, which may be forgotten by now
                self._given_up[task] = None  # still ours: if nobody takes it over, nobody ever will
                self._rescan.mark_dirty(task)
        for task, (epoch, _) in list(self._granted.items()):  # voters would wait for us as long as we live
            self._guards.of(self._kind(task)).ended(task, epoch)
        return bool(tasks)

    @property
    def waits(self) -> bool:
        """A view has changed, or a task has no room yet: another replica may have some."""
        is_ready = any(self._queues.values()) or self._trials.waiting
        tasks = is_ready or self._delegated or self._granted or self._barred or self._rescan.remaining
        return self._seen_version != self._membership.version or bool(tasks)

    def pump(self) -> None:
        """Claim what is ours, as far as slots go. The caller has checked that we may act at this moment."""
        if self._seen_version != self._membership.version:
            self._seen_version = self._membership.version
            self._poison.scan(self._membership.in_play(), self.sleepers.awake)
            self._executor.serve_due()
            self.groups.owners_changed()
            self._rescan.remaining = self._rescan.dirty(self.sleepers.awake, self._world.wall() * 1000)
        if self._rescan.remaining:
            self.changed(self._rescan.next_batch())
        if self._rescan.remaining:
            return  # what was ours may be somebody else's by now
        if self._still_here and (ended := [task for task in self._still_here if not self._executor.has(task)]):
            for task in ended:
                del self._still_here[task]
            self.changed(ended)
        for task in self._executor.release_deferred():
            self._delegated[task] = 0.0
        if self._delegated:
            self._take_delegated()
        self._trials.pump()
        if not self.enabled:
            return
        self.groups.pump(self.owns)
        if self._controls.on_standby:
            self._stand_by()
        if self._executor.is_blocked:
            self._hand_over_unstarted()
        if self._barred:
            for kind in list(filter(self._may_take, self._barred)):
                self.changed(self._barred.pop(kind))
        for task in list(self._granted):
            if self._holds(task, self._ledger.tasks.resident[task]) and self._may_start(task):
                self._executor.start(task, *self._granted.pop(task))
        is_newcomer = self._poison.is_newcomer
        if (leads := self._poison.take_leads(self.sleepers.awake)) is not None:
            self._trials.set_leads(leads)
            self._is_taking_over = not is_newcomer
        if self._trials.leads:
            self.changed(self._trials.end_hold())
        self._take_lead()
        if self._trials.is_trying:
            return
        if self._is_taking_over:
            self._is_taking_over = False
            self._executor.slots.make_room(len(self._queues.get(self._executor.slots.auto, ())))
        if (released := self._trials.release()) is not None:
            self.changed([released])
        for pool, queue in self._queues.items():
            if queue:
                self._take_ready(pool, queue)

    def _is_ready(self, task: str) -> bool:
        return any(task in queue for queue in self._queues.values())

    def _take_lead(self) -> None:
        """Claim the next lead that is ours and may start. One that only lacks a worker slot gets the next free one."""
        trials = self._trials
        while trials.leads and (task := trials.next_lead()) is not None:
            if self._is_ready(task) and not self._controls.on_standby and self._may_take(kind := self._kind(task)):
                if not self._executor.has_room(kind, self._guards.asking()):
                    return
                state = self._ledger.tasks.resident[task]
                if not trials.defers(task, state) and not self._waits(task, state):
                    self._unqueue(task)
                    self._rescan.mark_dirty(task)
                    trials.begin_turn(task, self._poison.deaths(state))
                    self._take(task, kind, state)
            del trials.leads[task]

    def _take_ready(self, pool: Pool, queue: Readiness) -> None:
        """By priority and age; what cannot be taken now keeps its place."""
        kept = []
        stuck = set[str]()
        for _ in range(READY_SCAN_MAX):
            if not len(queue):
                break
            place = queue.pop()
            task = place[2]
            self._rescan.mark_dirty(task)
            kind = self._kind(task)
            state = self._ledger.tasks.resident[task]
            out = self._controls.on_standby
            if self._is_held(kind) and state.cancel is None:  # a cancelled task only needs its outcome
                self._barred.setdefault(kind, {})[task] = None
            elif not out and self._executor.has_room(kind, self._guards.asking()):
                if self._guards.of(kind).may_ask():
                    self._claim(task, kind)
                else:
                    self._barred.setdefault(kind, {})[task] = None
            elif kind in stuck or self._needs_our_grant(task, kind) or (self._poison.deaths(state) and not out):
                kept.append(place)  # guarded tasks need a grant; possible poison tasks are not delegated
            elif not self._delegate(task, kind):
                kept.append(place)
                stuck.add(kind)
                if not is_any_able(self._membership, pool.kinds - stuck):
                    break
        for place in kept:
            queue.restore(place)

    def _needs_our_grant(self, task: str, kind: str) -> bool:
        """A guarded task is not delegated, unless a blocked loop gave it up: nothing else ends a fenced claim."""
        return self._kinds[kind].guard != "available" and not (self._executor.is_blocked and task in self._given_up)

    def granted(self, task: str, epoch: int, fence: int) -> None:
        """The guard lets our claim of this epoch be acted under."""
        if self.enabled and self._may_start(task):
            self._executor.start(task, epoch, fence)
        else:
            self._granted[task] = (epoch, fence)

    def _may_start(self, task: str) -> bool:
        kind = self._kind(task)
        state = self._ledger.tasks.resident[task]
        if self._ledger.slots.stops(state):
            return False
        if state.cancel is not None:  # it only gets its outcome
            return True
        if self._ledger.is_blocked(task):
            return False
        return self._executor.may_begin(kind)

    def _holds(self, task: str, state: TaskState) -> bool:
        return self._guards.of(self._kind(task)).holds(task, state, self._granted[task][0])

    def holders(self, state: TaskState) -> frozenset[Member]:
        """Who has this task, or asked for it: empty when nobody has, and by `available` one at most."""
        return self._guards.of(state.task.kind).claimants(state) if state.task is not None else frozenset()

    def _kind(self, task: str) -> str:
        state = self._ledger.tasks.resident[task]
        assert state.task is not None
        return state.task.kind

    def _delegate(self, task: str, kind: str) -> bool:
        """Let another do a task of ours, if one has room. False when nobody has; it is as ready as before then."""
        state = self._ledger.tasks.resident[task]
        if self._waits(task, state):
            return True
        delegate = pick(self._membership, kind)
        if delegate is not None:
            self._write(task, state, delegate)
        return delegate is not None

    def _take_delegated(self) -> None:
        for task, until in list(self._delegated.items()):
            if self._executor.has(task) or task in self._granted:  # its guard has said yes since
                del self._delegated[task]
                continue
            state = self._ledger.tasks.resident[task]
            kind = self._kind(task)
            assert state.standing is not None
            trusted = kind in self._kinds and may_start(self._membership.view, state.standing)
            # The owner judged the start time by its clock. The handler may need its predecessors' results here.
            ready = trusted and waits(state, self._ledger.task, math.inf) is None
            if ready and self.enabled and self._may_start(task):
                del self._delegated[task]
                self._guards.of(kind).ask(task, state.standing.epoch)  # whoever gave it to us may not know of a guard
            elif not trusted or not self.enabled or self._world.now() >= until:
                able = self._membership.able(kind)
                placement = self._kinds[kind].placement if kind in self._kinds else SPREAD
                others = self._membership.in_play() - {self._membership.me}
                to = owner(placement_key(task, state), others, able, placement)
                if to is not None:
                    del self._delegated[task]
                    self._write(task, state, to)

    def _waits(self, task: str, state: TaskState) -> bool:
        """Whether to defer the task, because its retry is due later or another replica may return. Sets a timer."""
        now = self._world.now()
        wait_s = self._retry_wait_s(task, state, now)
        if wait_s <= 0 or state.cancel is not None:  # a cancelled task only needs its outcome
            wait_s = stand_in_s(self._membership, self._kinds[self._kind(task)], placement_key(task, state), now)
        if wait_s <= 0 and self._stall_holds.defers(task, state):
            wait_s = RECHECK_S
        if wait_s <= 0 and self._merge_holds.defers(task, self.holders(state), now):
            wait_s = RECHECK_S
        if wait_s > 0:
            self._world.call_later(wait_s, lambda: self.changed([task]))
        return wait_s > 0

    def _retry_wait_s(self, task: str, state: TaskState, now: float) -> float:
        """The wall clock is read once for each failure, so that a wrong time does not defer the task again."""
        if state.tries is None:
            return 0.0
        failure = (state.attempt, state.attempts)
        if task not in self._waited or self._waited[task][0] != failure:
            self._waited[task] = failure, now + retry_wait_s(state, self._world.wall(), limit_s=RETRY_WAIT_S_MAX)
        return self._waited[task][1] - now

    def _claim(self, task: str, kind: str) -> None:
        state = self._ledger.tasks.resident[task]
        if not self._trials.defers(task, state) and not self._waits(task, state):
            self._take(task, kind, state)

    def _take(self, task: str, kind: str, state: TaskState) -> None:
        epoch = self._write(task, state, None)
        if epoch is not None:
            self._guards.of(kind).ask(task, epoch)

    def _write(self, task: str, state: TaskState, holder: Member | None) -> int | None:
        """Write a claim of ours, in the name of `holder` if there is one. Returns its epoch."""
        self._waited.pop(task, None)
        self._merge_holds.drop(task)
        self._given_up.pop(task, None)
        me = self._membership.me
        epoch = next_epoch(self._membership.view, state.epoch)
        if epoch > EPOCH_MAX:
            return None  # a faulty replica burnt the epochs of this task: it stays open, and nobody fails over it
        if state.standing is not None and Member(*state.standing.claimant) != me:
            self.taking_over.emit(task, state.standing)
        self._ledger.write(
            Claim(
                key=task,
                stamp=self._ledger.stamp(),
                author=me.name,
                epoch=epoch,
                incarnation=me.incarnation,
                holder=holder.name if holder is not None else "",
                holder_incarnation=holder.incarnation if holder is not None else 0,
            )
        )
        return epoch
