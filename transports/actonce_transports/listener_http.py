"""The HTTP side of an accepted connection: h11 parses, a handler answers, one request after the other."""

import asyncio  # noqa: TID251 - a real transport, on asyncio's sockets and timers
import logging
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing
from dataclasses import replace

import h11

from .http import (
    BodyReader,
    HttpGuard,
    HttpHandler,
    HttpRequest,
    HttpResponse,
    Shortcut,
    WaitingReader,
    make_request,
    response_headers,
)
from .limits import HEAD_BYTES_MAX, HTTP_BODY_BYTES_MAX, Timings
from .pacer import Pacer
from .tcp import half_close

__all__ = ["HttpConnection", "Pacers", "has_large_body"]

METHODS = ("GET", "HEAD", "POST", "DELETE", "OPTIONS")
PACE_BYTES = 256 << 10
"""Each part of a body of this size must come, or be read by the client, within `http_idle_s`."""
UNWANTED_BYTES_MAX = 1 << 30
"""How much of a refused body is read and forgotten."""
SMALL_PART_BYTES = 1024
"""A few parts of this size are written before the pacer starts its clock."""

logger = logging.getLogger("actonce.transports")


def has_large_body(request: HttpRequest) -> bool:
    """Whether its body may take more memory than its head."""
    return "transfer-encoding" in request.headers or int(request.headers.get("content-length", "0")) > HEAD_BYTES_MAX


def _after_current_task(done: Callable[[], None]) -> None:
    task = asyncio.current_task()
    assert task is not None
    task.add_done_callback(lambda _: done())


class Pacers:
    """The queues that the connections of a port share. A flood of submissions delays no health check and no stream."""

    def __init__(self) -> None:
        self.reads = Pacer()
        self.writes = Pacer()
        self.parts = Pacer()


