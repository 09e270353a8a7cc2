"""Submits, finds, awaits and cancels a task in whichever cell has it. Used on the handler loop."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import NamedTuple

import anyio
from msgspec import Struct, structs

from actonce.core.cells import slot_of_submission
from actonce.core.errors import ActonceError, NotSettled, PayloadInvalid, UnknownKind, raise_if_error
from actonce.core.trace_context import parse_trace_context
from actonce.core.values.refused_payloads import refusal_in
from actonce.core.values.typed import unpack_typed
from actonce.features.cells.errands import Errand
from actonce.features.cells.relay import Relayed, check_caught_up, concurrently
from actonce.features.cells.services import CellServices
from actonce.storage.hash_slots import ALL_SLOTS, slot_of_task
from actonce.storage.retention import to_stamp
from actonce.storage.scopes import scope_of
from actonce.tasks.cancellations import attached_to
from actonce.tasks.intake.inbox import Submitted, check_kind, task_id
from actonce.tasks.readiness import Terms
from actonce_crdt import TaskState, is_moved, stamp_wall_s


class _Submission(Struct, frozen=True):
    kind: str
    key: str
    payload: bytes
    terms: Terms
    trace: tuple[str, str]
    """As headers, since msgpack has no integers of 128 bits."""
    must_fit: bool = False
    """The payload fits the sender's handler. So a cell that it does not fit runs other code, and must not take it."""
    stored_at: int = 0
    """The stamp at which it became an errand."""
    poll: str = ""
    """The name of the poll that has found it, if one has."""


class LoadedOutcome(NamedTuple):
    """As in `Done`, with the result in place of its blob's reference."""

    ok: bool
    result: bytes


class SignalRequest(NamedTuple):
    """A handler's signal, with the id by which a repeat is recognised, and its packed value."""

    task: str
    name: str
    id: str
    value: bytes


class Location(NamedTuple):
    """A task, and a slot of the cell that has it."""

    task: str
    slot: int


async def submit(services: CellServices, kind: str, key: str, payload: bytes, terms: Terms) -> Submitted:
    """The first submission of a key counts."""
    return await deliver(services, _submission(services, kind, key, payload, terms))


async def submit_or_store(
    services: CellServices, kind: str, key: str, payload: bytes, terms: Terms, *, poll: str = ""
) -> Submitted:
    """The same for a source, which must not wait for another cell. A poll gives its name."""
    new = structs.replace(_submission(services, kind, key, payload, terms), poll=poll)
    task = task_id(kind, key)
    slot = slot_of_submission(task, terms.conversation)

    def as_stored(new: _Submission) -> _Submission:
        return structs.replace(new, stored_at=to_stamp(services.world.wall()))

    queue = terms.conversation or kind
    submitted = await hand_over.do(services, new, conversation=queue, slot=slot, key=task, as_stored=as_stored)
    return Submitted(task, submitted.new)


def _submission(services: CellServices, kind: str, key: str, payload: bytes, terms: Terms) -> _Submission:
    check_kind(services.agent, kind)
    trace = ("", "") if terms.trace is None else (terms.trace.traceparent, terms.trace.state)
    return _Submission(kind, key, payload, replace(terms, trace=None), trace)


async def deliver(services: CellServices, new: _Submission) -> Submitted:
    slot = slot_of_submission(task_id(new.kind, new.key), new.terms.conversation)
    must_fit = slot not in services.ledger.slots.owned and _fits(services, new)
    return await submit_task.at(services, slot, structs.replace(new, must_fit=must_fit))


hand_over = Errand(deliver)


@Relayed
async def submit_task(services: CellServices, new: _Submission) -> Submitted:
    terms = replace(new.terms, trace=parse_trace_context(*new.trace))
    if new.stored_at and await services.ask(partial(_was_erased, services, new)):
        return Submitted(task_id(new.kind, new.key), new=False)
    if new.must_fit and not _fits(services, new):
        raise UnknownKind(f"the payload does not fit the handler of {new.kind!r} there")
    write = partial(services.intake.submit, new.kind, new.payload, new.key, terms=terms, first_counts=True, source=True)
    answer: Submitted | ActonceError = await services.ask(write)
    submitted = raise_if_error(answer)
    if new.poll and not submitted.new:
        services.tell(partial(services.inbox.warn_of_other_item, new.poll, submitted.task, new.payload))
    return submitted


@Relayed
async def submit_task_with_attributes(services: CellServices, new: _Submission) -> Submitted:
    """A cell of release 0.9.0 calls `submit_task` by this name if the task has attributes."""
    return await submit_task.function(services, new)


