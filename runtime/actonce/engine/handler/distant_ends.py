"""Finds out when tasks of other hash slots end, for a gather inside `ctx.first` in a cell.

The entries of such a task may never reach this cell, so the waiting run asks the task's own cell again and again.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

import anyio

from actonce.engine.handler.other_slots import POLLS_MAX, OtherSlots
from actonce.engine.handler.services import HandlerServices
from actonce.features.cells import tasks as cells
from actonce.features.cells.relay import concurrently
from actonce.model.run import Run
from actonce.storage.hash_slots import slot_of_task
from actonce_crdt import TaskState, is_moved


class DistantEnds:
    """The gathered tasks of one wait. Use it on the handler loop."""

    def __init__(self, services: HandlerServices, run: Run, other_slots: OtherSlots, tasks: Sequence[str]) -> None:
        self._services = services
        self._for_cells = services.for_cells
        self._run = run
        self._other_slots = other_slots
        self._unfinished = dict.fromkeys(tasks)
        """The tasks that are still polled, as an ordered set."""
        self._found_slots: dict[str, int] = {}
        """The hash slot of each task that had to be sought in all cells."""
        self._requests = anyio.Semaphore(POLLS_MAX)
        """Limits the requests of this wait alone. Those for outcomes have their own limit in `OtherSlots`."""

    async def poll(self) -> bool:
        """Tell the engine of the tasks that have ended, and return whether any has not."""
        tasks = list(self._unfinished)
        ledger = self._for_cells.ledger
        states: list[TaskState] = await self._services.ask(lambda reply: reply([ledger.task(task) for task in tasks]))
        await concurrently(partial(self._look_at, task, state) for task, state in zip(tasks, states, strict=True))
        return bool(self._unfinished)

    async def _look_at(self, task: str, state: TaskState) -> None:
        stays_with_us = state.task is not None and not is_moved(state) and slot_of_task(state) == self._run.slot
        if stays_with_us:  # the engine sees its end by itself
            del self._unfinished[task]
            return
        async with self._requests:
            ended_ms = await self._read_end_ms(task, state)
        if ended_ms is not None:  # 0 is an end too
            await self._other_slots.keep_outcome(task, state)
            del self._unfinished[task]
            self._services.tell(partial(self._services.for_waits.task_ends.ended_elsewhere, self._run, task, ended_ms))

    async def _read_end_ms(self, task: str, state: TaskState) -> int | None:
        """Return the unix milliseconds at which the task has ended, or None while it is open or not submitted yet.

        If its cell has forgotten it, the time is unknown, and 0 stands for "long ago". A task that no cell knows and
        whose slot is unknown may be forgotten or not submitted yet. Only our copy of its result tells the two apart.
        """
        slot = self._found_slots.get(task, self._other_slots.known_slot(task, state))
        if slot is None:
            found = await cells.locate(self._for_cells, task)
            if found is None:
                return 0 if await self._other_slots.has_kept(task) else None
            slot = self._found_slots[task] = found.slot
        return await cells.read_end_ms.at(self._for_cells, slot, task)
