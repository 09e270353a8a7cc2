"""`actonce journal import --hold-back`: keeps what may have run since a backup from running again.

A witness founds the new mesh, because it runs no task and no schedule. It works in a temporary folder, so an import
that fails or is killed leaves no journal from which those tasks would run.
"""

from __future__ import annotations

import json
import shlex
import sys
from collections.abc import AsyncIterator
from datetime import datetime
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, TypedDict

import anyio
import anyio.to_thread

from actonce.cli.client import Client
from actonce.cli.failure import Failure
from actonce.engine.engine import Engine
from actonce.facade.commands import Commands
from actonce.facade.queries import Queries
from actonce.model.agent import Agent
from actonce.model.sources import POLLER
from actonce.rows import ListedSchedule
from actonce.server.replica import Replica
from actonce.storage.sqlite import maintenance
from actonce.storage.sqlite.high_water_mark import sync_folder
from actonce.tasks.cancellations import attached_to
from actonce_crdt import TaskState


class Held(TypedDict):
    """A cancelled task or a paused schedule, and the command that lets it run."""

    what: str
    command: str


def import_held_back(data: Path, file: Path, *, agent: Agent, replica: str, renew: bool) -> maintenance.Facts:
    """Import a backup and found its mesh. Returns the facts of the import, with a list `held_back`."""
    folder = data.resolve()
    try:
        if folder.exists() and any(folder.iterdir()):
            raise Failure(f"{data} is not empty: stop all replicas and move their folders away, nothing is overwritten")
        if folder.is_mount():
            raise Failure(f"--hold-back cannot replace the mount point {data}: give a folder inside it")
        folder.parent.mkdir(parents=True, exist_ok=True)
        with TemporaryDirectory(prefix=".import-", dir=folder.parent) as temporary:
            draft = Path(temporary, "data")
            facts = maintenance.import_(draft, file, agent=agent.name, replica=replica, renew=renew)
            held = anyio.run(_hold_back, agent, replica, draft)
            draft.rename(folder)
        sync_folder(folder.parent)
    except OSError as error:
        raise Failure(f"no journal can be made in {data}: {error.strerror}") from None
    return facts | {"data": str(data), "held_back": held}


async def _hold_back(agent: Agent, name: str, data: Path) -> list[Held]:
    held = []
    async with Replica(agent, name=name, data=data, listen="127.0.0.1:0", new=True, witness=True) as replica:
        if cell := await replica.inspect(lambda engine: Queries(engine).cell().slots.cell):
            raise Failure(f"this is a backup of the cell {cell!r}: import it without --hold-back")
        await replica.settled()
        now = await replica.inspect(lambda engine: Queries(engine).wall())
        for task in await _tasks_to_cancel(replica, now):
            await _write_cancellation(replica, task["task"])
            command = ["actonce", "dead", "retry", task["task"]]
            held.append(Held(what=f"cancelled a task of {task['submitted']}", command=shlex.join(command)))
        for schedule in [one async for one in _overdue_schedules(replica, now)]:
            await replica.pause_schedule(schedule["name"], conversation=schedule["conversation"])
            owner = [f"--conversation={schedule['conversation']}"] if schedule["conversation"] else []
            command = ["actonce", "schedules", "resume", schedule["name"], *owner]
            what = f"paused the {schedule['kind']} {json.dumps(schedule['payload'], default=repr)}"
            held.append(Held(what=f"{what}, due at {schedule['next']}", command=shlex.join(command)))
    return held


async def _tasks_to_cancel(replica: Replica, now: float) -> list[dict[str, Any]]:
    """List the tasks that may have run, each behind the children that end with it, which must be retried first."""
    unfinished = await _unfinished_tasks(replica)
    children: dict[str, list[dict[str, Any]]] = {}
    for task in unfinished:
        state = await replica.inspect(partial(_task_state, task["task"]))
        children.setdefault(attached_to(state), []).append(task)
    chosen: dict[str, dict[str, Any]] = {}

    def choose(task: dict[str, Any]) -> None:
        for child in children.pop(task["task"], ()):
            choose(child)
        chosen[task["task"]] = task

    for task in unfinished:
        if not await _still_waits(replica, task, now):
            choose(task)
    return list(chosen.values())


def _task_state(task: str, engine: Engine) -> TaskState:
    return Queries(engine).task_state(task)


async def _write_cancellation(replica: Replica, task: str) -> None:
    """Cancel a task. That is on disk once the replica has stopped.

    `Replica.cancel` would wait for an answer from the replica that held the task, which is lost.
    """
    await replica.inspect(lambda engine: Commands(engine).write_cancellation(task))


async def _unfinished_tasks(replica: Replica) -> list[dict[str, Any]]:
    """List them without the polled sources, which never end and cannot be cancelled."""
    list_tasks = partial(Client(replica.address, None).rows, "/tasks", limit=sys.maxsize)
    rows = await anyio.to_thread.run_sync(list_tasks, {"state": "unfinished"})
    return [row for row in rows if not row["task"].startswith(POLLER)]


async def _still_waits(replica: Replica, task: dict[str, Any], now: float) -> bool:
    """Whether a task waits only for answers, or for a time that has not come."""
    if waits := task["waiting_for"]:
        is_overdue = any(wait["until_unix_s"] is not None and wait["until_unix_s"] <= now for wait in waits)
        return not is_overdue and all(wait["type"] != "deploy" for wait in waits)
    submission = await replica.inspect(lambda engine: Queries(engine).task_state(task["task"]).task)
    return submission is not None and submission.not_before_ms / 1000 > now


async def _overdue_schedules(replica: Replica, now: float) -> AsyncIterator[ListedSchedule]:
    after = ""
    while page := await replica.schedules(after=after):
        for schedule in page:
            is_due = schedule["next"] and datetime.fromisoformat(schedule["next"]).timestamp() <= now
            if is_due and schedule["missed"] != "skip":
                yield schedule
        after = page[-1]["cursor"]