def _fits(services: CellServices, new: _Submission) -> bool:
    try:
        if (annotation := services.agent.payload_type(new.kind)) is not None:
            unpack_typed(new.payload, annotation, what="the payload")
    except PayloadInvalid:
        return False
    return refusal_in(new.payload) is None


def _was_erased(services: CellServices, new: _Submission, reply: Callable[[bool], None]) -> None:
    """A command erases the queued turns too. A handler does not erase those behind its own."""
    check_caught_up(services)
    erasure = services.ledger.archive.erasure(scope_of(new.terms.conversation))
    reply(erasure is not None and erasure.position == erasure.until > new.stored_at)


@Relayed
async def read_conversation(services: CellServices, task: str) -> str:
    """That whose erasure covers the task, or ""."""
    return (await _state(services, task)).conversation


@Relayed
async def read_outcome(services: CellServices, task: str) -> LoadedOutcome | bool:
    """Without an outcome, whether the task is known."""
    state = await _state(services, task)
    if state.done is None or is_moved(state):
        return state.task is not None and not is_moved(state)
    await services.wait(services.ledger.when_durable)
    return LoadedOutcome(state.done.ok, await services.load(state.done.result))


@Relayed
async def read_end_ms(services: CellServices, task: str) -> int | None:
    """The unix milliseconds at which a task has ended; 0 if it is unknown here, and None while it is open."""
    state = await _state(services, task)
    if state.task is None or is_moved(state):
        return 0
    return None if state.done is None else int(stamp_wall_s(state.done.stamp) * 1000)


@Relayed
async def signal_task(services: CellServices, request: SignalRequest) -> bool:
    """As `Context.signal`. It returns once the signal is on disk, and the members of this cell have it."""
    await _state(services, request.task)
    send = partial(services.signals.send_for_handler, request.task, request.name, request.id, request.value)
    is_sent: bool | ActonceError = await services.ask(send)
    return raise_if_error(is_sent)


@Relayed
async def cancel_task(services: CellServices, task: str) -> str:
    """As `Context.cancel`."""
    state = await _state(services, task)
    if state.task is None:
        return ""
    answer: str | ActonceError = await services.ask(partial(services.cancel, task))
    return raise_if_error(answer)  # while the ending is unknown, the call is repeated


@Relayed
async def cancel_if_attached(services: CellServices, task: str) -> None:
    """Cancel the child of a cancelled task, unless it outlives its parent."""
    if attached_to(await _state(services, task)):
        await cancel_task.function(services, task)


async def locate(services: CellServices, name: str, *, is_digest: bool = False) -> Location | None:
    """Find a task by its id, or an open one by its `task_digest`. None only once every slot's cell has denied it."""
    slots = services.ledger.slots
    found: list[Location] = []
    unasked = set(ALL_SLOTS)
    failures: list[ActonceError] = []

    async def ask(slot: int) -> None:
        try:
            location, owned = await find_task.at(services, slot, (name, is_digest))
        except services.gives_up_on as error:
            failures.append(error)  # another cell may have it
            return
        unasked.difference_update(owned)
        if location is not None:
            found.append(location)
            scope.cancel()

    with anyio.CancelScope() as scope:
        while unasked and not found:
            if failures:
                raise failures[0]
            owners = dict.fromkeys(unasked, "") if slots.layout is None else slots.layout.owners
            lowest = {owners[slot]: slot for slot in sorted(unasked, reverse=True)}
            await concurrently(partial(ask, slot) for slot in lowest.values())
    return found[0] if found else None


@Relayed
async def find_task(services: CellServices, wanted: tuple[str, bool]) -> tuple[Location | None, list[int]]:
    """Also returns the slots for which this cell has answered. A split never moves the lowest."""
    name, is_digest = wanted
    task = await services.find_open_task(name) or "" if is_digest else name
    state = await _state(services, task)
    owned = sorted(services.ledger.slots.owned)
    slot = slot_of_task(state)
    if slot is None and state.task is not None and not is_moved(state):
        slot = owned[0]
    return None if slot is None else Location(task, slot), owned


async def _state(services: CellServices, task: str) -> TaskState:
    """Only from a replica that would know of the task."""

    def read(reply: Callable[[TaskState], None]) -> None:
        state = services.ledger.task_if_intact(task)
        check_caught_up(services)
        if state.task is None and services.is_copying():
            raise NotSettled(f"replica {services.ledger.name} has not caught up")
        reply(state)

    return await services.ask(read)
