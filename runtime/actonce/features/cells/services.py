"""What code may use of a replica to reach the tasks of any cell, and to answer the calls of other cells."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import Any

import anyio.lowlevel

from actonce.core.errors import ActonceError, raise_if_error
from actonce.core.settings import Settings
from actonce.core.thread_bridge import ThreadBridge
from actonce.features.cells.contact import Contact
from actonce.features.memory.service import Memory
from actonce.features.tokens.service import Tokens
from actonce.features.waits.signals import Signals
from actonce.model.agent import Agent
from actonce.model.run import Gate
from actonce.storage.ledger import Ledger
from actonce.storage.open_tasks import task_digest
from actonce.tasks.claiming.sleepers import Sleepers
from actonce.tasks.executor import Executor
from actonce.tasks.intake.inbox import Inbox
from actonce.tasks.intake.submissions import Intake
from actonce.tasks.replication.acknowledgements import Acknowledgements
from actonce.tasks.turns.queues import TurnQueues
from actonce.tasks.values import Values
from actonce_crdt import parse_ref, unpack_value

BLOB_WAIT_S = 2.0
TASKS_PER_PAUSE = 2_000


@dataclass(frozen=True, slots=True, kw_only=True)
class CellServices(ThreadBridge):
    """The parts of a replica that `relay.py` and the functions which it relays use."""

    settings: Settings
    agent: Agent
    gate: Gate
    ledger: Ledger
    intake: Intake
    values: Values
    executor: Executor
    sleepers: Sleepers
    signals: Signals
    memory: Memory
    inbox: Inbox
    acknowledgements: Acknowledgements
    turns: TurnQueues
    contact: Contact
    tokens: Tokens
    cancel: Callable[[str, Callable[[str | ActonceError], None]], None]
    new_id: Callable[[], str]
    is_copying: Callable[[], bool]
    """Whether rows of a peer's archive are still to come."""
    kept: dict[str, Any] = field(default_factory=dict)
    """What relayed functions keep on this replica between their calls."""
    gives_up_on: tuple[type[ActonceError], ...] = ()
    """The errors of another cell that the user of this copy does not wait out."""

    async def find_open_task(self, digest: str) -> str | None:
        """The open task with this `task_digest`. Resident ones are searched on the handler loop, newest first."""

        def candidates() -> list[str]:
            stored = self.ledger.archive.open_task(digest)
            return [stored.task] if stored else [*self.sleepers.asleep, *self.sleepers.awake]

        tasks: list[str] = await self.ask(lambda reply: reply(candidates()))
        for number, task in enumerate(reversed(tasks), start=1):
            if task_digest(task) == digest:
                return task
            if number % TASKS_PER_PAUSE == 0:
                await anyio.lowlevel.checkpoint()
        return None

    async def load(self, stored: bytes) -> bytes:
        """The packed value that an entry's bytes stand for.

        Raises:
            ValueUnavailable: it is a blob that no replica in reach has.
        """
        if (ref := parse_ref(stored)) is not None:
            load = partial(self.values.blobs.load, ref, patience_s=BLOB_WAIT_S)
            stored = raise_if_error(await self.ask_unless(load))
        return stored

    async def load_value(self, stored: bytes) -> Any:
        """As `load`, unpacked."""
        return unpack_value(await self.load(stored))
