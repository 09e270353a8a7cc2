"""How long a finished task is remembered, and what keeps it beyond that time.

Nothing that waits for a person expires by default: neither a dead letter, nor the messages of a served chat. That
follows from a task's entries and the agent's declarations alone, so it holds for every row, whoever has stored it.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass

from actonce.core.settings import Settings
from actonce.model.agent import Agent
from actonce.model.failures import is_hook
from actonce.model.quotas import spent_notice_in
from actonce.model.reclaim import RECLAIM
from actonce.model.run import is_reminder
from actonce.model.schedule import occurrence_text
from actonce.storage.archive_rows import FAILED, Contents
from actonce_crdt import State, Task, TaskState, is_erased, is_kept

FOREVER = 1 << 63
OTHER_KINDS = ""
"""Stands for the kinds that the agent does not declare."""
DEAD_LETTERS = (FAILED, "aside")
"""The states of the rows that wait for an operator's retry or drop."""


def to_stamp(seconds: float) -> int:
    """A unix time or a duration, as a stamp or a difference of stamps."""
    return max(0, int(seconds * 1000)) << 16


@dataclass(frozen=True, slots=True)
class RetentionRules:
    """Where the retention of each kind, and the schedules, are declared."""

    settings: Settings
    agent: Agent


@dataclass(frozen=True, slots=True)
class Lasting:
    """What the declarations say about the tasks that wait for a person."""

    chats: frozenset[str] = frozenset()
    """The served chats that stay until they are deleted."""
    exempt: frozenset[str] = frozenset()
    """The kinds with a `retention=` of their own. That counts for all their tasks."""

    @classmethod
    def of(cls, agent: Agent) -> Lasting:
        chats = set()
        for kind in agent.chats.keys() & agent.tasks.keys():
            spec = agent.tasks[kind]
            has_no_limit = spec.retention_s is None and spec.conversation_idle_s is None
            if has_no_limit or spec.retention_s == math.inf:
                chats.add(kind)
        exempt = {kind for kind, spec in agent.tasks.items() if spec.retention_s is not None}
        return cls(frozenset(chats), frozenset(exempt))


class Retention:
    """The retention rules of one agent, measured against the floors in the document."""

    def __init__(self, *, rules: RetentionRules, state: State) -> None:
        self._settings = rules.settings
        self._agent = rules.agent
        self._state = state
        keeps_any = any(spec.retention_s == math.inf for spec in rules.agent.tasks.values())
        self._undeclared_s = math.inf if keeps_any else None
        """A kind that was renamed or removed may have been kept forever, and nothing stored says so."""
        self.lasting = Lasting.of(rules.agent)
        self._adopted: Mapping[str, int] = {}
        self._adopted_schedules: Mapping[str, str] = {}

    def adopt(self, kinds: Mapping[str, int], *, schedules: Mapping[str, str], lasting: Lasting) -> None:
        """Follow what other replicas have as `of_kind`, `schedules` and `lasting`. `kinds` must have `OTHER_KINDS`."""
        self.lasting = lasting
        self._adopted = kinds
        self._adopted_schedules = schedules

    def schedules(self) -> Mapping[str, str]:
        """Return the kind of each declared schedule."""
        return self._adopted_schedules or {name: one.kind for name, one in self._agent.schedules.items()}

    @property
    def horizon(self) -> int:
        """The stamp of the lowest floor that counts; 0 for none."""
        floors = self._state.floors
        return min(floor.until for floor in floors) if floors else 0

    def of_kind(self, kind: str) -> int:
        """How long after its last entry a task of this kind is kept, as a difference of stamps."""
        if self._adopted:
            return self._adopted.get(kind, self._adopted[OTHER_KINDS])
        spec = self._agent.tasks.get(kind)
        kept_s = spec.retention_s if spec is not None else self._undeclared_s
        kept_s = self._settings.retention_s if kept_s is None else kept_s
        return to_stamp(kept_s) if kept_s != math.inf else FOREVER

    def of_task(self, task: str) -> int:
        """The same for a task in the document."""
        state = self._state.tasks.get(task)
        return self.of_kind(state.task.kind if state is not None and state.task is not None else _kind_in(task))

    def has_expired(self, task: str, contents: Contents, horizon: int) -> bool:
        """Whether the retention of a task with these entries has ended at this horizon.

        It may still be pinned, or wait for a person.
        """
        if not horizon:
            return False
        kind = next((record.kind for record in contents.records if isinstance(record, Task)), _kind_in(task))
        return contents.newest + self.of_kind(kind) <= horizon and not is_kept(task, self._state.floors)

    def waits_for_person(self, state: TaskState) -> bool:
        """Whether a finished task stays until somebody retries it, drops it or deletes its chat."""
        task, done = state.task, state.done
        if task is None or done is None or task.kind in self.lasting.exempt or is_erased(state):
            return False
        if done.ok or (done.how or FAILED) not in DEAD_LETTERS:
            return self._is_chat_message(task, state)
        # Otherwise a user could fill the disk with the very messages that the limit refuses.
        is_refused_turn = state.turn is not None and spent_notice_in(done.result) is not None
        return not is_refused_turn

    def _is_chat_message(self, task: Task, state: TaskState) -> bool:
        if task.kind in self.lasting.chats:
            return True
        if state.turn is None or not self._may_be_lasting_chat(_kind_in(state.conversation)):
            return False
        return is_reminder(state) or self._may_be_lasting_chat(task.kind)

    def _may_be_lasting_chat(self, kind: str) -> bool:
        """A kind that is not declared may be the former name of a chat, and nothing stored says so."""
        is_declared = kind in (self._adopted or self._agent.tasks)
        return kind in self.lasting.chats if is_declared else bool(self.lasting.chats)

    def dependencies(self, tasks: Iterable[TaskState]) -> Iterator[str]:
        """The tasks whose outcomes these need, if they are unfinished or can be retried.

        A failed task counts only while it is kept for its own sake. Otherwise a chain of cancelled tasks would never
        be forgotten.
        """
        horizon = self.horizon
        for state in tasks:
            task, done = state.task, state.done
            if task is None or (done is not None and done.ok):
                continue
            needed = [*task.after, *(state.waiting.needs if state.waiting is not None else ())]
            if is_hook(task.kind):
                needed.append(task.parent)
            if not needed:
                continue
            if done is None or done.stamp + self.of_kind(task.kind) > horizon or self.waits_for_person(state):
                yield from needed

    def is_pinned(self, task: str, state: TaskState, lookup: Callable[[str], TaskState]) -> bool:
        """Whether the task would run again, or a count would be wrong, if it were forgotten."""
        if is_reclaim(task):
            return True
        if state.task is not None and state.task.parent:
            parent = lookup(state.task.parent)
            if parent.task is not None and (parent.done is None or not parent.done.ok):
                return True
        return self._is_unsettled_occurrence(task)

    def _is_unsettled_occurrence(self, task: str) -> bool:
        """An occurrence above its schedule's mark would start again after a restart."""
        for name, kind in self.schedules().items():
            if task.startswith(f"{kind}:"):
                mark = self._state.marks.get(name)
                return mark is None or task > f"{kind}:{occurrence_text(mark.slot)}"
        return False


def is_reclaim(task: str) -> bool:
    """Whether it takes back a dead replica's permits. Quota sessions are counted by these tasks, so they stay."""
    return task.startswith(f"{RECLAIM}/")


def _kind_in(task: str) -> str:
    return task.partition("/")[0]
