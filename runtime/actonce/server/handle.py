"""A task as its submitter sees it: its outcome, and commands for it."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any

from actonce.core.errors import TaskFailed
from actonce.engine.commands import Commands

TaskCommand = Callable[[Commands, Callable[[str], None]], None]
"""A command, called on the engine thread with the callback for its reply."""


class Handle:
    """A submitted task. Its `id` is valid on every replica: `replica.handle(id)` finds it again."""

    def __init__(
        self,
        send: Callable[[TaskCommand], Awaitable[str]],
        outcome: Callable[[str, float | None], Awaitable[tuple[bool, Any]]],
        task: str,
        new: bool = False,
    ) -> None:
        """Created by a `Replica`, which sends the commands and waits for the outcome."""
        self._send = send
        self._outcome = outcome
        self.id = task
        self.new = new
        """False if the task already existed before this `submit`, on this or another replica."""

    def __repr__(self) -> str:
        return f"Handle({self.id!r})"

    async def cancel(self) -> str:
        """Cancel the task. It gets no further attempt, and none of its effects leaves once its replica has read the
        cancellation.

        Returns "cancelled", or the state in which the task had already ended: "done", "failed", "aside"
        (quarantined), "cancelled", "late", "skipped" or "dropped". `result` then raises TaskFailed, unless the task
        is done or skipped.

        Raises:
            NoSuchTask: this replica does not know the task.
            WrongState: the task is a polled source. Hold it with `replica.control("pause", kind="poll:NAME")`.
            NotSettled: the command was not stored and replicated within `submit_timeout_s`. Repeat it.
        """
        return await self._send(lambda commands, reply: commands.cancel(self.id, reply))

    async def retry(self) -> str:
        """Run a failed, quarantined, cancelled or dropped task again. Effects that it posted are not posted again.

        Raises:
            WrongState: it did not fail.
            NoSuchTask, NotSettled: as `cancel`.
        """
        return await self._send(lambda commands, reply: commands.retry(self.id, reply))

    async def drop(self) -> str:
        """Remove a failed task from the dead letters.

        Raises:
            WrongState: it did not fail.
            NoSuchTask, NotSettled: as `cancel`.
        """
        return await self._send(lambda commands, reply: commands.drop(self.id, reply))

    async def result(self, timeout_s: float | None = None) -> Any:
        """Return the handler's result, from whichever replica ran it. Without `timeout_s` it waits indefinitely,
        even for a task that is never submitted.

        Raises:
            TaskFailed: the last attempt failed; the message is its error.
            TimeoutError: no outcome within `timeout_s`.
            ValueUnavailable: the result is large, and no reachable replica has an intact copy.
        """
        ok, value = await self._outcome(self.id, timeout_s)
        if not ok:
            raise TaskFailed(f"task {self.id!r} failed: {value!s}")
        return value
