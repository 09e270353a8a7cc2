"""Runs claimed tasks with bounded concurrency and records their outcomes."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Protocol

import msgspec

from actonce.core.errors import storable
from actonce.core.events import Event, Port
from actonce.core.ownership import Member
from actonce.core.settings import Settings
from actonce.core.world import Cancel, World
from actonce.guards.guard import Guards
from actonce.model.agent import Agent, TaskSpec
from actonce.model.failures import is_hook, is_success_or_merged
from actonce.model.outages import Outage, counted_attempts, error_of, outage_backoff_s, outage_of, stored_error
from actonce.model.reclaim import RECLAIM
from actonce.model.run import Run, retried_epoch
from actonce.model.writes import Write
from actonce.storage.ledger import Ledger
from actonce.storage.proposals import Body
from actonce.tasks.barrier import ReplicationBarrier
from actonce.tasks.commits import Commits
from actonce.tasks.control_state import ActiveControls
from actonce.tasks.poison.deaths import WAITED_LONG_S, Poison
from actonce.tasks.poison.engine_stalls import EngineStalls
from actonce.tasks.poison.trials import Trials
from actonce.tasks.readiness import failed_before
from actonce.tasks.sealing import Sealing
from actonce.tasks.slots import Pool, Slots
from actonce.tasks.turns.queues import TurnQueues
from actonce_crdt import Done, TaskState, Try, is_diagnostic, pack_value

ERROR_CHARS_MAX = 2_000
"""How much of an error's text is remembered."""
WAITS_S = 5.0
"""On shutdown, how long all runs may be merely waiting before they are handed over. Docker allows 10 s to exit."""


@dataclass(frozen=True, slots=True)
class Finished:
    """How an attempt ended: with a result (canonical msgpack), or with an error."""

    result: bytes | None
    error: str = ""
    final: bool = False
    """Another attempt could not end differently."""
    again: bool = False
    """The same attempt starts over at once, and does not count as another."""
    has_diverged: bool = field(default=False, kw_only=True)
    holds: bool = False
    """The handler does not fit the task's history, and the task is to wait for other code."""
    timed_out: bool = False
    outage: Outage | None = field(default=None, kw_only=True)
    """The task waits this outage out, and the attempt does not count against its `retries`."""
    unseen_steps: frozenset[str] = frozenset()
    """Labels of the steps whose recorded messages never reached the handler that succeeded."""
    notice: bytes | None = field(default=None, kw_only=True)
    """The payload of a task that tells a messenger's user of this end."""
    traceback: str = ""
    exception: BaseException | None = field(default=None, kw_only=True, compare=False, repr=False)
    """For the log."""

    def ends(self, run: Run) -> bool:
        """Whether there is no further attempt, unless another replica has the task."""
        return not (self.again or self.holds or self.outage) and (
            self.result is not None or self.final or run.attempt >= run.last_attempt
        )


NEVER_BEGAN = Finished(None, "it never began")


class HandlerLauncher(Protocol):
    """Starts handlers on the handler loop."""

    def __call__(self, run: Run) -> Cancel:
        """Start the handler of `run`. Its end is reported to `Executor.finished` on the engine thread."""
        ...


class MemoryWriter(Protocol):
    """Commits the memory writes of a successful run."""

    def write(self, writes: Sequence[Write], task: str) -> int:
        """Write them to the ledger now and return the clock that must be durable."""
        ...


