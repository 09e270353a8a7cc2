"""The operations of a `Replica` in a cell: its own engine serves its slots, and it is a client of the other cells."""

from __future__ import annotations

import math
from collections.abc import AsyncGenerator
from contextlib import aclosing
from functools import partial
from typing import Any

from msgspec import structs

from actonce.client.http_backend import POLL_S, HttpBackend
from actonce.client.session import RouteCall, Submission, TaskRef, no_outcome
from actonce.core.errors import NoSuchTask, NotSettled, raise_if_error
from actonce.features.streams.api import follow
from actonce.features.streams.readers import Position
from actonce.model.agent import result_type
from actonce.server.http.all_cells import enter_task
from actonce.server.http.call import wait_for_reply
from actonce.server.http.places import STREAM_SEARCH_S
from actonce.server.http.visit import Elsewhere, Visit
from actonce.server.local_backend import LocalBackend


class CellBackend(LocalBackend):
    """In a mesh that is no cell, it is a `LocalBackend`."""

    @property
    def _is_cell(self) -> bool:
        self._check_usable()
        return bool(self._queries.cell().slots.cell)

    def _remote(self, to: Elsewhere) -> HttpBackend:
        return self._queries.cell().calls.backend(to.cell)

    async def call(self, call: RouteCall) -> Any:
        try:
            return await super().call(call)
        except Elsewhere as elsewhere:
            if call.method != "GET":
                raise_if_error(await self.read(self._queries.write_refusal))
            return await self._remote(elsewhere).call(call)

    async def submit(self, submission: Submission) -> tuple[TaskRef, bool]:
        if not self._is_cell:
            return await super().submit(submission)
        send, conversation = self._prepare(submission)
        visit = Visit(self._queries)

        async def attempt() -> tuple[TaskRef, bool]:
            raise_if_error(self._queries.write_refusal())
            key = visit.enter_submission(submission.kind, submission.key, conversation)
            submitted = raise_if_error(await wait_for_reply(partial(send, key=key), self._settings.submit_timeout_s))
            return TaskRef(submitted.task, exists=True, slot=self._queries.slot_of(submitted.task)), submitted.new

        try:
            task, is_new = await self._on_engine(partial(visit.run, attempt))
        except TimeoutError:
            raise await self._not_settled(submission) from None
        except Elsewhere as elsewhere:
            keyed = structs.replace(submission, key=submission.key or visit.hop.id)
            task, is_new = await self._remote(elsewhere).submit(keyed)
        return task, is_new or submission.key is None

    async def outcome(
        self, task: TaskRef, timeout_s: float | None, returns: Any, declared: Any = None
    ) -> tuple[bool, Any]:
        if not self._is_cell:
            return await super().outcome(task, timeout_s, returns)
        now = self._queries.now  # the two loops may have different clocks
        deadline = now() + (math.inf if timeout_s is None else timeout_s)
        visit = Visit(self._queries)
        visit.slot = task.slot

        async def attempt() -> Any:
            await enter_task(visit, task.id, visit.slot, until=self.now() + deadline - now())
            limit_s = math.inf if self._queries.has_outcome(task.id) else deadline - now()
            return await wait_for_reply(partial(self._commands.result, task.id), limit_s, cancellable=True)

        while True:
            try:
                return await self._unpack(task.id, await self._on_engine(partial(visit.run, attempt)), returns)
            except Elsewhere as elsewhere:
                left_s = None if timeout_s is None else max(0.0, deadline - now())
                there = structs.replace(task, slot=elsewhere.slot)
                return await self._remote(elsewhere).outcome(there, left_s, returns, result_type(self._agent, task.id))
            except (TimeoutError, NoSuchTask, NotSettled) as error:
                if now() >= deadline:
                    raise no_outcome(task.id, timeout_s, f": {error}".removesuffix(": ")) from None
                await self.sleep(min(POLL_S, deadline - now()))

    def stream(self, task: TaskRef, allow_gaps: bool) -> AsyncGenerator[Any]:
        is_plain = self._unusable or not self._queries.cell().slots.cell
        return super().stream(task, allow_gaps) if is_plain else self._stream(task, allow_gaps)

    async def _stream(self, task: TaskRef, allow_gaps: bool) -> AsyncGenerator[Any]:
        visit = Visit(self._queries)
        visit.slot = task.slot
        last_id = ""

        async def attempt(position: Position) -> Any:
            nonlocal last_id
            last_id = f"{position.generation}-{position.offset}"
            await enter_task(visit, task.id, visit.slot, until=self.now() + STREAM_SEARCH_S)
            read = partial(self._commands.read_stream, task.id, position, allow_gaps=allow_gaps)
            return await wait_for_reply(read, math.inf, cancellable=True)

        try:
            async for event in follow(lambda position: self._on_engine(partial(visit.run, partial(attempt, position)))):
                yield event
        except Elsewhere as elsewhere:
            there = structs.replace(task, slot=elsewhere.slot)
            async with aclosing(self._remote(elsewhere).stream(there, allow_gaps, last_id)) as events:
                async for event in events:
                    yield event
