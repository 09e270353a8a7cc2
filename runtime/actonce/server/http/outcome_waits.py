"""Adds the outcome of a task to its acceptance, for `POST /submit?wait=`.

The submission is answered first, as if it had no `wait`. The replica then asks `GET /result` in the caller's name,
without a connection unless the task is in another cell. So the caller sees only what that route would show it. And
since the acceptance is already in hand, every failure of the wait can fall back on it.
"""

from __future__ import annotations

import json
import logging
from collections.abc import Awaitable, Callable
from contextlib import aclosing
from dataclasses import replace

import anyio

from actonce.core.http_protocol import MSGPACK, SLOT_HEADER
from actonce.server.http.budget import Budget, Reservation
from actonce.server.http.responses import Refused
from actonce.server.http.uploads import SMALL_BODY_BYTES
from actonce_crdt.packing import pack_extended
from actonce_transports import HttpRequest, HttpResponse

log = logging.getLogger("actonce")

READ_GRACE_S = 1.0
"""How long after the end of the wait an outcome may still be on its way from the disk, a peer or another cell."""
LARGE_BODIES_MAX = 32
"""How many requests with a large body may wait at once. Each keeps one of the listener's places for such bodies."""
POOL_SHARE = 1 / 8
"""The part of the memory for requests that their bodies may keep. The rest stays free for further submissions."""

Respond = Callable[[HttpRequest, Reservation], Awaitable[HttpResponse]]


class OutcomeWaits:
    """The accepted submissions that wait for their outcomes. Use it on the engine thread."""

    def __init__(self, budget: Budget, respond: Respond) -> None:
        """`respond` admits and answers a request, in whichever cell."""
        self._budget = budget
        self._respond = respond
        self._waits = set[anyio.CancelScope]()
        self._large_body_sizes: list[int] = []
        self._is_draining = False

    def drain(self) -> None:
        """End all waits and begin no more. At its exit the replica would break them off, and lose their acceptances."""
        self._is_draining = True
        for wait in self._waits:
            wait.cancel()

    async def add_outcome(
        self, request: HttpRequest, acceptance: HttpResponse, memory: Reservation, *, wait_s: float
    ) -> HttpResponse:
        """Return the acceptance, with the task's outcome if that can be had within `wait_s`."""
        body_size = len(request.body)
        memory.shrink(body_size)  # the parsed and packed copies are gone, but the connection keeps the body
        is_large = body_size > SMALL_BODY_BYTES
        if self._is_draining or (is_large and not self._has_room_for(memory, body_size)):
            return acceptance

        wait = anyio.move_on_after(wait_s + READ_GRACE_S)
        self._waits.add(wait)
        if is_large:
            self._large_body_sizes.append(body_size)
        outcome_memory = Reservation(self._budget)
        answer = acceptance
        try:
            with wait:
                request.watch_leaving(wait.cancel)
                answer = await self._ask(request, acceptance, outcome_memory, wait_s)
        except Exception:  # even a bug must not make the caller take its task for refused
            log.exception("cannot add the outcome to the answer of %s", request.path)
        finally:
            self._waits.remove(wait)
            if is_large:
                self._large_body_sizes.remove(body_size)
            outcome_memory.shrink(len(answer.body))
            request.after_answer(outcome_memory.close)
        return answer

    def _has_room_for(self, memory: Reservation, body_size: int) -> bool:
        """Whether a large body can stay for a whole wait, and keep no other submission out."""
        has_place = len(self._large_body_sizes) < LARGE_BODIES_MAX
        fits_share = sum(self._large_body_sizes) + body_size <= self._budget.pool_bytes * POOL_SHARE
        return has_place and fits_share and not self._budget.has_overdraft(memory)

    async def _ask(
        self, request: HttpRequest, acceptance: HttpResponse, memory: Reservation, wait_s: float
    ) -> HttpResponse:
        accepted = json.loads(acceptance.body)
        query = {"wait": f"{wait_s:.3f}"}
        if "notes" in request.query:
            query["notes"] = request.query["notes"]
        if SLOT_HEADER in acceptance.headers:  # it saves a search, which could find the same id in another cell
            query["slot"] = acceptance.headers[SLOT_HEADER]
        question = replace(request, method="GET", path=f"/result/{accepted['task']}", query=query, body=b"")

        outcome = await self._respond(question, memory)
        outcome_body = await _whole_body(outcome, memory)
        if outcome.status != 200 or outcome_body is None:
            return acceptance
        content_type = outcome.headers["content-type"]
        body = _with_new(outcome_body, content_type, is_new=accepted["new"])
        return replace(acceptance, body=body, headers={**acceptance.headers, "content-type": content_type})


async def _whole_body(response: HttpResponse, memory: Reservation) -> bytes | None:
    """Return the body, or None if it breaks off or there is no memory for it.

    A large answer of another cell comes as a stream. If we passed that on, its failure would take the acceptance along.
    """
    if response.stream is None:
        return response.body
    size = int(response.headers["content-length"])
    async with aclosing(response.stream) as parts:
        try:
            await memory.resize(2 * size)  # for the body, and for its copy with `new`
        except Refused:
            return None
        body = b"".join([part async for part in parts])
    return body if len(body) == size else None


def _with_new(outcome: bytes, content_type: str, *, is_new: bool) -> bytes:
    """Append the field `new` to an encoded outcome. The result may be large, so it is not decoded and encoded again."""
    if content_type.startswith(MSGPACK):
        # A map of up to 15 fields counts them in its first byte, and an outcome has at most four.
        field = pack_extended({"new": is_new})[1:]
        return b"".join([bytes([outcome[0] + 1]), memoryview(outcome)[1:], field])
    without_closing_brace = memoryview(outcome)[: outcome.rindex(b"}")]
    return b"".join([without_closing_brace, f', "new": {json.dumps(is_new)}}}\n'.encode()])