class Executor:
    """The worker slots and running attempts of one replica."""

    def __init__(
        self,
        world: World,
        settings: Settings,
        agent: Agent,
        me: Member,
        ledger: Ledger,
        guards: Guards,
        poison: Poison,
        controls: ActiveControls,
        *,
        barrier: ReplicationBarrier,
        turns: TurnQueues,
        stalls: EngineStalls,
        commits: Commits,
        sealing: Sealing,
    ) -> None:
        self._commits = commits
        self._sealing = sealing
        self._stalls = stalls
        self._turns = turns
        self._world = world
        self._settings = settings
        self._agent = agent
        self._me = me
        self._ledger = ledger
        self._guards = guards
        self._poison = poison
        self._controls = controls
        self._barrier = barrier
        self.slot_freed: Event[[]] = Event()
        """A worker slot came free."""
        self.starting: Event[[Run]] = Event()
        """The handler of this run is about to be launched."""
        self.failing: Event[[Done, Finished]] = Event()
        """We are about to write this failure. What a subscriber writes is committed with it."""
        self.notifying: Event[[Done, bytes]] = Event()
        """The same for any outcome with a `Finished.notice`."""
        self.ended: Event[[Done, Finished]] = Event()
        """We have written this outcome. What a subscriber writes goes into the same update.

        Several replicas may publish one outcome, so a second copy of those entries must change nothing.
        """
        self.launcher: Port[HandlerLauncher] = Port()
        self.memory: Port[MemoryWriter] = Port()
        self.is_withdrawn: Port[Callable[[str], bool]] = Port()
        """Whether a task is an occurrence of a schedule that was deleted."""
        self.slots = Slots(world, settings, agent, on_grown=self._freed)
        self.trials = Trials(world=world, ledger=ledger, poison=poison, wake=self.slot_freed.emit)
        self.running: dict[str, Run] = {}
        self.committing: dict[str, Run] = {}
        """Runs without a handler, which hold a claim while its seal or its outcome is committed."""
        self._guarded: dict[str, dict[str, Run]] = {"majority": {}, "fenced": {}}
        """By the name of a guard, the runs in `running` that it limits in time."""
        self._retries: dict[str, tuple[Run, Cancel | None]] = {}
        self._due: dict[str, Run] = {}
        """Due retries without a free worker slot, and runs held by a control command."""
        self._interrupted: set[Run] = set()
        """Runs being cancelled by a control command. They restart when allowed."""
        self._paused: dict[str, Run] = {}
        """Runs that keep their claims, and restart at `resume`. A handler that is still ending is in `running` too."""
        self._healthy_attempts: dict[str, int] = {}
        """For each daemon, the counted attempt that last ran well here. Its backoff begins anew from there."""
        self._parked: dict[Run, int] = {}
        """Runs that hold no worker slot, because they wait for other tasks or others wait for them -> number of waits.

        Only the last wait to end takes a slot again; otherwise the tasks that the other waits need might never get one.
        """
        self._long_waits: dict[Run, int] = {}
        """Runs in a long wait for a quota or a sink -> number of waiting calls. They hold no worker slot either."""
        self.throttled: set[str] = set()
        """Kinds with so many runs in a long wait that no more start here, since they would only wait too."""
        self.leaving = False
        """Others make all further attempts."""
        self._left: dict[str, Run] = {}
        """What others are to go on with, as we leave."""
        self._waits_until = 0.0
        self.is_blocked = False
        """The handler loop does not run, so no worker slot counts as free."""

    @property
    def free(self) -> int:
        """Slots without a handler."""
        return sum(map(self.free_in, self.slots.pools))

    def free_in(self, pool: Pool) -> int:
        """Slots of this pool without a handler."""
        return 0 if self.is_blocked else pool.free

    def _update_slot(self, run: Run) -> None:
        """Take or release the run's slot, after it started or ended, or began or ended a wait."""
        runs = self.slots.pool_of(run.spec.kind).runs
        if self.running.get(run.task) is run and run not in self._parked and run not in self._long_waits:
            runs.add(run)
            self.trials.slot_taken(run)
        else:
            runs.discard(run)
            self.trials.slot_released(run)

    def set_blocked(self, is_blocked: bool) -> None:
        """The handler loop has stopped running, or runs again."""
        was_blocked = self.is_blocked
        self.is_blocked = is_blocked
        if was_blocked and not is_blocked:
            self._freed()

    def has_room(self, kind: str, awaiting_grant: int = 0) -> bool:
        """Whether a task of this kind may start, with `asking` slots reserved.

        Reclaiming permits needs no worker slot, because the handlers in all slots may be waiting for those permits.
        """
        return kind == RECLAIM or self.free_in(self.slots.pool_of(kind)) > awaiting_grant

    def may_begin(self, kind: str) -> bool:
        """Whether a task of this kind that is ours, or another attempt of it, may begin here now."""
        return self.has_room(kind) and kind not in self.throttled and self._controls.may_start(kind)

    @property
    def idle(self) -> bool:
        """Nothing runs, and nothing waits for another attempt."""
        return not self.running and not self.committing and not self._retries and not self._due

    @property
    def active(self) -> list[str]:
        """The tasks that wait here for their next attempt, or run and are not revoked."""
        return [*(task for task, run in self.running.items() if not run.revoked), *self._retries, *self._due]

    def is_at_work(self, task: str) -> bool:
        """Whether the task's handler runs here, or its seal or outcome is being committed."""
        return task in self.running or task in self.committing

    def active_run(self, task: str) -> Run | None:
        """Return the latest run of a task if that is `active`."""
        run = self._run(task)
        return None if run is None or (run.revoked and task in self.running) else run

    def has(self, task: str) -> bool:
        """Whether the task runs here, or waits here for its next attempt."""
        return task in self.running or task in self.committing or task in self._retries or task in self._due

    def start(self, task: str, epoch: int, fence: int, *, memory_experiment: object = None) -> None:
        """Begin the attempt that the claim of this epoch is for."""
        self._retries.pop(task, None)
        self._due.pop(task, None)
        if self._ledger.tasks.resident[task].grants and self._sealing.is_due(task, epoch):
            run = self._hold(task, epoch, fence, memory_experiment)
            self._sealing.seal(run, partial(self._inherit, run))
        elif task in self._ledger.state.unpublished:
            self._inherit(self._hold(task, epoch, fence, memory_experiment))
        else:
            self._attempt(task, epoch, fence, memory_experiment=memory_experiment)

    def _hold(self, task: str, epoch: int, fence: int, memory_experiment: object = None) -> Run:
        """Keep a claim and a worker slot until `_let_go`. The next task in that slot then reads what was published."""
        state = self._ledger.tasks.resident[task]
        assert state.task is not None
        spec = self._agent.tasks[state.task.kind]
        run = self.committing[task] = Run(task, spec, b"", epoch, state.attempt + 1, self._world.now(), fence)
        run.memory_experiment = memory_experiment
        run.until = self._guards.of(spec.kind).until(run)
        self.slots.pool_of(spec.kind).runs.add(run)
        return run

    def _let_go(self, run: Run) -> None:
        if self.committing.get(run.task) is run:
            del self.committing[run.task]
        self.slots.pool_of(run.spec.kind).runs.discard(run)

    def commit_stalled(self, run: Run) -> None:
        """Release the worker slot of a run in `committing`."""
        self.slots.pool_of(run.spec.kind).runs.discard(run)
        self._freed()

    def _inherit(self, run: Run) -> None:
        self._commits.inherit(run, partial(self._inherited, run))

    def _inherited(self, run: Run) -> None:
        self._let_go(run)
        state = self._ledger.task(run.task)
        may_start = state.cancel is not None or self._controls.may_start(run.spec.kind)
        if run.revoked or state.done is not None:
            # Also after an inherited failure: a retry of it may not know of our claim, and would leave it standing.
            if run.task in self._ledger.tasks.resident:
                self._guards.of(run.spec.kind).ended(run.task, run.epoch)
            self._freed()
        elif self._ledger.slots.stops(state) or not may_start:
            (self._left if self.leaving else self._due)[run.task] = run
        else:
            self._attempt(
                run.task,
                run.epoch,
                run.fence,
                is_history_shared=run.is_history_shared,
                memory_experiment=run.memory_experiment,
            )

    def _attempt(
        self, task: str, epoch: int, fence: int, *, is_history_shared: bool = False, memory_experiment: object = None
    ) -> None:
        state = self._ledger.tasks.resident[task]
        assert state.task is not None
        spec = self._agent.tasks[state.task.kind]
        verdict = self._verdict(state, spec, epoch)
        if verdict is not None:
            how, why = verdict
            self._conclude(task, spec, epoch, how, why)
            return
        attempt = state.attempt + 1
        run = Run(task, spec, state.task.payload, epoch, attempt, self._world.now(), fence)
        run.outage_attempts = state.attempts - counted_attempts(state)
        run.last_attempt = attempt + spec.retries - counted_attempts(state)
        if state.tries is not None and spec.retry_for_s is not None:
            run.outage = outage_of(state, self._ledger.state.steps_of(task))
        run.reopened_epoch = retried_epoch(state, self._ledger.state) if state.reopen else -1
        run.is_history_shared = is_history_shared
        run.memory_experiment = memory_experiment
        run.turn = state.turn
        run.policy = state.policy
        run.until = self._guards.of(spec.kind).until(run)
        before = self.running.get(task)
        self.running[task] = run
        if before is not None:  # it was taken from us, has not ended, and is not heard of any more
            self._parked.pop(before, None)
            self.end_long_wait(before, ended=True)
        if spec.guard != "available":
            self._guarded[spec.guard][task] = run
        if spec.kind == RECLAIM:
            self._parked[run] = 1
        self._update_slot(run)
        # A replica that was frozen meanwhile reads old acknowledgements first, so those alone must not start it.
        begin = partial(self._barrier.when_open, run, lambda: self._begin(run))
        if state.turn is not None and self._turns.needs_sync(state):
            self._barrier.when_all_read(run, begin, heard_after=self._world.now())
        elif is_hook(spec.kind):  # a successor that had not read the failure would run the failed task again
            self._barrier.when_all_read(run, begin)
        elif state.turn is not None or self._poison.is_suspect(task):
            self._barrier.when_safe(run, begin)
        else:
            self._begin(run)

    def _verdict(self, state: TaskState, spec: TaskSpec, epoch: int) -> tuple[Finished, str] | None:
        """The final outcome and its `how`, if the task must not be attempted again."""
        assert state.task is not None
        if state.cancel is not None:
            return self._cancellation(state)
        is_withdrawn = self.is_withdrawn.get()(state.task.key)
        if is_withdrawn or (is_hook(spec.kind) and is_success_or_merged(self._ledger.task(state.task.parent).done)):
            steps = self._ledger.state.steps_of(state.task.key)
            has_acted = not all(map(is_diagnostic, steps)) or self._ledger.state.effects_of(state.task.key)
            if not has_acted and state.reopen is None:  # a retry voids every skip
                return Finished(pack_value(None)), "skipped"
            if is_withdrawn or not has_acted:
                why = "its schedule was deleted" if is_withdrawn else f"{state.task.parent} has succeeded since"
                return Finished(None, why), "cancelled"
        before = failed_before(state.task, self._ledger.task)
        if before is not None:
            return Finished(None, f"{before}, which it comes after, failed"), ""
        if (deadly := self._poison.verdict(state.task.key, state)) is not None:
            return Finished(None, deadly), "aside"
        if (frozen := self._stalls.verdict(state.task.key, state, epoch)) is not None:
            return Finished(None, frozen), "aside"
        if counted_attempts(state) > spec.retries:  # its owner died between the last failure and writing the outcome
            return Finished(None, error_of(state.tries)), ""
        return None

    def _cancellation(self, state: TaskState) -> tuple[Finished, str]:
        if (interrupter := self._turns.interrupter_of(state)) is not None:
            return Finished(None, f"it was interrupted by {interrupter}"), "interrupted"
        if state.task is not None and state.policy is not None and state.policy.with_parent and state.reopen is None:
            parent = self._ledger.task(state.task.parent).done
            if parent is not None and parent.how == "interrupted":
                return Finished(None, f"it was interrupted with {parent.key}"), "interrupted"
        return Finished(None, "it was cancelled"), "cancelled"

    def _begin(self, run: Run) -> None:
        if run.revoked:
            self.finished(run, NEVER_BEGAN)
        else:
            run.inherit(self._ledger.state)
            if run.spec.is_exclusive:  # a daemon records no progress, and sees every crash of its machines
                self._poison.waiting(run.task)
            self.starting.emit(run)
            run.job = self.launcher.get()(run)
            self.trials.handler_began(run)

    def must_wait(self, state: TaskState) -> bool:
        """Whether this task has seen so many processes die that it waits to start apart from others like it."""
        return state.task is not None and state.task.key in self.trials.waiting

    def cancel(self, task: str) -> None:
        """Cancel a task that we run. None of its effects is sent from now on."""
        run = self._run(task)
        state = self._ledger.tasks.resident[task]
        if run is None or task in self.committing:  # its outcome is proposed, or `_verdict` is still to come
            return
        if not self._commits.proposes(run.spec):
            self._conclude(task, run.spec, run.epoch, *self._cancellation(state))
            self.revoke(task)
        elif self.holds(task, state):
            self._stop(task)
            self._conclude(task, run.spec, run.epoch, *self._cancellation(state), last=run)

    def park(self, run: Run) -> None:
        """Release the run's worker slot while its handler waits for other tasks."""
        if self.running.get(run.task) is run:
            self._poison.waiting(run.task)
            self._parked[run] = self._parked.get(run, 0) + 1
            self._update_slot(run)
            self._freed()

    def unpark(self, run: Run, reply: Callable[[], None]) -> None:
        """End one wait of the run. Reply once it has a worker slot again, or at once if it has other waits."""
        if self._parked.get(run, 0) > 1:
            self._parked[run] -= 1
            reply()
            return
        self.slots.pool_of(run.spec.kind).unparking.append((run, reply))
        self._serve_parked()

    def idle_waits(self, run: Run) -> int:
        """The number of waits for which the run is parked; 0 if it also has a step, a post or a quota call going."""
        return 0 if run.revoked or run.is_working or run in self._long_waits else self._parked.get(run, 0)

    def unload(self, run: Run) -> None:
        """Stop the handler of a run that only waits. Its gate closes first, so its cleanup code sends nothing."""
        run.unloaded = True
        self.revoke(run.task)

    def hand_on(self, run: Run) -> None:
        """On shutdown, stop a waiting handler that may have more to do. Another replica replays it at once."""
        self._left[run.task] = run
        self.unload(run)

    def _serve_parked(self) -> None:
        for pool in self.slots.pools:
            while pool.unparking and (self.free_in(pool) or self._parked.get(pool.unparking[0][0]) != 1):
                run, reply = pool.unparking.popleft()
                waits = self._parked.pop(run, 0)
                if waits > 1:  # it has begun to wait again, meanwhile
                    self._parked[run] = waits - 1
                self._update_slot(run)
                reply()

    def begin_long_wait(self, run: Run) -> None:
        """Release the run's worker slot during a long wait for a quota or a sink."""
        if self.running.get(run.task) is run:
            self._long_waits[run] = self._long_waits.get(run, 0) + 1
            self._update_slot(run)
            self._world.call_later(WAITED_LONG_S, lambda: self._waited_long(run))
            self._count(run.spec.kind)
            self._freed()

    def _waited_long(self, run: Run) -> None:
        if run in self._long_waits and not run.revoked:
            self._poison.waiting(run.task)

    def end_long_wait(self, run: Run, *, ended: bool = False) -> None:
        """End one long wait. The run does not queue for a worker slot, or its permits would sit idle meanwhile."""
        waits = self._long_waits.pop(run, 0)
        if waits > 1 and not ended:
            self._long_waits[run] = waits - 1
        elif waits:
            self._count(run.spec.kind)
        self._update_slot(run)

    def _count(self, kind: str) -> None:
        """Throttle a kind once as many of its runs are in a long wait as there are slots, and until half have resumed.

        The hysteresis matters because lifting the throttle rescans all ready tasks of the kind.
        """
        count = sum(run.spec.kind == kind for run in self._long_waits)
        slots = self.slots.fixed.size
        if count >= slots:
            self.throttled.add(kind)
        elif 2 * count <= slots:
            self.throttled.discard(kind)

    def finished(self, run: Run, how: Finished) -> None:
        """An attempt ended. What a superseded run has to say is not written: another replica has the task."""
        if self.running.get(run.task) is not run:
            return
        del self.running[run.task]
        self._guarded.get(run.spec.guard, {}).pop(run.task, None)
        self._parked.pop(run, None)
        self.end_long_wait(run, ended=True)  # a thread that outlives its attempt may still wait
        superseded = run.revoked
        run.revoked = True  # a thread that outlived its attempt must not post any more
        if not superseded:
            if how.again:
                (self._left if self.leaving else self._due)[run.task] = run
            elif how.ends(run):
                self._healthy_attempts.pop(run.task, None)
                self._conclude(run.task, run.spec, run.epoch, how, last=run)
            else:
                self._retry(run, how.error, how.outage)
        elif self.is_paused(run) and self.leaving:
            self._left[run.task] = self._paused.pop(run.task)
        elif self.is_paused(run):
            self._retries[run.task] = (run, None)
        elif run in self._interrupted and not self.leaving:
            self._due[run.task] = run
        self._interrupted.discard(run)
        self._freed()

    def _freed(self) -> None:
        """A slot came free: for what has begun before, and then for new claims."""
        self._serve_parked()
        self.serve_due()
        self.slot_freed.emit()

    def serve_due(self) -> None:
        """Start the runs that waited for a worker slot or for a control command to be lifted."""
        for run in list(self._due.values()):
            if self.may_begin(run.spec.kind):
                self._again(run)

    def interrupt(self, run: Run) -> None:
        """Cancel a handler for a control command. It sends no more effects, keeps its claim and restarts later.

        Its unsent intents are then not in doubt, because no other replica can have sent them.
        """
        run.revoked = True
        self._interrupted.add(run)
        self._poison.waiting(run.task)  # if our process ends meanwhile, that is no fault of the task
        if run.job is not None:
            run.job.cancel()

    def pause(self, run: Run) -> None:
        """As `interrupt`, for a handler whose action is in doubt. The same attempt restarts at `resume`."""
        run.unloaded = True
        self._paused[run.task] = run
        self.interrupt(run)

    def is_paused(self, run: Run) -> bool:
        """Whether this run was paused, and has been neither resumed nor revoked since."""
        return self._paused.get(run.task) is run

    def resume(self, run: Run) -> None:
        """Restart a paused run, once its handler has ended."""
        if self.is_paused(run):
            del self._paused[run.task]
            if run.task in self._retries:
                self._again(run)

    def revoke_deferred(self) -> list[Run]:
        """Revoke and return the runs that await a retry, and the endless runs."""
        endless = [run for run in self.running.values() if run.spec.is_endless and not run.revoked]
        runs = [*(run for run, _ in self._retries.values()), *self._due.values(), *endless]
        for run in runs:
            self.revoke(run.task)
        return runs

    def revoke_all(self) -> list[str]:
        """Stop everything. The tasks that ran, or waited for another attempt."""
        tasks = [*self.running, *self.committing, *self._retries, *self._due]
        for task in tasks:
            self.revoke(task)
        return tasks

    def revoke(self, task: str) -> None:
        """Somebody else has the task, or it is done: cancel the handler. Its effects are refused from now on."""
        run = self._stop(task)
        state = self._ledger.tasks.resident.get(task)
        if run is not None and state is not None and state.done is None:
            self._guards.of(run.spec.kind).ended(task, run.epoch)

    def _stop(self, task: str) -> Run | None:
        """Stop all work on a task, but keep its claim. Returns the run that was stopped, if any."""
        waiting = self._due.pop(task, None) or self.committing.pop(task, None)
        if waiting is not None:
            waiting.revoked = True
        retry = self._retries.pop(task, None)
        if retry is not None:
            waiting, timer = retry
            if timer is not None:
                timer.cancel()
        self._paused.pop(task, None)
        self._healthy_attempts.pop(task, None)
        run = self.running.get(task)
        if run is not None and (not run.revoked or run in self._interrupted):
            self._interrupted.discard(run)
            run.revoked = True
            if run.job is not None:
                run.job.cancel()
            return run
        return waiting

    def holds(self, task: str, state: TaskState) -> bool:
        """Whether the claim under which we run the task is still valid.

        It is if the other side of a partition merely skipped the schedule's occurrence: nobody else has run it, and any
        other outcome outranks a skip.
        """
        run = self._run(task)
        over = state.done is not None and state.done.how != "skipped"
        return not over and run is not None and self._guards.of(run.spec.kind).holds(task, state, run.epoch)

    def _run(self, task: str) -> Run | None:
        """What runs here, or waits here for its next attempt."""
        run = self.committing.get(task) or self.running.get(task) or self._due.get(task)
        return self._retries[task][0] if run is None and task in self._retries else run

    def refresh(self, guard: str, tasks: Collection[str] | None = None) -> None:
        """Let a guard say anew until when its runs may act: those of `tasks`, or all."""
        for runs in (self._guarded[guard], self.committing):
            for task in runs if tasks is None else tasks:
                if (run := runs.get(task)) is not None and run.spec.guard == guard:
                    run.until = self._guards.of(run.spec.kind).until(run)

    def leave(self) -> None:
        """No further attempts here: whoever takes the tasks over will make them."""
        self.leaving = True
        self._waits_until = self._world.now() + WAITS_S
        self._left.update({run.task: run for run in self.revoke_deferred()})
        self.slot_freed.emit()

    def release_deferred(self) -> list[str]:
        """On shutdown, release the due tasks that our claim keeps others from starting. Each is returned once."""
        if self.leaving:
            self._end_waits()
        if not self._left:
            return []
        found = []
        now_ms = self._world.wall() * 1000
        for run in list(self._left.values()):
            state = self._ledger.task(run.task)
            guard = self._guards.of(run.spec.kind)
            if self.has(run.task) or (state.tries is not None and state.tries.retry_at_ms > now_ms):
                continue  # a call has not ended yet, or the next attempt is later
            del self._left[run.task]
            if state.done is None and guard.holds(run.task, state, run.epoch):
                guard.ended(run.task, run.epoch)
                if run.spec.guard == "available":
                    found.append(run.task)
        return found

    def _end_waits(self) -> None:
        """Revoke all runs if they only wait: for tasks, signals, an operator, or a backoff that outlasts us."""
        now = self._world.now()
        runs = self.running.values()
        idle = {run for run in runs if run.backoff_until > now + self._settings.drain_s and len(run.doing) == 1}
        idle |= {run for run in runs if run in self._parked and not run.is_working and run.spec.kind != RECLAIM}
        if any(run not in idle for run in runs):
            self._waits_until = now + WAITS_S
        elif now >= self._waits_until:
            self._left.update(self.running)
            self.revoke_all()

    def _retry(self, run: Run, error: str, outage: Outage | None) -> None:
        counted = counted_attempts(self._ledger.task(run.task))
        told = storable(error)[:ERROR_CHARS_MAX]
        attempt = run.attempt - run.outage_attempts
        if run.is_healthy_daemon(self._world.now()):
            self._healthy_attempts[run.task] = attempt
        if outage is not None:
            wait_s = outage_backoff_s(outage, self._world, self._settings)
            told = stored_error(told, counted=counted, outage=msgspec.structs.replace(outage, wait_s=wait_s))
        else:
            wait_s = self._backoff_s(attempt - self._healthy_attempts.get(run.task, 1) + 1)
            told = stored_error(told, counted=counted + 1, outage=None) if run.outage_attempts else told
        at_ms = int((self._world.wall() + wait_s) * 1000)
        self._ledger.write(Try(run.task, self._ledger.stamp(), self._me.name, run.epoch, run.attempt, at_ms, told))
        if self.leaving:
            self._left[run.task] = run
            return
        self._retries[run.task] = (run, self._world.call_later(wait_s, lambda: self._again(run)))

    def _again(self, run: Run) -> None:
        state = self._ledger.tasks.resident.get(run.task)
        holds = state is not None and self.holds(run.task, state)
        self._retries.pop(run.task, None)
        self._due.pop(run.task, None)
        if holds and self.may_begin(run.spec.kind):
            self.start(run.task, run.epoch, run.fence, memory_experiment=run.memory_experiment)
        elif holds:
            self._due[run.task] = run

    def _backoff_s(self, attempt: int) -> float:
        """Exponential, with full jitter. Steeper than for effects, since few attempts have to outlast an outage."""
        cap = min(self._settings.retry_wait_max_s, self._settings.retry_wait_s * 4 ** min(attempt, 15))
        return self._world.rng.uniform(0, cap)

    def _conclude(
        self, task: str, spec: TaskSpec, epoch: int, how: Finished, why: str = "", *, last: Run | None = None
    ) -> None:
        """Give a task its outcome. `last` is the run that has ended so, if a handler has run."""
        writes = last.writes if last is not None and how.result is not None else None
        write = partial(self._write_done, task, epoch, how, why, writes)
        if not self._commits.proposes(spec):
            self.ended.emit(write(), how)
            return
        run = self._hold(task, epoch, epoch)
        last = last or run
        last.is_last = True

        def committed() -> None:
            last.is_last = False
            self._let_go(run)
            self._freed()

        body = Body(timed_out=how.timed_out, unseen_steps=tuple(sorted(how.unseen_steps)))
        self._commits.conclude(run, write, writes or (), body, committed)

    def published(self, done: Done, body: Body) -> None:
        """Announce an outcome that this run or an earlier one had proposed."""
        result = done.result if done.ok else None
        self.ended.emit(done, Finished(result, timed_out=body.timed_out, unseen_steps=frozenset(body.unseen_steps)))

    def _write_done(self, task: str, epoch: int, how: Finished, why: str, writes: Sequence[Write] | None) -> Done:
        if writes is not None:  # in the same turn, hence in the same update, as the outcome
            self.memory.get().write(writes, task)
        ok = how.result is not None
        result = how.result if how.result is not None else pack_value(storable(how.error)[:ERROR_CHARS_MAX])
        done = Done(task, self._ledger.stamp(), self._me.name, epoch, ok, result, why)
        if not ok:
            self.failing.emit(done, how)
        if how.notice is not None and not why:
            self.notifying.emit(done, how.notice)
        self._ledger.write(done)
        return done
