"""What built-in sources read from the replicated state, and the little that they remember in it."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

import anyio.lowlevel

from actonce.core.errors import raise_if_error
from actonce.features.memory.edits import plan_edit
from actonce.features.sources.listeners import SourceContext, services_of
from actonce.model.run import Run
from actonce.storage.open_tasks import task_digest
from actonce_crdt import parse_ref, place, unpack_value

BLOB_WAIT_S = 2.0
TASKS_PER_PAUSE = 2_000


async def working_runs(ctx: SourceContext, kind: str) -> list[Run]:
    """This replica's runs of a kind that may act, and do more than sleep or wait for an answer."""
    services = services_of(ctx)

    def find() -> list[Run]:
        runs = (run for run in services.executor.running.values() if run.spec.kind == kind)
        return [run for run in runs if services.gate.is_open(run) and (run.is_working or not run.open_waits)]

    return await services.ask(lambda reply: reply(find()))


async def find_open_task(ctx: SourceContext, digest: str) -> str | None:
    """The open task with this `task_digest`. Resident ones are searched on the handler loop, newest first."""
    services = services_of(ctx)

    def candidates() -> list[str]:
        stored = services.ledger.archive.open_task(digest)
        return [stored.task] if stored else [*services.sleepers.asleep, *services.sleepers.awake]

    tasks: list[str] = await services.ask(lambda reply: reply(candidates()))
    for number, task in enumerate(reversed(tasks), start=1):
        if task_digest(task) == digest:
            return task
        if number % TASKS_PER_PAUSE == 0:
            await anyio.lowlevel.checkpoint()
    return None


async def load_value(ctx: SourceContext, stored: bytes) -> Any:
    """The value that an entry's bytes stand for.

    Raises:
        ValueUnavailable: it is a blob that no replica in reach has.
    """
    services = services_of(ctx)
    if (ref := parse_ref(stored)) is not None:
        load = partial(services.values.blobs.load, ref, patience_s=BLOB_WAIT_S)
        stored = raise_if_error(await services.ask_unless(load))
    return unpack_value(stored)


async def read_field(ctx: SourceContext, name: str, field: str) -> Any:
    """A field of a map in the agent's memory, or None."""
    services = services_of(ctx)

    def read() -> bytes | None:
        cells = services.memory.store.cell(place("m", name, field)).values(int(services.world.wall() * 1000))
        return cells[0].value if cells else None

    stored: bytes | None = await services.ask(lambda reply: reply(read()))
    return None if stored is None else await load_value(ctx, stored)


async def write_field(ctx: SourceContext, name: str, field: str, value: str) -> None:
    """From a poll function: set such a field. Every member has read it before the cursor moves."""
    services = services_of(ctx)

    def write(reply: Callable[[], None]) -> None:
        writes = plan_edit(services.memory, name, {"field": field, "value": value}, wall=services.world.wall())
        services.memory.write(writes, "")
        reply()

    await services.wait(write)