class HttpConnection(asyncio.Protocol):
    """One HTTP connection, with keep-alive.

    While a request is answered no other is begun, and at most one read of what comes after it is kept. A client who
    goes away during a GET, which may wait for long, gives up his place. Any other request goes on without its client:
    what was asked for may be half done.

    A streamed answer ends with its client, or when that reads nothing for `http_idle_s`. One that is broken off lacks
    the last chunk, so the client can tell.

    A whole answer is written as fast as its client reads, so it is not copied into the socket's buffer.

    A large body that is refused may still be sent to its end, because a browser reads no answer before that.

    Args:
        handler: answers requests.
        guard: may refuse one before its body is read, or read that itself.
        loopback: the client is on this host.
        fingerprint: of our certificate, if the connection has TLS.
        timings: waits.
        gone: called once, when the connection is gone.
        body_bytes_max: a larger body is answered with 413.
    """

    def __init__(
        self,
        handler: HttpHandler,
        guard: HttpGuard,
        *,
        loopback: bool,
        timings: Timings,
        gone: Callable[[], None],
        body_bytes_max: int = HTTP_BODY_BYTES_MAX,
        fingerprint: bytes = b"",
        pacers: Pacers | None = None,
    ) -> None:
        self._pacers = pacers or Pacers()
        self._handler = handler
        self._guard = guard
        self._loopback = loopback
        self._fingerprint = fingerprint
        self._timings = timings
        self._gone = gone
        self._body_bytes_max = body_bytes_max
        self._h11 = h11.Connection(h11.SERVER, max_incomplete_event_size=HEAD_BYTES_MAX)
        self._transport: asyncio.Transport | None = None
        self._method = b""
        self._request: HttpRequest | None = None
        self._body = bytearray()
        self._reader: BodyReader | None = None
        self._waiting_reader: WaitingReader | None = None
        self._pause: asyncio.Task[None] | None = None
        """Waits until the reader takes more."""
        self._body_bytes = 0
        self._is_uploading = False
        """A large body has begun, and its end has not been seen."""
        self.holds_large_body = False
        self._task: asyncio.Task[None] | None = None
        self._closing = False
        self._streaming = False
        self._on_leave: Callable[[], None] | None = None
        self._writable = asyncio.Event()
        self._writable.set()
        self._timer: asyncio.TimerHandle | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        self._transport = transport
        self._wait(self._timings.http_idle_s)

    def data_received(self, data: bytes) -> None:
        if self._closing:
            if self._is_uploading and self._body_bytes < UNWANTED_BYTES_MAX:
                self._count(data)
            return  # lingering: the answer is sent, and what still comes is not wanted
        if self._task is not None:
            assert self._transport is not None
            self._transport.pause_reading()
        self._receive(data)

    def eof_received(self) -> bool:
        is_watched = self._on_leave is not None and not self._streaming
        self._report_leaving()
        if not self._closing:
            self._receive(b"")
        if self._task is None:
            return False
        if not is_watched:  # else we would not have read on, and watching must not end the handler
            self._wait(self._timings.close_s)  # half-closed clients still get an answer that comes soon
        return True

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport = None
        self._forget_body()
        self._report_leaving()
        self._wait(None)
        self._writable.set()
        if self._streaming and self._task is not None:
            self._task.cancel()
        self._gone()

    def pause_writing(self) -> None:
        self._writable.clear()

    def resume_writing(self) -> None:
        self._writable.set()

    def stop(self) -> None:
        """Finish the request that is being answered, take no other. A streamed answer is broken off."""
        self._is_uploading = False
        if self._task is None:
            self._close()
        elif self._streaming:
            self._task.cancel()
        self._closing = True

    def cut(self) -> None:
        """End at once, in the middle of an answer too."""
        self._on_leave = None
        if self._task is not None:
            self._task.cancel()
        if self._transport is not None:
            self._transport.abort()

    # Private.

    def _watch_leaving(self, on_leave: Callable[[], None]) -> None:
        self._on_leave = on_leave
        if self._transport is None:
            self._report_leaving()
        else:
            self._transport.resume_reading()

    def _report_leaving(self) -> None:
        on_leave, self._on_leave = self._on_leave, None
        if on_leave is not None and not self._closing:
            on_leave()

    def _wait(self, seconds: float | None) -> None:
        """The connection is cut after `seconds`; None: not."""
        if self._timer is not None:
            self._timer.cancel()
        self._timer = asyncio.get_running_loop().call_later(seconds, self.cut) if seconds is not None else None

    def _receive(self, data: bytes) -> None:
        try:
            self._h11.receive_data(data)
            self._advance()
        except Exception:
            self._fault()

    def _fault(self) -> None:
        """A bug, here or in h11: it must be seen, and cost no more than this connection."""
        logger.exception("cannot go on with what an HTTP client sent")
        if self._transport is not None:
            self._transport.abort()

    def _advance(self) -> None:
        try:
            while self._task is None and self._pause is None and not self._closing:
                event = self._h11.next_event()
                if event is h11.NEED_DATA:
                    if self._h11.they_are_waiting_for_100_continue:
                        self._write(h11.InformationalResponse(status_code=100, headers=[]))
                    return
                if event is h11.PAUSED or isinstance(event, h11.ConnectionClosed):
                    self._close()
                elif isinstance(event, h11.Request):
                    self._begin(event)
                elif isinstance(event, h11.Data):
                    self._take(event.data)
                elif isinstance(event, h11.EndOfMessage):
                    self._answer()
        except h11.RemoteProtocolError as exc:
            self._last(HttpResponse(exc.error_status_hint, f"{exc}\n".encode()))

    def _begin(self, head: h11.Request) -> None:
        self._wait(self._timings.http_idle_s)  # from here on the body must keep its pace
        self._method = head.method
        self._body_bytes = 0
        if head.method.decode("latin-1") not in METHODS:
            self._last(HttpResponse(405, f"only {', '.join(METHODS)}\n".encode(), {"allow": ", ".join(METHODS)}))
            return
        try:
            method = b"GET" if head.method == b"HEAD" else head.method  # `_send` leaves the body out
            request = make_request(method, head.target, list(head.headers), loopback=self._loopback)
        except ValueError as exc:
            self._last(HttpResponse(400, f"{exc}\n".encode()))
            return
        request = replace(request, fingerprint=self._fingerprint, watch_leaving=self._watch_leaving)
        self._request = request
        length = int(request.headers.get("content-length", "0"))
        if not length and "transfer-encoding" not in request.headers:
            return
        self._is_uploading = has_large_body(request)
        verdict = self._guard(request)
        if isinstance(verdict, HttpResponse):
            self._last(verdict)
        elif verdict is None and length > self._body_bytes_max:
            self._too_large()
        else:
            self._reader = verdict
            self.holds_large_body = self._is_uploading
            if verdict is not None and isinstance(verdict, WaitingReader):  # the check of a protocol is slow
                self._waiting_reader = verdict
                self._pause_if_asked()

    def _take(self, data: bytes) -> None:
        self._count(data)
        if self._reader is None:
            self._body += data
            if len(self._body) > self._body_bytes_max:
                self._too_large()
        elif (refusal := self._reader.feed(data)) is not None:
            self._last(refusal)
        else:
            self._pause_if_asked()

    def _pause_if_asked(self) -> None:
        if self._waiting_reader is not None and self._transport is not None and self._waiting_reader.must_wait():
            self._transport.pause_reading()
            self._wait(None)
            self._pause = asyncio.get_running_loop().create_task(self._resume_after(self._waiting_reader))

    async def _resume_after(self, reader: WaitingReader) -> None:
        try:
            refusal = await reader.wait()
            self._pause = None
            if self._closing or self._transport is None:
                return
            if refusal is not None:
                self._last(refusal)
                return
            self._wait(self._timings.http_idle_s)
            self._transport.resume_reading()
            self._advance()
        except Exception:
            self._fault()

    def _count(self, data: bytes) -> None:
        if self._body_bytes % PACE_BYTES + len(data) >= PACE_BYTES:
            self._wait(self._timings.http_idle_s)
        self._body_bytes += len(data)

    def _forget_body(self) -> None:
        self._body.clear()
        self.holds_large_body = False
        if self._pause is not None:
            self._pause.cancel()
        self._waiting_reader = None
        reader, self._reader = self._reader, None
        if reader is not None:
            reader.close()

    def _too_large(self) -> None:
        self._last(HttpResponse(413, f"a body has at most {self._body_bytes_max} bytes\n".encode()))

    def _answer(self) -> None:
        assert self._request is not None
        assert self._transport is not None
        reader, self._reader = self._reader, None
        self._waiting_reader = None
        body = bytes(self._body) if reader is None else reader.finish()
        request = replace(self._request, body=body, reader=reader, after_answer=_after_current_task)
        self._body.clear()
        self._is_uploading = False
        self._wait(None)
        if request.method != "GET":
            self._transport.pause_reading()
        self._task = asyncio.get_running_loop().create_task(self._run(request), name=f"http {request.path[:80]}")
        if reader is not None:
            self._task.add_done_callback(lambda task: reader.close())

    async def _run(self, request: HttpRequest) -> None:
        try:
            await (self._pacers.reads if request.method == "GET" else self._pacers.writes).wait()
            response = await self._handler(request)
            head = h11.Response(status_code=response.status, headers=response_headers(response))
        except Exception:
            logger.exception("the handler of %s %s raised", request.method, request.path)
            response = HttpResponse(500, b"the handler failed; the log of this replica says why\n")
            head = h11.Response(status_code=500, headers=response_headers(response))
        finally:
            self._task = None
            self._on_leave = None
        try:
            if response.stream is None:
                await self._send_in_parts(head, response)
            else:
                self._on_leave = response.on_leave
                await self._stream(head, response.stream, response.shortcut or Shortcut())
        except Exception:
            self._fault()

    async def _stream(self, head: h11.Response, parts: AsyncGenerator[bytes], shortcut: Shortcut) -> None:
        self._task = asyncio.current_task()
        self._streaming = True
        is_whole = False
        try:
            async with aclosing(parts):
                if self._transport is None:
                    self._report_leaving()
                    return
                if self._on_leave is not None:
                    self._transport.resume_reading()  # or only a failed write would show that the client has left
                self._write(head)
                if self._method == b"HEAD":
                    is_whole = True
                elif not self._closing:
                    length = dict(head.headers).get(b"content-length")
                    is_chunked = length is None and self._h11.their_http_version == b"1.1"
                    if is_chunked:
                        shortcut.write = self._write_chunk
                    is_whole = await self._write_parts(parts, int(length or 0), is_chunked=is_chunked)
        finally:
            shortcut.write = None
            self._task = None
            self._streaming = False
            self._on_leave = None
            if not is_whole:
                self._close()
        if is_whole:
            self._end_answer()

    async def _write_parts(self, parts: AsyncGenerator[bytes], length: int, *, is_chunked: bool) -> bool:
        """False if the client stalled or left, or if the parts fall short of the announced length."""
        async for part in parts:
            if len(part) > SMALL_PART_BYTES or not self._pacers.parts.try_pass():
                await self._pacers.parts.wait()
            if is_chunked:
                self._send_chunk(part)
            elif part:
                self._write(h11.Data(data=part))
                length -= len(part)
            if self._transport is None or self._transport.is_closing():
                self._report_leaving()
                return False
            if not self._writable.is_set():
                try:
                    async with asyncio.timeout(self._timings.http_idle_s):
                        await self._writable.wait()
                except TimeoutError:
                    if self._transport is not None:
                        self._transport.abort()
                    return False
        return length <= 0

    def _write_chunk(self, encode: Callable[[], bytes]) -> bool:
        """False unless the client keeps up, and this turn of the loop has time left."""
        transport = self._transport
        if transport is None or self._closing or transport.is_closing():
            return False
        if not self._writable.is_set() or not self._pacers.parts.try_pass():
            return False
        try:
            part = encode()
        except Exception:
            self._fault()
            return False
        self._send_chunk(part)
        return True

    def _send_chunk(self, part: bytes) -> None:
        """Write past h11, which keeps no state between chunks. An empty chunk would end the body, and is left out."""
        if part and self._transport is not None and not self._transport.is_closing():
            self._transport.write(b"%x\r\n%s\r\n" % (len(part), part))

    async def _send_in_parts(self, head: h11.Response, response: HttpResponse) -> None:
        """Send a whole answer. The next request waits until the client has read most of it."""
        if len(response.body) <= PACE_BYTES and self._writable.is_set():
            self._send(head, response)
            return
        if self._transport is None:
            return
        self._task = asyncio.current_task()
        self._transport.pause_reading()
        try:
            self._wait(self._timings.http_idle_s)
            await self._writable.wait()
            self._write(head)
            body = b"" if self._method == b"HEAD" else response.body
            for start in range(0, len(body), PACE_BYTES):
                self._wait(self._timings.http_idle_s)
                self._write(h11.Data(data=body[start : start + PACE_BYTES]))
                await self._writable.wait()
                if self._is_gone():
                    return
        finally:
            self._task = None
        self._end_answer()

    def _is_gone(self) -> bool:
        return self._transport is None or self._transport.is_closing()

    def _send(self, head: h11.Response, response: HttpResponse) -> None:
        if self._transport is None:
            return
        if response.body and self._method != b"HEAD":  # which is answered with the headers alone
            self._write(head, h11.Data(data=response.body))
        else:
            self._write(head)
        self._end_answer()

    def _end_answer(self) -> None:
        if self._transport is None:
            return
        self._write(h11.EndOfMessage())
        if self._closing or self._h11.our_state is not h11.DONE or self._h11.their_state is not h11.DONE:
            self._close()
            return
        self._h11.start_next_cycle()
        self.holds_large_body = False
        self._wait(self._timings.http_idle_s)
        self._transport.resume_reading()
        self._advance()

    def _last(self, response: HttpResponse) -> None:
        """Answer, then close."""
        self._closing = True
        self._forget_body()
        if self._h11.our_state not in (h11.IDLE, h11.SEND_RESPONSE):
            self._close()
            return
        headers = [*response_headers(response), ("connection", "close")]
        self._send(h11.Response(status_code=response.status, headers=headers), response)

    def _write(self, *events: h11.Event) -> None:
        data = b"".join([self._h11.send(event) or b"" for event in events])
        if data and self._transport is not None and not self._transport.is_closing():
            self._transport.write(data)

    def _close(self) -> None:
        """Send the end of our stream, then read and forget for a while, so that no reset overtakes the answer."""
        self._closing = True
        if self._transport is not None and not self._transport.is_closing():
            self._transport.resume_reading()
            half_close(self._transport)
            unsent = self._transport.get_write_buffer_size()  # as much time for it as with keep-alive
            self._wait(self._timings.http_idle_s if unsent or self._is_uploading else self._timings.close_s)
