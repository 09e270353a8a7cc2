"""Sends a client's requests straight to their cells. That only saves a hop: any replica would forward them."""

from __future__ import annotations

from contextlib import suppress

import msgspec

from actonce.client.addresses import parse_addresses
from actonce.client.exchange import Request
from actonce.client.http_backend import HttpBackend
from actonce.client.router import PATIENCE_S, GaveUp
from actonce.client.session import Backend, ConversationRef, Session, Subject, Submission, TaskRef
from actonce.core.cells import Layout, slot_of, slot_of_submission
from actonce.core.errors import ConfigError
from actonce.core.naming import key_text

LAYOUT = Request(path="/cells/layout", expect=("layout",))
REFRESH_S = 5.0
"""The least time between two requests for the layout."""


class CellSession(Session):
    """It uses the layout only if that has one of the given addresses. Otherwise a proxy may be the only way in."""

    def __init__(self, given: HttpBackend) -> None:
        super().__init__(given)
        self._given = given
        self._version = (0, 0)
        self._refresh_at = 0.0
        self._cells: list[HttpBackend] = []
        self._by_slot: list[HttpBackend] = []

    def backend_for(self, subject: Subject) -> Backend:
        slot = _slot_of(subject) if self._by_slot else None
        return self._given if slot is None else self._by_slot[slot]

    async def refresh(self) -> None:
        given = self._given
        heard = max(backend.router.layout_version for backend in (given, *self._cells))
        if heard <= self._version or given.now() < self._refresh_at:
            return
        self._refresh_at = given.now() + REFRESH_S
        with suppress(GaveUp, msgspec.ValidationError, ConfigError, KeyError):
            answer = await given.router.send(LAYOUT, deadline=given.now() + PATIENCE_S)
            self._follow(msgspec.convert(answer.value["layout"], Layout))

    def _follow(self, layout: Layout) -> None:
        self._version = layout.version
        router = self._given.router
        members = {cell: parse_addresses(layout.cells[cell].values()) for cell in set(layout.owners)}
        if any(address in router.addresses for addresses in members.values() for address in addresses):
            cells = {cell: HttpBackend(router.preferring(addresses)) for cell, addresses in members.items()}
            self._cells = list(cells.values())
            self._by_slot = [cells[owner] for owner in layout.owners]


def _slot_of(subject: Subject) -> int | None:
    """For a submission that leaves its conversation to the kind's function, it is a guess."""
    match subject:
        case TaskRef():
            return subject.slot
        case ConversationRef():
            return slot_of(subject.id)
        case Submission() if subject.conversation is not None:
            return slot_of(f"{subject.kind}/{key_text(subject.conversation)}")
        case Submission() if subject.key is not None:
            return slot_of_submission(f"{subject.kind}/{subject.key}")
    return None
