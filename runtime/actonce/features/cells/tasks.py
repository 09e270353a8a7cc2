"""Submits, finds, awaits and cancels a task in whichever cell has it. Used on the handler loop."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import NamedTuple

import anyio
from msgspec import Struct

from actonce.core.cells import slot_of_submission
from actonce.core.errors import ActonceError, NotSettled, raise_if_error
from actonce.core.trace_context import parse_trace_context
from actonce.features.cells.relay import Relayed, concurrently
from actonce.features.sources.services import SourceServices
from actonce.storage.slots import ALL_SLOTS, slot_of_task
from actonce.tasks.inbox import Submitted, check_kind, task_id
from actonce.tasks.readiness import Terms
from actonce_crdt import TaskState, is_moved


class _Submission(Struct, frozen=True):
    kind: str
    key: str
    payload: bytes
    terms: Terms
    trace: tuple[str, str]
    """As headers, since msgpack has no integers of 128 bits."""


class Outcome(NamedTuple):
    """As in `Done`, with the result in place of its blob's reference."""

    ok: bool
    result: bytes


class Location(NamedTuple):
    """A task, and a slot of the cell that has it."""

    task: str
    slot: int


async def submit(services: SourceServices, kind: str, key: str, payload: bytes, terms: Terms) -> Submitted:
    """The first submission of a key counts."""
    check_kind(services.agent, kind)
    trace = ("", "") if terms.trace is None else (terms.trace.traceparent, terms.trace.state)
    submission = _Submission(kind, key, payload, replace(terms, trace=None), trace)
    return await submit_task.at(services, slot_of_submission(task_id(kind, key), terms.conversation), submission)


@Relayed
async def submit_task(services: SourceServices, new: _Submission) -> Submitted:
    terms = replace(new.terms, trace=parse_trace_context(*new.trace))
    write = partial(services.intake.submit, new.kind, new.payload, new.key, terms=terms, first_counts=True, source=True)
    answer: Submitted | ActonceError = await services.ask(write)
    return raise_if_error(answer)


@Relayed
async def read_outcome(services: SourceServices, task: str) -> Outcome | bool:
    """Without an outcome, whether the task is known."""
    state = await _state(services, task)
    if state.done is None or is_moved(state):
        return state.task is not None and not is_moved(state)
    await services.wait(services.ledger.when_durable)
    return Outcome(state.done.ok, await services.load(state.done.result))


@Relayed
async def cancel_task(services: SourceServices, task: str) -> str:
    """As `Context.cancel`."""
    state = await _state(services, task)
    return "" if state.task is None else await services.ask(partial(services.cancel, task))


async def locate(services: SourceServices, name: str, *, is_digest: bool = False) -> Location | None:
    """Find a task by its id, or an open one by its `task_digest`. None only once every slot's cell has denied it."""
    slots = services.ledger.slots
    found: list[Location] = []
    unasked = set(ALL_SLOTS)

    async def ask(slot: int) -> None:
        location, owned = await find_task.at(services, slot, (name, is_digest))
        unasked.difference_update(owned)
        if location is not None:
            found.append(location)
            scope.cancel()

    with anyio.CancelScope() as scope:
        while unasked and not found:
            owners = dict.fromkeys(unasked, "") if slots.layout is None else slots.layout.owners
            lowest = {owners[slot]: slot for slot in sorted(unasked, reverse=True)}
            await concurrently(partial(ask, slot) for slot in lowest.values())
    return found[0] if found else None


@Relayed
async def find_task(services: SourceServices, wanted: tuple[str, bool]) -> tuple[Location | None, list[int]]:
    """Also returns the slots for which this cell has answered. A split never moves the lowest."""
    name, is_digest = wanted
    task = await services.find_open_task(name) or "" if is_digest else name
    state = await _state(services, task)
    owned = sorted(services.ledger.slots.owned)
    slot = slot_of_task(state)
    if slot is None and state.task is not None and not is_moved(state):
        slot = owned[0]
    return None if slot is None else Location(task, slot), owned


async def _state(services: SourceServices, task: str) -> TaskState:
    """Only from a replica that would know of the task."""

    def read(reply: Callable[[TaskState], None]) -> None:
        state = services.ledger.task_if_intact(task)
        if services.world.now() >= services.gate.until or (state.task is None and services.is_copying()):
            raise NotSettled(f"replica {services.ledger.name} has not caught up")
        reply(state)

    return await services.ask(read)
