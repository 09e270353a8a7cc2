"""Checks in each trial of `explore` that `ctx.cancel` has returned the state in which its task ends."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Any

from actonce.core.errors import ActonceError
from actonce.features.endings.cancelling import Cancelling
from actonce.model.agent import Agent
from actonce.model.run import Run
from actonce.tasks.cancel_answers import CancelReply, state_after
from actonce_crdt import Done, Record, Reopen, Task

STOPPED = ("dropped", "interrupted", "merged")
"""A task can rightly end in one of these states after any answer. None of them is the outcome of its handler."""


class CancelAnswerCheck:
    """What the handlers of one trial were told, and how those tasks have ended."""

    def __init__(self) -> None:
        self._kinds: dict[str, str] = {}
        self._answers: dict[str, str] = {}
        self._endings: dict[str, str] = {}
        self._retried: set[str] = set()

    def observe_entry(self, record: Record) -> None:
        """Follow an entry that a replica has written."""
        if isinstance(record, Task):  # its key may be that of a task that has expired
            self._kinds[record.key] = record.kind
            self._answers.pop(record.key, None)
            self._endings.pop(record.key, None)
        elif isinstance(record, Done):
            self._endings[record.key] = state_after(record)
        elif isinstance(record, Reopen):
            self._retried.add(record.key)

    def observe_answer(self, task: str, answer: str) -> None:
        """A handler has got this answer."""
        self._answers.setdefault(task, answer)

    def check(self, agent: Agent) -> None:
        """Raise `AssertionError` for a false answer. Only the guard "majority" promises a true one."""
        for task, answer in self._answers.items():
            spec = agent.tasks.get(self._kinds.get(task, ""))
            if spec is None or spec.guard != "majority" or task in self._retried:
                continue
            ending = self._endings.get(task, answer)
            if ending != answer and ending not in STOPPED:
                raise AssertionError(
                    f'ctx.cancel returned "{answer}" for {task}, which has ended as "{ending}". '
                    "That is a fault of Actonce, and not of your handler: please report it."
                )


@dataclass(frozen=True, slots=True)
class WatchedCancelling:
    """The `Cancelling` of one run. It passes on the answers that the handler gets."""

    cancelling: Cancelling
    run: Run
    on_answer: Callable[[str, str], None]

    def write_cancellation(self, task: str) -> Callable[[CancelReply], None]:
        """As `Cancelling.write_cancellation`."""
        answer = self.cancelling.write_cancellation(task)
        return lambda reply: answer(partial(self._answered, task, reply))

    def _answered(self, task: str, reply: CancelReply, state: str | ActonceError) -> None:
        if isinstance(state, str) and not self.run.revoked:
            self.on_answer(task, state)
        reply(state)

    def __getattr__(self, name: str) -> Any:
        return getattr(self.cancelling, name)
