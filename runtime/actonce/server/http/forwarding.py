"""Answers an HTTP request in a cell: here, or through the cell that has its slot."""

from __future__ import annotations

import math
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import aclosing, suppress
from dataclasses import replace

import anyio
import msgspec

from actonce.client.exchange import EVENT_STREAM, Request, part
from actonce.client.failures import public_error
from actonce.client.network import NoAnswer, Response
from actonce.client.router import GaveUp
from actonce.core.errors import ActonceError, NeedsUpgrade, NotSettled
from actonce.core.http_protocol import LAYOUT_HEADER, SLOT_HEADER, VERSION_HEADER, WHERE_HEADER
from actonce.core.world import nothing
from actonce.server.http.budget import Reservation
from actonce.server.http.responses import response_to
from actonce.server.http.route import ErrorShape
from actonce.server.http.visit import Elsewhere, Hop, Visit
from actonce_crdt import OLDEST_VERSION
from actonce_transports import HttpRequest, HttpResponse

HOP_HEADER = "actonce-hop"
ANSWER_S = 600.0
"""For the other cell's answer, which may take a whole turn. OpenAI's clients wait as long."""
_OF_CONNECTION = {"connection", "content-length", "transfer-encoding", "keep-alive", "expect", "upgrade", "te", "host"}
_OF_BROWSER = {"origin", "sec-fetch-site"}
"""Only the replica that a page has called can judge them."""
_PASS_LEAVING_ON = ("/v1/chat/completions",)
"""There the other cell must know if a client leaves before the answer, to recognize its retry."""
_LISTINGS_OF_TASKS = ("/tasks", "/dead")
_VERSION_DIGITS_MAX = 9
_BROKEN_OFF = "the conversation has moved or its replica has failed, and the turn goes on: read its answer again"


async def answer_in_cell(
    visit: Visit,
    request: HttpRequest,
    memory: Reservation,
    *,
    here: Callable[[], Awaitable[HttpResponse]],
    refuse: Callable[[ActonceError], HttpResponse],
    errors: ErrorShape | None,
) -> HttpResponse:
    """`here` admits the caller before it names a slot. A stream that breaks off ends with an event of `errors`."""
    if HOP_HEADER in request.headers:
        with suppress(msgspec.DecodeError):
            visit.hop = msgspec.json.decode(request.headers[HOP_HEADER], type=Hop)
    try:
        _check_version(request)
        try:
            response = await visit.run(here)
        except Elsewhere as elsewhere:
            elsewhere.__traceback__ = None  # its frames hold the parsed body
            memory.shrink(len(request.body))
            return await _forward(visit, request, elsewhere, errors)
    except ActonceError as error:
        return refuse(error)
    headers = dict(response.headers)
    if (layout := visit.slots.layout) is not None:
        headers[LAYOUT_HEADER] = f"{layout.epoch}.{layout.revision}"
    if _is_search(request):
        headers[WHERE_HEADER] = "1"
    if visit.slot is not None:
        headers.setdefault(SLOT_HEADER, str(visit.slot))
    parts = None if response.stream is None else await _begun(_until_moved(visit, response.stream, errors))
    return replace(response, headers=headers, stream=parts)


async def _forward(visit: Visit, request: HttpRequest, to: Elsewhere, errors: ErrorShape | None) -> HttpResponse:
    assert visit.slots.layout is not None
    hop = msgspec.structs.replace(visit.identity(), epoch=0 if to.slot is None else visit.slots.layout.epoch)
    query = {name: value for name, value in request.query.items() if name != "cell"}
    query |= {"cell": to.cell} if to.slot is None else {"slot": str(to.slot)}
    if visit.wait_until < math.inf:
        query["wait"] = f"{max(0.0, visit.wait_until - anyio.current_time()):.3f}"
    if visit.outcome_wait_s is not None:
        del query["wait"]  # we wait ourselves, so that the acceptance is not lost if the other cell fails meanwhile
    headers = {name: value for name, value in request.headers.items() if name not in _OF_CONNECTION | _OF_BROWSER}
    forwarded = Request(
        method=request.method,
        path="/".join(map(part, request.path.split("/"))),
        query=query,
        headers={**headers, HOP_HEADER: msgspec.json.encode(hop).decode("latin-1")},
        body=request.body,
        wait_s=ANSWER_S,
        repeatable=visit.is_repeatable,
        is_forwarded=True,
    )
    try:
        with anyio.CancelScope() as waiting:
            if request.path in _PASS_LEAVING_ON:
                request.watch_leaving(waiting.cancel)
            answer = await visit.cell.calls.backend(to.cell).router.send(forwarded)
        if waiting.cancelled_caught:
            raise NotSettled("the client has closed its connection")
    except GaveUp as gave_up:
        advice = visit.advice or "see whether it was"
        raise NotSettled(f"cell {to.cell}: {public_error(gave_up, advice=advice)}") from None
    headers = {name: value for name, value in answer.headers.items() if name not in _OF_CONNECTION}
    if answer.stream is None:
        return HttpResponse(answer.status, answer.value, headers)
    if not headers.get("content-type", "").startswith(EVENT_STREAM):
        headers["content-length"] = answer.headers["content-length"]
        return HttpResponse(answer.status, headers=headers, stream=await _begun(_relayed(answer.stream)))
    parts = await _begun(_whole_events(answer.stream, errors))
    return HttpResponse(answer.status, headers=headers, stream=parts, on_leave=nothing)  # watches the socket


def _check_version(request: HttpRequest) -> None:
    """Refuse the call of a cell that is too old. Cells have no handshake in which to find that out."""
    stated = request.headers.get(VERSION_HEADER, "")
    if stated.isdecimal() and len(stated) <= _VERSION_DIGITS_MAX and int(stated) < OLDEST_VERSION:
        raise NeedsUpgrade(f"the calling cell is below mesh version {OLDEST_VERSION}: stop all cells, and upgrade them")


def _is_search(request: HttpRequest) -> bool:
    """Elsewhere, as in the address of a webhook, a parameter of this name is the caller's own."""
    return "where" in request.query and request.path in _LISTINGS_OF_TASKS


async def _begun(parts: AsyncGenerator[bytes]) -> AsyncGenerator[bytes]:
    """Take the first, empty part: a generator that is closed before it has begun releases nothing."""
    await anext(parts)
    return parts


async def _relayed(response: Response) -> AsyncGenerator[bytes]:
    """Pass a large body on as the client reads it, so that it stays within the other replica's budget."""
    try:
        yield b""
        while (data := await response.read()) is not None:
            yield data
    except NoAnswer:
        pass  # the connection is closed short of its Content-Length
    finally:
        await response.close()


async def _whole_events(response: Response, errors: ErrorShape | None) -> AsyncGenerator[bytes]:
    try:
        yield b""
        rest = b""
        while (data := await response.read()) is not None:
            events, end, rest = (rest + data).rpartition(b"\n\n")
            yield events + end
    except NoAnswer:
        yield _last_event(errors)
    finally:
        await response.close()


async def _until_moved(visit: Visit, parts: AsyncGenerator[bytes], errors: ErrorShape | None) -> AsyncGenerator[bytes]:
    """A stream outlasts a freeze. After the switch, it would describe a stub."""
    async with aclosing(parts):
        yield b""
        async for data in parts:
            if visit.has_moved:
                yield _last_event(errors)
                return
            yield data


def _last_event(errors: ErrorShape | None) -> bytes:
    """Our own streams need none: their readers resume one that lacks its end."""
    return b"" if errors is None else errors.event(response_to(NotSettled(_BROKEN_OFF)))
