"""What built-in sources read from the replicated state, and the little that they remember in it."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from actonce.features.memory.edits import plan_edit
from actonce.features.sources.listeners import SourceContext, services_of
from actonce.model.run import Run
from actonce_crdt import place


async def working_runs(ctx: SourceContext, kind: str) -> list[Run]:
    """This replica's runs of a kind that may act, and do more than sleep or wait for an answer."""
    services = services_of(ctx)

    def find() -> list[Run]:
        runs = (run for run in services.executor.running.values() if run.spec.kind == kind)
        return [run for run in runs if services.gate.is_open(run) and (run.is_working or not run.open_waits)]

    return await services.ask(lambda reply: reply(find()))


async def read_field(ctx: SourceContext, name: str, field: str) -> Any:
    """A field of a map in the agent's memory, or None."""
    services = services_of(ctx)

    def read() -> bytes | None:
        writes = services.memory.store.place_state(place("m", name, field)).values(int(services.world.wall() * 1000))
        return writes[0].value if writes else None

    stored: bytes | None = await services.ask(lambda reply: reply(read()))
    return None if stored is None else await services.load_value(stored)


async def write_field(ctx: SourceContext, name: str, field: str, value: str) -> None:
    """From a poll function: set such a field. Every member has read it before the cursor moves."""
    services = services_of(ctx)

    def write(reply: Callable[[], None]) -> None:
        writes = plan_edit(services.memory, name, {"field": field, "value": value}, wall=services.world.wall())
        services.memory.write(writes, "")
        reply()

    await services.wait(write)
