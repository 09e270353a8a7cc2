"""Brings each revocation of a scoped token to the cells that have missed it, or have lost it with a restore.

A revocation is never undone. So a member exchanges the ids with each other cell at its start, and whenever it has more.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable
from functools import partial

import anyio

from actonce.core.errors import ActonceError
from actonce.features.cells.relay import Relayed, check_caught_up
from actonce.features.cells.services import CellServices

log = logging.getLogger("actonce.cells")

LOOK_S = 1.0
AGAIN_S = 5.0


class RevokedTokens:
    """One member's exchanges. Use it on the engine thread."""

    def __init__(self, services: CellServices) -> None:
        self._services = services
        self._known: dict[str, set[str]] = {}
        """What each cell has had in our last exchange."""
        self._busy: set[str] = set()
        self._look_at = 0.0

    def tick(self) -> None:
        services = self._services
        slots = services.ledger.slots
        if slots.layout is None or not services.ledger.state.tokens or services.world.now() < self._look_at:
            return
        self._look_at = services.world.now() + LOOK_S
        ours = _revoked(services)
        for cell in sorted(set(slots.layout.owners) - {slots.cell} - self._busy):
            if cell not in self._known or not self._known[cell].issuperset(ours):
                self._busy.add(cell)
                services.world.runner.start(partial(self._exchange, cell, slots.layout.owners.index(cell), ours))

    async def _exchange(self, cell: str, slot: int, ours: list[str]) -> None:
        services = self._services
        try:
            theirs = await exchange_revocations.at(services, slot, ours)
            await _revoke(services, theirs)
            services.tell(lambda: self._known.update({cell: {*ours, *theirs}}))
        except ActonceError as error:
            log.debug("the revoked tokens were not exchanged with cell %s: %a", cell, str(error))
            await anyio.sleep(AGAIN_S)
        finally:
            services.tell(lambda: self._busy.discard(cell))


@Relayed
async def exchange_revocations(services: CellServices, theirs: list[str]) -> list[str]:
    """The ids of the tokens that are revoked here, once theirs are too."""
    await _revoke(services, theirs)
    return await services.ask(lambda reply: reply(_revoked(services)))


def _revoked(services: CellServices) -> list[str]:
    return sorted(key for key, token in services.ledger.state.tokens.items() if token.revoked)


async def _revoke(services: CellServices, ids: Iterable[str]) -> None:
    def find_active(reply: Callable[[list[str]], None]) -> None:
        check_caught_up(services)
        tokens = services.ledger.state.tokens
        reply([key for key in ids if key in tokens and not tokens[key].revoked])

    active: list[str] = await services.ask(find_active)
    for key in active:
        await services.ask(partial(services.tokens.revoke, key))
