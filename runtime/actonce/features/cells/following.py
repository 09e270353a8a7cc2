"""A member's exchange with the directory."""

from __future__ import annotations

import anyio
from msgspec import structs

from actonce.core.cells import Layout, Phase
from actonce.core.errors import ActonceError
from actonce.core.lock_service import LockConflict
from actonce.features.cells.directory import Directory
from actonce.features.cells.service import Cell

POLL_S = 1.0


async def follow(directory: Directory, cell: Cell) -> None:
    """Keep a member and the directory up to date with each other, until cancelled. Run it on the engine's loop."""
    seen: Layout | None = None
    seen_at = 0.0
    while True:
        try:
            layout = await directory.read()
            if layout != seen:
                seen, seen_at = layout, anyio.current_time()
            if layout is not None:
                cell.directory_read(layout)
            if (corrected := _corrected(layout, cell, age_s=anyio.current_time() - seen_at)) is not None:
                await directory.replace(corrected)
                cell.directory_read(corrected)
            cell.directory_trouble = ""
        except LockConflict:
            pass
        except ActonceError as error:
            cell.directory_trouble = str(error)
            seen = None  # it may return without its last write, and the target needs time to restore a switch
        await anyio.sleep(POLL_S)


def _corrected(layout: Layout | None, cell: Cell, *, age_s: float) -> Layout | None:
    """What a member writes: a layout that the directory has lost, the end of an abandoned freeze, or its address."""
    ours = cell.slots.layout
    if ours is None or cell.slots.cell not in ours.cells:
        return None
    if layout is None or layout.version < ours.version:
        return None if ours.move and ours.move.phase is not Phase.SWITCHED else ours  # only a switch is final
    if layout.move is not None and layout.move.phase is Phase.FROZEN:
        return layout.in_phase(Phase.COPYING) if age_s > layout.move.pause_s else None
    listed = layout.cells[cell.slots.cell]
    if listed.get(cell.replica) == cell.address:
        return None
    current = {name: address for name, address in listed.items() if name not in cell.retired}
    cells = layout.cells | {cell.slots.cell: current | {cell.replica: cell.address}}
    return structs.replace(layout, revision=layout.revision + 1, cells=cells)
