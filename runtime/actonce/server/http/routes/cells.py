"""The state of all cells, and the steps of `actonce cells split`."""

from functools import partial
from typing import TypedDict

import anyio
from msgspec import MsgspecError, Struct, msgpack

from actonce.client.session import RouteCall
from actonce.core.auth.tokens import Scope
from actonce.core.cells import Layout
from actonce.core.errors import ActonceError, PayloadInvalid
from actonce.facade.status.states import OPEN_STATES
from actonce.facade.status.steps import paced
from actonce.features.cells.messages import Request
from actonce.server.http.call import Call
from actonce.server.http.msgpack_body import msgpack_response
from actonce.server.http.places import this_cell
from actonce.server.http.route import Exempt, Route
from actonce_transports import HttpResponse

SUMMARY_S = 5.0
"""Time enough to pass two frozen members, and less than the dashboard waits."""


class CellSummary(TypedDict):
    """As one member sees its cell. `attention` counts what waits for an operator."""

    up: bool
    members: list[str]
    open: int | None
    dead: int | None
    attention: int | None
    warnings: list[str]


class CellRow(CellSummary):
    """`split` is the phase of a split in which the cell takes part. One that is down has no counts."""

    name: str
    slots: int
    split: str | None


class Cells(TypedDict):
    """`cell` is that of the replica that answers."""

    cell: str
    cells: list[CellRow]


@Route("GET /cells", Scope.READ, "All cells; none before the first split.", while_catching_up=True, place=this_cell)
async def list_cells(call: Call) -> Cells:
    """Get each cell's slots, members, counts and warnings."""
    layout = call.visit.slots.layout
    rows: list[CellRow] = []

    async def add(layout: Layout, name: str) -> None:
        move = layout.move
        split = move.phase.value if move is not None and name in (move.source, move.target) else None
        summary = await _summary_of(call, layout, name)
        rows.append({"name": name, "slots": layout.owners.count(name), "split": split, **summary})

    if layout is not None:
        async with anyio.create_task_group() as group:
            for name in layout.cells:
                group.start_soon(add, layout, name)
    return Cells(cell=call.visit.slots.cell, cells=sorted(rows, key=lambda row: row["name"]))


async def _summary_of(call: Call, layout: Layout, name: str) -> CellSummary:
    there = RouteCall(path="/cells/summary", query={"cell": name}, expect=tuple(CellSummary.__annotations__))
    try:
        if name == call.visit.slots.cell:
            return await _summary(call)
        with anyio.fail_after(SUMMARY_S):
            summary: CellSummary = await call.visit.cell.calls.backend(name).call(there)
            return summary
    except (ActonceError, TimeoutError) as error:
        why = f"it is down or cut off: {str(error) or f'no answer within {SUMMARY_S:g} s'}"
    members = sorted(layout.cells[name])
    return CellSummary(up=False, members=members, open=None, dead=None, attention=None, warnings=[why])


@Route("GET /cells/summary", Scope.ADMIN, {}, is_listed=False, place=this_cell)
async def summarize_cell(call: Call) -> CellSummary:
    return await _summary(call)


async def _summary(call: Call) -> CellSummary:
    status = await paced(call.queries.read_status())
    activity = await paced(call.queries.activity())
    waits, dead = activity["attention"], activity["dead_letters"]
    return CellSummary(
        up=True,
        members=status["view"]["members"],
        open=sum(status["tasks"][state] for state in OPEN_STATES),
        dead=dead,
        attention=dead + waits["signals"] + waits["doubts"] + waits["skipped"] + waits["held"],
        warnings=status["degraded"],
    )


class SplitStep(Struct):
    """A request of `features/cells/messages.py`, in msgpack."""

    data: bytes


@Route(
    "POST /cells/split", Scope.ADMIN, {}, large_body=True, is_listed=False, guard=Exempt.BETWEEN_CELLS, place=this_cell
)
async def split_step(call: Call, body: SplitStep) -> HttpResponse:
    """Do this replica's part in a step of a split."""
    try:
        request = msgpack.decode(body.data, type=Request)
    except (MsgspecError, ValueError, RecursionError) as error:
        raise PayloadInvalid(f"this is no step of a split: {error}") from None
    answer = await call.command(partial(call.commands.split_step, request))
    return msgpack_response(200, {"data": msgpack.encode(answer)})
