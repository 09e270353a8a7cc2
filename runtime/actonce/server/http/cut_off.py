"""Ends the stream of a chat's answer when its replica is cut off, so that the reader asks another one."""

from __future__ import annotations

from collections.abc import AsyncGenerator
from contextlib import aclosing
from dataclasses import replace

from actonce.server.http.responses import response_to
from actonce.server.http.route import ErrorShape
from actonce.tasks.replication.minority import CutOff
from actonce_transports import HttpResponse

_BROKEN_OFF = "this replica is cut off from the others, and the turn goes on: read its answer from another one"


def break_off_if_cut_off(response: HttpResponse, errors: ErrorShape | None) -> HttpResponse:
    """The response, whose stream ends without its end mark if it raises `CutOff`.

    The clients of other protocols take a plain end for a success, so they get an event of `errors`.
    """
    return response if response.stream is None else replace(response, stream=_parts(response.stream, errors))


async def _parts(parts: AsyncGenerator[bytes], errors: ErrorShape | None) -> AsyncGenerator[bytes]:
    async with aclosing(parts):
        try:
            async for part in parts:
                yield part
        except CutOff:
            if errors is not None:
                yield errors.event(response_to(CutOff(_BROKEN_OFF)))
