"""Records the facts by which `conversation_checkers.py` judges the order of a conversation's turns.

A *turn* is a task of a conversation. The turns must run one at a time, and each must see the outcomes of those before
it. The final state of a simulation cannot show whether they did: if replica b begins "chat/2" before it has read the
outcome of "chat/1", all replicas still end with both outcomes. So this log keeps what each replica knew at the moment
when it began a turn. Here that is `Begun(task="chat/2", outcomes={"chat/1": None}, ...)`.

**Invariant: the log only watches.** It writes no entry and sets no timer, and it leaves every verdict to the checkers.
"""

from __future__ import annotations

from dataclasses import dataclass, field

from actonce.engine.engine import Engine
from actonce.features.conversations.taking import holds_messages
from actonce.features.replay.recorded import messages_in
from actonce.model.run import Run, is_reminder
from actonce.sim.history import Runner
from actonce.sim.world import SimWorld
from actonce_crdt import Done, Step, parse_ref, unpack_value


@dataclass(frozen=True, slots=True, kw_only=True)
class Written:
    """The first time that any replica wrote a turn."""

    at: float
    """In virtual time."""
    runner: Runner
    """The process that wrote it."""
    is_delayed: bool
    """It waits for a time or for other tasks, so later turns need not wait for it."""
    jumps: bool
    """It goes ahead of queued turns, as an interrupt or a failure hook."""
    is_reminder: bool
    """A reminder may pass a turn that is unloaded, and the other way round."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Begun:
    """The start of one run of a turn. A turn has several runs if it is retried, resumed or taken over."""

    task: str
    at: float
    runner: Runner
    epoch: int
    """That of the run's claim, by which a checker finds the run that has written the outcome."""
    guard: str
    outcomes: dict[str, Done | None]
    """For each other turn of the conversation that was written by then, the outcome that this replica knew."""
    beside: tuple[tuple[str, Runner], ...]
    """Other turns of the conversation that were running, and not revoked, in a live process."""
    unloaded: frozenset[str]
    """The unfinished turns that this replica knew to be unloaded, which means suspended in a wait."""


@dataclass(slots=True)
class ConversationLog:
    """What happened in one conversation."""

    written: dict[str, Written] = field(default_factory=dict)
    """By the id of the turn."""
    begun: list[Begun] = field(default_factory=list)
    """Oldest first."""
    running: list[tuple[SimWorld, Run]] = field(default_factory=list)
    """The runs that may still be going on, each with its process. Those that have ended are removed at each start."""


class TurnLog:
    """The conversations of one simulation, across all of its processes."""

    def __init__(self) -> None:
        self.conversations: dict[str, ConversationLog] = {}
        self.retried: set[str] = set()
        """Turns that were reopened, and so queued again."""
        self.finished: set[str] = set()
        """Turns of which some replica has had an outcome."""
        self.consumed: dict[str, list[Step]] = {}
        """Turn -> the steps in which `next_message` or `take_messages` returned it. Large payloads are left out."""

    def clear(self) -> None:
        """Drop all records."""
        self.conversations.clear()
        self.retried.clear()
        self.finished.clear()
        self.consumed.clear()

    def watch(self, world: SimWorld, engine: Engine) -> None:
        """Follow the entries and the steps of a process."""
        engine.ledger.changed.subscribe(lambda keys: self._entries_changed(world, engine, keys))
        engine.steps.recorded.subscribe(self._step_recorded)

    def _entries_changed(self, world: SimWorld, engine: Engine, keys: list[str]) -> None:
        for task in keys:
            state = engine.ledger.tasks.resident.get(task)
            if state is None or state.turn is None or state.task is None:
                continue
            log = self.conversations.setdefault(state.turn.conversation, ConversationLog())
            if task not in log.written:  # the first process to have a turn is the one that has written it
                log.written[task] = Written(
                    at=world.loop.time(),
                    runner=_runner_of(world),
                    is_delayed=bool(state.task.not_before_ms or state.task.after),
                    jumps=state.policy is not None and bool(state.policy.position),
                    is_reminder=is_reminder(state),
                )
            if state.reopen is not None:
                self.retried.add(task)
            if state.done is not None:
                self.finished.add(task)

    def _step_recorded(self, run: Run, step: Step) -> None:
        # A large result is only the reference to a blob, and fetching that would disturb the simulation.
        if holds_messages(step.name) and parse_ref(step.result) is None:
            for message, _payload in messages_in(unpack_value(step.result)):
                self.consumed.setdefault(message, []).append(step)

    def begin(self, world: SimWorld, engine: Engine, run: Run) -> None:
        """Record what a replica knows as it starts the handler of this run."""
        if run.turn is None:
            return
        log = self.conversations.setdefault(run.turn.conversation, ConversationLog())
        log.running = [(process, other) for process, other in log.running if not process.dead and not other.revoked]
        beside = tuple((other.task, _runner_of(process)) for process, other in log.running if other.task != run.task)

        known = {task: engine.ledger.task(task) for task in log.written if task != run.task}
        # A finished turn that has expired looks like one that has not arrived yet, but its outcome is not missing.
        # Nothing can have expired before the first floor, which is the entry that lets replicas forget old tasks.
        may_have_expired = self.finished if engine.ledger.state.floors else frozenset[str]()
        expired = {task for task, state in known.items() if state.task is None and task in may_have_expired}

        log.begun.append(
            Begun(
                task=run.task,
                at=world.loop.time(),
                runner=_runner_of(world),
                epoch=run.epoch,
                guard=run.spec.guard,
                outcomes={task: state.done for task, state in known.items() if task not in expired},
                beside=beside,
                unloaded=frozenset(task for task, state in known.items() if state.suspended and not state.done),
            )
        )
        log.running.append((world, run))


def _runner_of(world: SimWorld) -> Runner:
    return world.name, world.process.pid
