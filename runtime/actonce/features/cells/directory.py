"""The directory: one register with the layout of an agent's cells. Compare-and-set puts its changes in one order."""

from __future__ import annotations

from msgspec import MsgspecError, json

from actonce.core.cells import Layout
from actonce.core.lock_service import LockRefused, LockService


class Directory:
    """One client's view of it. Its methods raise `LockError`."""

    def __init__(self, service: LockService, agent: str) -> None:
        self.service = service
        self._key = f"layout.{agent.replace('.', '=')}"
        self._revision = 0

    async def read(self) -> Layout | None:
        found = await self.service.get(self._key)
        self._revision = 0 if found is None else found.revision
        try:
            return json.decode(found.value, type=Layout) if found is not None and found.value else None
        except MsgspecError as error:
            raise LockRefused(f"{self._key} holds no layout ({error}): delete it, and the cells restore it") from None

    async def replace(self, layout: Layout) -> None:
        """Write in place of what this client has last read or written."""
        self._revision = await self.service.put(self._key, json.encode(layout, order="deterministic"), self._revision)
