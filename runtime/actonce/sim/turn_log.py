"""Records, for the order checker, when each turn was written and what its replica knew when a run of it began."""

from __future__ import annotations

from dataclasses import dataclass, field

from actonce.engine.engine import Engine
from actonce.features.endings.service import holds_messages
from actonce.features.replay.recorded import messages_in
from actonce.model.run import Run, is_reminder
from actonce.sim.history import Runner
from actonce.sim.world import SimWorld
from actonce_crdt import Done, Step, parse_ref, unpack_value


@dataclass(frozen=True, slots=True)
class Written:
    """The first time that any replica wrote a turn."""

    at: float
    runner: Runner
    is_delayed: bool
    jumps: bool
    """It goes ahead of queued turns, as an interrupt or a failure hook."""
    is_reminder: bool


@dataclass(frozen=True, slots=True)
class Begun:
    """The start of one run of a turn."""

    task: str
    at: float
    runner: Runner
    epoch: int
    guard: str
    outcomes: dict[str, Done | None]
    """For each other turn of the conversation that was written by then, the outcome that this replica knew."""
    beside: tuple[tuple[str, Runner], ...]
    """Other turns of the conversation that were running, and not revoked, in a live process."""
    unloaded: frozenset[str]
    """The unfinished turns that this replica knew to be unloaded."""


@dataclass(slots=True)
class ConversationLog:
    """What happened in one conversation."""

    written: dict[str, Written] = field(default_factory=dict)
    begun: list[Begun] = field(default_factory=list)
    running: list[tuple[SimWorld, Run]] = field(default_factory=list)


class TurnLog:
    """The conversations of one simulation."""

    def __init__(self) -> None:
        self.conversations: dict[str, ConversationLog] = {}
        self.retried: set[str] = set()
        """Turns that were reopened, and so queued again."""
        self.finished: set[str] = set()
        self.consumed: dict[str, list[Step]] = {}
        """Turn -> the steps in which `next_message` or `take_messages` returned it. Large payloads are left out."""

    def clear(self) -> None:
        """Drop all records."""
        self.conversations.clear()
        self.retried.clear()
        self.finished.clear()
        self.consumed.clear()

    def watch(self, world: SimWorld, engine: Engine) -> None:
        """Follow the entries of a process."""

        def changed(keys: list[str]) -> None:
            for task in keys:
                state = engine.ledger.tasks.resident.get(task)
                if state is None or state.turn is None or state.task is None:
                    continue
                log = self.conversations.setdefault(state.turn.conversation, ConversationLog())
                if task not in log.written:
                    is_delayed = bool(state.task.not_before_ms or state.task.after)
                    jumps = state.policy is not None and bool(state.policy.position)
                    runner = (world.name, world.process.pid)
                    log.written[task] = Written(world.loop.time(), runner, is_delayed, jumps, is_reminder(state))
                if state.reopen is not None:
                    self.retried.add(task)
                if state.done is not None:
                    self.finished.add(task)

        def recorded(run: Run, step: Step) -> None:
            if holds_messages(step.name) and parse_ref(step.result) is None:
                for task, _ in messages_in(unpack_value(step.result)):
                    self.consumed.setdefault(task, []).append(step)

        engine.ledger.changed.subscribe(changed)
        engine.steps.recorded.subscribe(recorded)

    def begin(self, world: SimWorld, engine: Engine, run: Run) -> None:
        """The engine starts the handler of this run."""
        if run.turn is None:
            return
        log = self.conversations.setdefault(run.turn.conversation, ConversationLog())
        log.running = [(where, other) for where, other in log.running if not where.dead and not other.revoked]
        beside = [(other.task, (where.name, where.process.pid)) for where, other in log.running]
        known = {task: engine.ledger.task(task) for task in log.written if task != run.task}
        has_floors = bool(engine.ledger.state.floors)
        expired = {task for task, state in known.items() if has_floors and state.task is None} & self.finished
        log.begun.append(
            Begun(
                task=run.task,
                at=world.loop.time(),
                runner=(world.name, world.process.pid),
                epoch=run.epoch,
                guard=run.spec.guard,
                outcomes={task: state.done for task, state in known.items() if task not in expired},
                beside=tuple(other for other in beside if other[0] != run.task),
                unloaded=frozenset(task for task, state in known.items() if state.suspended and not state.done),
            )
        )
        log.running.append((world, run))
