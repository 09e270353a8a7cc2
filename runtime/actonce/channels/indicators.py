"""Typing indicators. A listener on each replica shows them for the turns that work there.

Handlers take no part, so an indicator cannot delay or fail one, and it follows a turn through retries and takeovers.
"""

from __future__ import annotations

import logging
import math
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import TypeAlias

import anyio
import anyio.abc

from actonce.channels.api import Api, RateLimited
from actonce.channels.messages import Message, as_message
from actonce.channels.sink import ChatSink
from actonce.core.errors import told
from actonce.features.sources.listeners import SourceContext, services_of
from actonce.features.sources.state import working_runs
from actonce.model.run import Run

log = logging.getLogger("actonce.sources")

SCAN_S = 0.25
DELAY_S = 0.5
"""A quicker turn shows none: it would outlast the answer."""
REQUESTS_PER_SCAN = 2
"""Indicators count against the same rate limits as answers."""
REQUEST_S = 3.0

Show: TypeAlias = Callable[[Api, Message], Awaitable[None]]


@dataclass(frozen=True, slots=True, kw_only=True)
class Typing:
    """How a service shows that a bot is writing its answer to a message."""

    show: Show
    refresh_s: float
    clear: Show | None = None
    """For an indicator that does not expire within seconds."""


@dataclass(slots=True)
class _Turn:
    due_at: float
    message: Message | None = None
    """Set before its first indicator."""
    is_sending: bool = False


class Indicators:
    """The indicators of one channel on one replica. They have connections of their own, so no post waits for one."""

    def __init__(self, ctx: SourceContext, *, kind: str, sink: ChatSink, typing: Typing) -> None:
        self._ctx = ctx
        self._kind = kind
        self._sink = sink
        self._typing = typing
        self._api = sink.api.separate(timeout_s=REQUEST_S)
        self._turns: dict[Run, _Turn] = {}
        self._paused_until = -math.inf

    async def run(self) -> None:
        try:
            async with anyio.create_task_group() as group:
                while True:
                    await anyio.sleep(SCAN_S)
                    self._scan(await working_runs(self._ctx, self._kind), group)
        finally:
            with anyio.move_on_after(1, shield=True):
                await self._api.aclose()

    def _scan(self, working: list[Run], group: anyio.abc.TaskGroup) -> None:
        now = anyio.current_time()
        for run in self._turns.keys() - working:
            if not self._turns[run].is_sending and (message := self._turns.pop(run).message) is not None:
                group.start_soon(self._clear, message)
        turns = [(run, self._turns.setdefault(run, _Turn(due_at=now + DELAY_S))) for run in working]
        if now < max(self._paused_until, self._sink.paused_until):
            return
        due = [(run, turn) for run, turn in turns if turn.due_at <= now and not turn.is_sending]
        if due and (layout := services_of(self._ctx).ledger.slots.layout) is not None:
            self._paused_until = now + SCAN_S * len(layout.cells)  # the cells share one mesh's rate
        for run, turn in sorted(due, key=lambda pair: pair[1].due_at)[:REQUESTS_PER_SCAN]:
            turn.due_at = now + self._typing.refresh_s
            turn.is_sending = True
            group.start_soon(self._show, run, turn)

    async def _show(self, run: Run, turn: _Turn) -> None:
        try:
            message = turn.message or as_message(await services_of(self._ctx).load_value(run.payload))
            if self._sink.is_busy(message.chat):
                turn.due_at = anyio.current_time() + DELAY_S
                return
            turn.message = message
            await self._typing.show(self._api, message)
        except RateLimited as limited:
            self._paused_until = anyio.current_time() + limited.wait_s
        except Exception as error:  # a task that was submitted by hand may have any payload
            log.debug("task %s shows no typing indicator: %a", run.task, told(error))
            if getattr(error, "permanent", False):
                turn.due_at = math.inf
        finally:
            turn.is_sending = False

    async def _clear(self, message: Message) -> None:
        if self._typing.clear is not None:
            with suppress(Exception):
                await self._typing.clear(self._api, message)
