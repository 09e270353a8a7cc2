"""Reads who has founded a mesh. Founders are recorded as holders of permits, under keys that no quota can have."""

from __future__ import annotations

from actonce_crdt import State

FOUNDER = "."
"""Key of the right to create permits. The replica that starts a mesh as new gives it to itself."""
RESTORER = ".."
"""Key under which a replica gives nothing to itself when it founds a mesh on the data of an earlier one."""


def origins(state: State) -> tuple[str, ...]:
    """Return the founders that identify this mesh. A restored mesh is not the one whose backup it began with."""
    if (restores := state.quotas.get(RESTORER)) is not None and restores.gifts:
        return (max(restores.gifts.values(), key=lambda gift: (gift.stamp, gift.to)).to,)
    rights = state.quotas.get(FOUNDER)
    return tuple(sorted(to for giver, to in rights.gifts if giver == to)) if rights is not None else ()
