"""Takes a task's cancellation to its children in other hash slots, which may be in another cell.

Within a cell, every replica derives that from the parent's entries (`tasks/cancellations.py`). Another cell never reads
those. So the replica that writes the parent's outcome also writes errands, which wait for a cell that is down.
"""

from __future__ import annotations

from functools import partial
from itertools import batched

from actonce.features.cells.errands import Errand, errand_id
from actonce.features.cells.relay import concurrently
from actonce.features.cells.services import CellServices
from actonce.features.cells.tasks import cancel_if_attached, locate
from actonce.features.replay.spawns import children_of
from actonce.model.errands import ERRAND
from actonce.storage.hash_slots import slot_of_task
from actonce.tasks.cancellations import cancels_children
from actonce.tasks.finished import Finished
from actonce.tasks.readiness import Terms
from actonce_crdt import Done, is_moved

FAR_CANCELS_VERSION = 8
"""An earlier release does not know the errand."""
CHILDREN_PER_ERRAND = 64


def cancel_far_children(services: CellServices, done: Done, how: Finished) -> None:
    """On the engine thread, as a task of a cell ends: if it was cancelled, write the errands for its far children."""
    ledger = services.ledger
    if done.ok or ledger.mesh_version < FAR_CANCELS_VERSION:
        return
    parent = ledger.task(done.key)
    if not cancels_children(parent):
        return

    def may_be_open_elsewhere(task: str) -> bool:
        child = ledger.task(task)
        if child.task is None or is_moved(child):
            return True
        return child.done is None and slot_of_task(child) != slot_of_task(parent)  # a split may part them

    far = filter(may_be_open_elsewhere, children_of(ledger.view_of(done.key), done.key))
    for number, children in enumerate(batched(far, CHILDREN_PER_ERRAND, strict=False)):
        errand = errand_id("cancel", done.key, done.epoch, number)
        services.inbox.add(errand, ERRAND, cancel_children.payload(list(children)), Terms(parent=done.key))


@Errand
async def cancel_children(services: CellServices, children: list[str]) -> None:
    """A child that no cell knows was never submitted, or has ended long ago."""

    async def cancel(child: str) -> None:
        found = await locate(services, child)
        if found is not None:
            await cancel_if_attached.at(services, found.slot, child)

    await concurrently(partial(cancel, child) for child in children)
